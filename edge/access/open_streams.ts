/**
 * Counts what stays open: streams, long polls and watches. They need memory and files, but hardly any CPU time. Watches
 * have their own limits, so that they leave room for the rest (docs/design/calls.md).
 */
import type { Holder } from "../../services/call/peers/trail.ts";
import type { Connection } from "../runtime.ts";
import { Share, type ShareStats } from "./share.ts";

export interface StreamLimits {
  /** Streams and long polls, except those of watches. */
  readonly streamsMax: number;
  readonly watchesMax: number;
  /** Streams that carry watches. Each needs far more memory than a watch. */
  readonly watchStreamsMax: number;
  /** Connections that have a stream or long poll. */
  readonly connectionsMax: number;
}

/** `watch`: the stream of one watch. `watches`: a stream whose watches are counted separately. */
export type StreamKind = "stream" | "watch" | "watches";

/**
 * The streams of an HTTP/2 connection that are left for requests. A client queues what exceeds the server's limit.
 *
 * `Bun.serve` and `Deno.serve` have fixed limits. A second port would give Deno's KV client another connection, but would not
 * pass proxies and firewalls.
 */
export const requestsPerConnection = 32;

export class OpenStreams {
  readonly #limits: StreamLimits;
  readonly #streams = new Share();
  readonly #watchStreams = new Share();
  readonly #watches = new Share();
  readonly #files = new Share();
  /** By id. A connection counts for the holder of its first stream. */
  readonly #connections = new Map<Connection["id"], { readonly holder: Holder; streams: number }>();

  constructor(limits: StreamLimits) {
    this.#limits = limits;
  }

  /** Of all kinds. */
  get streams(): number {
    return this.#streams.used + this.#watchStreams.used;
  }

  get watches(): number {
    return this.#watches.used;
  }

  get shares(): ShareStats[] {
    const { streamsMax, watchStreamsMax, watchesMax, connectionsMax } = this.#limits;
    return [
      this.#streams.stats("streams", streamsMax),
      this.#watchStreams.stats("watch-streams", watchStreamsMax),
      this.#watches.stats("watches", watchesMax),
      this.#files.stats("connections", connectionsMax),
    ];
  }

  /** Why there is no room for another watch; null if there is. */
  watchRefusal(holder: Holder): string | null {
    const { watchesMax } = this.#limits;
    if (this.#watches.admits(holder, watchesMax)) return null;
    return explained(
      `this node has its limit of ${watchesMax} watches (node.watches)`,
      this.#watches,
      holder,
    );
  }

  /** Why there is no room for this stream; null if there is. */
  refusal(kind: StreamKind, connection: Connection | null, holder: Holder): string | null {
    const { streamsMax, watchStreamsMax, connectionsMax } = this.#limits;
    const known = connection && this.#connections.get(connection.id);
    if (connection !== null && this.isFull(connection)) {
      return `this HTTP/2 connection has ${known?.streams} streams open; use another one`;
    }
    if (known === undefined && !this.#files.admits(holder, connectionsMax)) {
      const state = `streams hold ${connectionsMax} connections, half of the files that this node may open`;
      return explained(state, this.#files, holder);
    }
    if (kind === "stream") {
      if (this.#streams.admits(holder, streamsMax)) return null;
      return explained(
        `this node has ${this.#streams.used} streams and long polls open`,
        this.#streams,
        holder,
      );
    }
    if (!this.#watchStreams.admits(holder, watchStreamsMax)) {
      const state = `this node has its limit of ${watchStreamsMax} streams for watches (node.watches)`;
      return explained(state, this.#watchStreams, holder);
    }
    return kind === "watch" ? this.watchRefusal(holder) : null;
  }

  isFull({ id, streamsMax }: Connection): boolean {
    return (this.#connections.get(id)?.streams ?? 0) >= streamsMax - requestsPerConnection;
  }

  /** Counts a watch until the returned function is called, once. */
  addWatch(holder: Holder): () => void {
    this.#watches.add(holder, this.#limits.watchesMax);
    return () => this.#watches.remove(holder);
  }

  /** The same for a stream. */
  add(kind: StreamKind, connection: Connection | null, holder: Holder): () => void {
    const { streamsMax, watchStreamsMax } = this.#limits;
    const share = kind === "stream" ? this.#streams : this.#watchStreams;
    share.add(holder, kind === "stream" ? streamsMax : watchStreamsMax);
    const removeWatch = kind === "watch" ? this.addWatch(holder) : null;
    const disconnect = connection && this.#connect(connection.id, holder);
    return () => {
      share.remove(holder);
      removeWatch?.();
      disconnect?.();
    };
  }

  #connect(id: Connection["id"], holder: Holder): () => void {
    const open = this.#connections.get(id) ?? { holder, streams: 0 };
    if (open.streams++ === 0) {
      this.#connections.set(id, open);
      this.#files.add(holder, this.#limits.connectionsMax);
    }
    return () => {
      if (--open.streams > 0) return;
      this.#connections.delete(id);
      this.#files.remove(open.holder);
    };
  }
}

function explained(state: string, share: Share, holder: Holder): string {
  // Without credentials, there are no holders to tell apart.
  if (holder.id === "" && share.heldBy(holder) === share.used) return state;
  return `${state}; ${share.describe(holder)}. Close those that are not needed, or use another node`;
}
