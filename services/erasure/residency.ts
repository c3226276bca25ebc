/** Decides whether a move takes data out of a region, so that its former owners erase it (docs/design/store.md#erasure). */
import type { GroupId, NodeId } from "../../core/ids.ts";
import type { Topology } from "../../core/topology.ts";

/** The region of a node that names none. */
const noRegion = "local";

/** A topology with the policies of its regions, as far as they matter here. */
interface Regional extends Topology {
  readonly regions?: readonly { readonly group: GroupId; readonly moreGroups?: readonly GroupId[] }[];
}

/**
 * False between the shards of one policy, and if the target stores data in every region in which the source does. The source
 * then keeps the history of what has moved. Otherwise true if either group is unknown or has a node without a region.
 */
export function leavesRegion(topology: Regional, source: GroupId, target: GroupId): boolean {
  const [from, to] = [source, target].map((id) => topology.groups.find((group) => group.id === id));
  if (from === undefined || to === undefined) return true;
  if (areShards(topology, source, target)) return false;
  const regionsOf = (nodes: readonly NodeId[]): string[] =>
    nodes.map((id) => topology.nodes.find((node) => node.id === id)?.region ?? noRegion);
  const kept = regionsOf([...to.acceptors, ...to.learners]);
  return kept.includes(noRegion) ||
    regionsOf([...from.acceptors, ...from.learners]).some((region) => !kept.includes(region));
}

/** Whether both are among the several shards of one region. */
export function areShards({ regions = [] }: Regional, one: GroupId, other: GroupId): boolean {
  return regions.some(({ group, moreGroups }) =>
    moreGroups !== undefined && [one, other].every((id) => id === group || moreGroups.includes(id))
  );
}
