/** Calls between the services of simulated nodes. A call is lost if a node is cut off or restarts meanwhile. */
import { CarillonError } from "../../core/errors.ts";
import type { NodeId } from "../../core/ids.ts";
import type { PeerTransport } from "../../services/call/peers/transport.ts";
import type { ModelOrderer, Regions } from "./order.ts";

type Handler = Parameters<PeerTransport["serve"]>[0];

const handlers = new WeakMap<ModelOrderer, Handler>();

export class ModelTransport implements PeerTransport {
  readonly #regions: Regions;
  readonly #orderer: ModelOrderer;

  constructor(regions: Regions, orderer: ModelOrderer) {
    [this.#regions, this.#orderer] = [regions, orderer];
  }

  serve(handler: Handler): void {
    handlers.set(this.#orderer, handler);
  }

  nearestFirst(nodes: readonly NodeId[]): readonly NodeId[] {
    const distance = (node: NodeId): number => this.#regions.distanceMs(this.#orderer.self, node);
    return nodes.toSorted((a, b) => distance(a) - distance(b));
  }

  async *send(
    node: NodeId,
    request: Uint8Array,
    signal: AbortSignal,
    isLongLived: boolean,
  ): AsyncGenerator<Uint8Array> {
    const peer = this.#regions.orderers.get(node)!;
    await this.#travel(this.#orderer, peer);
    const replies = handlers.get(peer)!(request, signal)[Symbol.asyncIterator]();
    try {
      for (;;) {
        // A call has a timeout, but a stream would never notice that its node has restarted.
        const next =
          await (isLongLived ? Promise.race([replies.next(), peer.ended.promise]) : replies.next());
        if (next?.done) return;
        await this.#travel(peer, this.#orderer);
        yield next!.value;
      }
    } finally {
      replies.return?.().catch(() => {});
    }
  }

  async #travel(from: ModelOrderer, to: ModelOrderer): Promise<void> {
    await new Promise<void>((resolve) => this.#regions.travel(from.self, to.self, resolve));
    if (from.isAlive && to.isAlive && this.#regions.reaches(from.self, to.self)) return;
    throw new CarillonError("unreachable", "the link is down", { outcome: "unknown" });
  }
}
