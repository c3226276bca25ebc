/** Derives the nodes that should hold read leases from the policies, so that no change of roles has to maintain them. */
import type { NodeId } from "../../../../core/ids.ts";
import type { GroupSpec } from "../../../../core/topology.ts";
import type { ClusterNode } from "../../document/document.ts";
import { isSame, learnersOf } from "../learners.ts";
import { isInvited } from "../../document/refusals.ts";
import { policyOf, type RegionalTopology } from "../../document/policy.ts";

/** Returns the same object if its groups have the right holders. */
export function withLeaseHolders<T extends RegionalTopology>(topology: T): T {
  const groups = topology.groups.map((group): GroupSpec => {
    const { leaseHolders = [], ...rest } = group;
    const holders = holdersOf(topology, group);
    if (isSame(holders, leaseHolders)) return group;
    return holders.length === 0 ? rest : { ...rest, leaseHolders: holders };
  });
  return groups.every((group, index) => group === topology.groups[index])
    ? topology
    : { ...topology, groups };
}

/** Writes wait for every holder, so a node that is catching up or about to stop is none. */
function holdersOf(topology: RegionalTopology, group: GroupSpec): readonly NodeId[] {
  const policy = policyOf(topology, group.id);
  if (policy?.localReads === undefined && group.leaseHolders === undefined) return [];
  const nodes: readonly (Pick<ClusterNode, "id" | "region"> & Partial<ClusterNode>)[] = topology.nodes;
  return nodes.filter(({ id, region, keys = [], isDrained, isLeaving }) => {
    const isWanted = policy === undefined
      ? group.leaseHolders!.includes(id)
      : policy.localReads === "all" || policy.localReads === "home" && region === policy.name;
    return isWanted && group.learners.includes(id) && learnersOf(group).includes(id) && !isDrained &&
      !isLeaving && !isInvited({ keys });
  }).map(({ id }) => id);
}
