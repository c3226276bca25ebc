/**
 * Forwards reads to a peer while this node is left behind because its disk is full. They are sent over the links as
 * HTTP API requests, so they also work between nodes without an HTTP port.
 */
import { CarillonError } from "../../core/errors.ts";
import type { NodeId, Stamp } from "../../core/ids.ts";
import { parsePosition } from "../../core/position.ts";
import type { Carillon, Kv, Log, ReadOptions } from "../../services/api.ts";
import type { Pass } from "../client/send.ts";

export interface PeerReadsOptions {
  /** Returns the nodes that can serve reads for this one. Empty while it can serve them itself. */
  readonly peers: () => readonly NodeId[];
  /** Sends a request to a peer, and resolves to the result of its `answer`, or null if it does not respond. */
  readonly ask: (peer: NodeId, request: string, signal: AbortSignal) => Promise<Uint8Array | null>;
  /** See `SessionOrder`. */
  readonly follow?: (stamp: Stamp) => void;
  /** This node's HTTP API without authentication, because a linked peer has all the data anyway. */
  readonly fetch: (request: Request) => Response | Promise<Response>;
}

type Headers = Readonly<Record<string, string>>;

const base = "http://localhost";

export class PeerReads {
  readonly #options: PeerReadsOptions;
  #client: Promise<Carillon> | null = null;

  constructor(options: PeerReadsOptions) {
    this.#options = options;
  }

  /** Replaces the reading methods of `kv`. `list` uses `scan`. */
  coverKv(kv: Kv): void {
    const [get, read, scan] = [kv.get.bind(kv), kv.read.bind(kv), kv.scan.bind(kv)];
    kv.get = (key, options) =>
      this.#peer(options)?.then(({ kv }) => kv.get(key, options)) ?? get(key, options);
    kv.read = (key, options) =>
      this.#peer(options)?.then(({ kv }) => kv.read(key, options)) ?? read(key, options);
    kv.scan = (options) => this.#peer(options)?.then(({ kv }) => kv.scan(options)) ?? scan(options);
    const count = kv.count.bind(kv);
    kv.count = (options) => this.#peer(options)?.then(({ kv }) => kv.count(options)) ?? count(options);
  }

  /** Like `coverKv`, for a log. Returns the log. */
  coverLog(log: Log): Log {
    const [read, info] = [log.read.bind(log), log.info.bind(log)];
    log.read = (options) =>
      this.#peer(options)?.then((peer) => peer.log(log.name).read(options)) ?? read(options);
    log.info = (options) =>
      this.#peer(options)?.then((peer) => peer.log(log.name).info(options)) ?? info(options);
    return log;
  }

  /** Null if this node lists the logs itself. */
  logs(options: ReadOptions | undefined): ReturnType<Carillon["logs"]> | null {
    return this.#peer(options)?.then((peer) => peer.logs(options)) ?? null;
  }

  /**
   * Serves a peer's read: status and headers as a line of JSON, then the body. Returns null if this node is left
   * behind too.
   */
  async answer(request: string): Promise<Uint8Array | null> {
    if (this.#options.peers().length > 0) return null;
    const { path, headers } = JSON.parse(request) as { readonly path: string; readonly headers: Headers };
    const response = await this.#options.fetch(new Request(base + path, { headers }));
    const head = JSON.stringify({ status: response.status, headers: Object.fromEntries(response.headers) });
    return new Uint8Array(await new Blob([`${head}\n`, await response.arrayBuffer()]).arrayBuffer());
  }

  async close(): Promise<void> {
    await (await this.#client)?.close();
  }

  #peer(options: ReadOptions | undefined): Promise<Carillon> | null {
    if (this.#options.peers().length === 0 || options?.consistency === "local") return null;
    return this.#client ??= import("../client.ts").then(({ connect }) =>
      connect(base, { batch: false, backOff: false }, this.#pass)
    );
  }

  readonly #pass: Pass = async (url, { headers, signal }) => {
    const request = JSON.stringify({ path: url.slice(base.length), headers });
    for (const peer of this.#options.peers()) {
      const bytes = await this.#options.ask(peer, request, signal);
      signal.throwIfAborted();
      if (bytes === null) continue;
      const end = bytes.indexOf(0x0a);
      const init = JSON.parse(new TextDecoder().decode(bytes.subarray(0, end))) as { headers: Headers };
      this.#options.follow?.(parsePosition(init.headers["carillon-position"] ?? "")?.major ?? 0);
      return new Response(end + 1 === bytes.byteLength ? null : bytes.slice(end + 1), init);
    }
    throw new CarillonError(
      "disk-full",
      "Cannot read: the disk of this node is full, and no other node responds",
      {
        retryable: true,
      },
    );
  };
}
