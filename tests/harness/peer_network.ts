/** The transport between the services of nodes in one process, without links. It records requests, and can fail nodes. */
import { CarillonError } from "../../core/errors.ts";
import type { NodeId } from "../../core/ids.ts";
import { PeerCodec } from "../../services/call/peers/codec.ts";
import type { CallRun, PeerTransport } from "../../services/call/peers/transport.ts";

type Handler = Parameters<PeerTransport["serve"]>[0];

type Sent = { kind?: string; name?: string; timeoutMs?: number | undefined };

/**
 * - `down`: refuses new requests, and breaks open ones.
 * - `silent`: nothing arrives in either direction.
 * - `mute`: runs requests, and then the connection breaks instead of the reply.
 */
export type PeerFault = "down" | "silent" | "mute";

export class PeerNetwork {
  /** As "from>to name", without pings. Each call of a bundle is listed. */
  readonly requests: string[] = [];
  /** As "from>to calls". */
  readonly bundles: string[] = [];
  /** The timeout that the latest request has given its serving node. */
  lastTimeoutMs: number | undefined;
  /** The number of requests in progress. */
  open = 0;
  /** Delays a request, so that a test can act between the steps of a call. */
  beforeRequest: ((request: string) => Promise<unknown> | undefined) | null = null;
  readonly #handlers = new Map<NodeId, Handler>();
  readonly #faults = new Map<NodeId, PeerFault>();
  readonly #breaks = new Set<{ readonly to: NodeId; readonly end: () => void }>();

  of(self: NodeId): PeerTransport {
    return {
      serve: (handler) => void this.#handlers.set(self, handler),
      send: (to, request, signal) => this.#send(self, to, request, signal),
      nearestFirst: (nodes) => nodes,
      admit: () => () => {},
    };
  }

  /** Null repairs the node. */
  fail(node: NodeId, fault: PeerFault | null): void {
    if (fault === null) this.#faults.delete(node);
    else this.#faults.set(node, fault);
    if (fault === "down") { for (const { to, end } of this.#breaks) if (to === node) end(); }
  }

  async *#send(
    from: NodeId,
    to: NodeId,
    request: Uint8Array,
    signal: AbortSignal,
  ): AsyncGenerator<Uint8Array> {
    const sent = new PeerCodec([]).decode(request) as Sent & { runs?: CallRun[] };
    const calls: Sent[] = sent.runs?.flatMap(({ head, args }) => args.map(() => head)) ?? [sent];
    if (sent.runs !== undefined) this.bundles.push(`${from}>${to} ${calls.length}`);
    for (const { kind, name = kind, timeoutMs } of calls) {
      if (kind === "ping") continue;
      this.requests.push(`${from}>${to} ${name}`);
      this.lastTimeoutMs = timeoutMs;
    }
    const { kind, name = kind } = calls[0]!;
    await this.beforeRequest?.(`${from}>${to} ${name}`);
    if (this.#faults.get(to) === "down") {
      throw new CarillonError("unreachable", "Cannot call: the node is down");
    }
    const stop = new AbortController();
    let onEnd = (): void => {};
    const connection = { to, end: () => stop.abort() };
    const next = (step: Promise<IteratorResult<Uint8Array>> | null): Promise<IteratorResult<Uint8Array>> =>
      new Promise((resolve, reject) => {
        onEnd = () =>
          reject(new CarillonError("unreachable", "Cannot call: it broke", { outcome: "unknown" }));
        if (stop.signal.aborted) onEnd();
        step?.then((result) => {
          if (this.#faults.get(to) === "mute") stop.abort();
          else if (this.#faults.get(to) !== "silent") resolve(result);
        }, reject);
      });
    const isLost = this.#faults.get(to) === "silent";
    const replies = isLost ? null : this.#handlers.get(to)!(request, stop.signal)[Symbol.asyncIterator]();
    stop.signal.addEventListener("abort", () => {
      this.open--;
      this.#breaks.delete(connection);
      onEnd();
      void replies?.return?.();
    });
    this.open++;
    this.#breaks.add(connection);
    signal.addEventListener("abort", connection.end);
    try {
      for (
        let reply = await next(replies?.next() ?? null);
        !reply.done;
        reply = await next(replies!.next())
      ) {
        yield reply.value;
      }
    } finally {
      stop.abort();
    }
  }
}
