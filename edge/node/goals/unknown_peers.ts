/**
 * Reports nodes that keep dialling this one with its key, although the cluster has never listed them. If empty nodes have begun
 * a new cluster from their first files, that is the only sign of a survivor that joined the old one later (docs/design/recovery.md).
 * Such a sender cannot be authenticated, so nothing else follows from it.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { Topology } from "../../../core/topology.ts";
import { hasLeft } from "../../cluster/document/document.ts";
import type { UnmetReason } from "../../cluster/document/unmet.ts";

/** A node that has just been added may dial before this one has adopted that change. */
const lastingMs: Millis = 5_000;
const rememberedMs: Millis = 10 * 60_000;
const peersMax = 16;

export class UnknownPeers {
  readonly #topology: Topology;
  readonly #mono: () => Millis;
  readonly #dialled = new Map<NodeId, { readonly firstAt: Millis; readonly lastAt: Millis }>();

  constructor(topology: Topology, mono: () => Millis) {
    this.#topology = topology;
    this.#mono = mono;
  }

  note(claimed: NodeId): void {
    const [known, now] = [this.#dialled.get(claimed), this.#mono()];
    if (known === undefined && this.#dialled.size >= peersMax || this.#isKnown(claimed)) return;
    this.#dialled.set(claimed, { firstAt: known?.firstAt ?? now, lastAt: now });
  }

  /** `self`: this node's name. */
  goals(self: string): UnmetReason[] {
    const now = this.#mono();
    for (const [id, { lastAt }] of this.#dialled) {
      if (now >= lastAt + rememberedMs || this.#isKnown(id)) this.#dialled.delete(id);
    }
    return [...this.#dialled].filter(([, { firstAt, lastAt }]) => lastAt >= firstAt + lastingMs).map((
      [id],
    ) => ({
      kind: "unknown-peer",
      subject: `node ${id}`,
      text:
        `a node with id ${id}, which this cluster does not list, keeps dialling ${self} and knows its key`,
      outlook:
        "unless it has yet to be invited, this cluster was begun again on empty disks, and that node may have the " +
        "last copy of the old one: delete nothing, and see docs/operating/manual-recovery.md#if-the-empty-nodes-were-started-first",
      needsOperator: true,
    }));
  }

  #isKnown(node: NodeId): boolean {
    return this.#topology.nodes.some(({ id }) => id === node) || hasLeft(this.#topology, node);
  }
}
