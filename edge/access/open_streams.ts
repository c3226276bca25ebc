/**
 * Counts what stays open: streams, long polls and watches. They need memory and files, but hardly any CPU time. Watches
 * have their own limits, so that they leave room for the rest (docs/design/calls.md).
 */
import type { Connection } from "../runtime.ts";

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

/** The streams of an HTTP/2 connection that are left for requests. A client queues what exceeds the server's limit. */
export const requestsPerConnection = 32;

export class OpenStreams {
  watches = 0;
  readonly #limits: StreamLimits;
  #streams = 0;
  #watchStreams = 0;
  /** The number of streams, by the id of their connection. */
  readonly #connections = new Map<Connection["id"], number>();

  constructor(limits: StreamLimits) {
    this.#limits = limits;
  }

  /** Of all kinds. */
  get streams(): number {
    return this.#streams + this.#watchStreams;
  }

  /** Why there is no room for another watch; null if there is. */
  watchRefusal(): string | null {
    const { watchesMax } = this.#limits;
    return this.watches < watchesMax
      ? null
      : `this node has its limit of ${watchesMax} watches (node.watches)`;
  }

  /** Why there is no room for this stream; null if there is. */
  refusal(kind: StreamKind, connection: Connection | null): string | null {
    const { streamsMax, watchStreamsMax, connectionsMax } = this.#limits;
    if (connection !== null && this.isFull(connection)) {
      return `this HTTP/2 connection has ${
        this.#connections.get(connection.id)
      } streams open; use another one`;
    }
    if (
      connection !== null && this.#connections.size >= connectionsMax && !this.#connections.has(connection.id)
    ) {
      return `streams hold ${connectionsMax} connections, half of the files that this node may open`;
    }
    if (kind === "stream") {
      return this.#streams < streamsMax ? null : `this node has ${this.#streams} streams and long polls open`;
    }
    if (this.#watchStreams >= watchStreamsMax) {
      return `this node has its limit of ${watchStreamsMax} streams for watches (node.watches)`;
    }
    return kind === "watch" ? this.watchRefusal() : null;
  }

  isFull({ id, streamsMax }: Connection): boolean {
    return (this.#connections.get(id) ?? 0) >= streamsMax - requestsPerConnection;
  }

  count(kind: StreamKind, connection: Connection | null, change: 1 | -1): void {
    if (kind === "stream") this.#streams += change;
    else this.#watchStreams += change;
    if (kind === "watch") this.watches += change;
    if (connection === null) return;
    const open = (this.#connections.get(connection.id) ?? 0) + change;
    if (open === 0) this.#connections.delete(connection.id);
    else this.#connections.set(connection.id, open);
  }
}
