/**
 * The relay tree connects all nodes of a cluster with a bounded number of edges each. Its roots are the acceptors of the
 * configuration group. A region has one edge to its parent region, and the edges to its child regions are spread over its
 * nodes. The tree follows from the topology alone, so nodes need not agree on it.
 */
import type { NodeId } from "./ids.ts";
import type { Topology } from "./topology.ts";

/** Child regions of a region, and children of a node within its region. */
const regionFanOut = 3;
const nodeFanOut = 4;

export class Tree {
  /** Every node comes after its parent. */
  readonly #order: readonly NodeId[];
  readonly #parents = new Map<NodeId, NodeId>();
  readonly #regionOf = new Map<NodeId, readonly NodeId[]>();

  constructor({ nodes, meta }: Pick<Topology, "nodes" | "meta">) {
    const voters = nodes.filter(({ id }) => meta?.acceptors.includes(id));
    const roots = voters.length > 0 ? voters : nodes.slice(0, 1);
    const byName = new Map<string, NodeId[]>();
    for (const { id, region } of new Set([...roots, ...nodes])) {
      if (!byName.has(region)) byName.set(region, []);
      byName.get(region)!.push(id);
      this.#regionOf.set(id, byName.get(region)!);
    }
    const regions = [...byName.values()];
    const rootRegions = new Set(roots.map(({ region }) => region)).size;
    regions.forEach((members, index) => {
      members.forEach((node, at) => {
        if (at > 0) this.#parents.set(node, members[Math.floor((at - 1) / nodeFanOut)]!);
      });
      if (index < rootRegions) return;
      const above = regions[Math.floor((index - rootRegions) / regionFanOut)]!.slice(0, regionFanOut);
      // The last nodes go first, because the first ones have the most edges already.
      this.#parents.set(members[0]!, above.at(-1 - (index - rootRegions) % regionFanOut % above.length)!);
    });
    for (const { id } of roots) this.#parents.delete(id);
    this.#order = [...new Set([...roots.map(({ id }) => id), ...regions.flat()])];
  }

  childrenOf(node: NodeId): NodeId[] {
    return [...this.#parents].filter(([, parent]) => parent === node).map(([child]) => child);
  }

  /**
   * The parent, and then the nodes that can stand in for it, best first. They are all the nodes that precede this one, so
   * the live nodes stay connected whichever others fail.
   */
  candidatesOf(node: NodeId): NodeId[] {
    const before = new Set(this.#order.slice(0, Math.max(0, this.#order.indexOf(node))));
    const near: NodeId[] = [];
    for (let above = this.#parents.get(node); above !== undefined; above = this.#parents.get(above)) {
      near.push(above);
    }
    const home = near.length === 0 ? [] : this.#regionOf.get(near[0]!)!;
    // One neighbour covers the loss of the parent, and an ancestor elsewhere that of its region.
    const neighbour = home.find((other) => other !== near[0] && before.has(other));
    const first = [near[0], neighbour, near.find((other) => !home.includes(other))];
    return [...new Set([...first.filter((other) => other !== undefined), ...near, ...before])];
  }
}
