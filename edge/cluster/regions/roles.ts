/** Applies the regions' policies to the groups of the stored configuration. */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { majority } from "../../../core/quorum.ts";
import { type GroupSpec, newcomersOf } from "../../../core/topology.ts";
import { groupedBy } from "../../../services/memory/grouped.ts";
import { type ClusterDocument, type ClusterNode, withGroupReplaced } from "../document.ts";
import { learnersOf, withLearners } from "../learners.ts";
import { canVote, isInvited } from "../refusals.ts";
import { withVoters } from "../voters.ts";
import { chooseApart, compareCosts, countOf, located } from "./domains.ts";
import { type Candidate, planRoles, type Roles, type Situation } from "./plan.ts";
import { nodesPerShard, policyOf, type RegionPolicy, shardsOf } from "./policy.ts";

export const noRoles: Roles = { acceptors: [], learners: [] };

export function rolesOf(group: GroupSpec): Roles {
  return { acceptors: group.acceptors, learners: learnersOf(group) };
}

/** The nodes that have a role in the group once its changes are complete. */
export function membersOf(group: GroupSpec): readonly NodeId[] {
  return [...new Set([...group.acceptors, ...learnersOf(group)])];
}

export function groupsOfShards({ groups }: ClusterDocument, policy: RegionPolicy): readonly GroupSpec[] {
  return shardsOf(policy).flatMap((shard) => groups.find(({ id }) => id === shard) ?? []);
}

/** The nodes at home that have joined, stay, and have no shard. */
export function spareNodes(document: ClusterDocument, policy: RegionPolicy): readonly ClusterNode[] {
  const taken = new Set(groupsOfShards(document, policy).flatMap(membersOf));
  return document.nodes.filter((node) => node.region === policy.name && canVote(node) && !taken.has(node.id));
}

/** `down`: the unreachable nodes. `policy` and `group`: what is planned, as far as it exists already. */
export function situationOf(
  document: ClusterDocument,
  current: Roles,
  down: readonly NodeId[],
  { policy, group, failed = [] }: {
    readonly policy?: RegionPolicy;
    readonly group?: GroupSpec;
    readonly failed?: readonly NodeId[];
  } = {},
): Situation {
  const { nodes, groups, regions = [], departures = [] } = document;
  const successorsOf = (role: readonly NodeId[]): readonly (string | null)[] =>
    departures.filter(({ id }) => role.includes(id)).map(({ successor }) => successor);
  const [nextVoters, nextReplicas] = [successorsOf(current.acceptors), successorsOf(current.learners)];
  const isSuccessor = ({ name }: ClusterNode): number => nextVoters.includes(name) ? 1 : 0;
  const others = groups.filter((other) => other !== group);
  const load = groupedBy(others.flatMap((other) => [...other.acceptors, ...learnersOf(other)]), (id) => id);
  const siblings = others.filter(({ id }) => policy !== undefined && shardsOf(policy).includes(id));
  const shards = groupedBy(siblings.flatMap(membersOf), (id) => id);
  const copying = group === undefined ? [] : newcomersOf(group);
  const complete = [...group?.learners ?? [], ...group?.next?.ready ?? []];
  const first = siblings.find(({ id }) => id === policy?.group);
  const staying = located(nodes).filter(({ isLeaving }) => !isLeaving);
  return {
    nodes: staying.sort((a, b) => isSuccessor(b) - isSuccessor(a)).map((node): Candidate => ({
      id: node.id,
      region: node.region,
      host: node.host,
      zone: node.zone,
      isAbsent: isInvited(node) || down.includes(node.id),
      isDrained: node.isDrained === true,
      isFailed: failed.includes(node.id),
      ...copying.includes(node.id) && { replica: "copying" },
      ...complete.includes(node.id) && { replica: "complete" },
      shards: node.region === policy?.name ? shards.get(node.id)?.length ?? 0 : 0,
      // The node that an operator has named comes before the least loaded one.
      load: nextReplicas.includes(node.name) ? -1 : load.get(node.id)?.length ?? 0,
    })),
    declared: regions.filter(({ successor }) => successor === undefined).map(({ name }) => name),
    sharded: regions.filter(({ shards }) => shards !== undefined).map(({ name }) => name),
    firstVotesIn: staying.filter(({ id }) => first?.acceptors.includes(id)).map(({ region }) => region),
    current,
  };
}

/**
 * Returns a shard with the roles that its policy asks for; the same object if it has them, or if no node could take
 * them. `isChanging`: its acceptors have not taken over yet. `failed`: those of `down` that should be replaced.
 */
export function placed(
  document: ClusterDocument,
  policy: RegionPolicy,
  down: readonly NodeId[],
  isChanging = false,
  shard: GroupId = policy.group,
  failed: readonly NodeId[] = [],
): GroupSpec {
  const group = document.groups.find(({ id }) => id === shard)!;
  const situation = situationOf(document, rolesOf(group), down, { policy, group, failed });
  const roles = planRoles(policy, { ...situation, isChanging });
  return roles.acceptors.length === 0 ? group : withRoles(group, roles);
}

/** Places every shard of the policy. Each sees the nodes that those before it have taken. */
export function placedAll(
  document: ClusterDocument,
  policy: RegionPolicy,
  down: readonly NodeId[],
): ClusterDocument {
  return placedInTurn(document, groupsOfShards(document, policy), () => policy, down);
}

export function withRoles(group: GroupSpec, { acceptors, learners }: Roles): GroupSpec {
  const quorum = majority(acceptors.length);
  return withVoters(withLearners(group, learners), { acceptors, q1: quorum, q2: quorum });
}

/** Applies the policies of the groups in which the node has a role, or that it could join at home. */
export function placedAround(
  document: ClusterDocument,
  node: { readonly id: NodeId; readonly region: string },
  down: readonly NodeId[] = [],
): ClusterDocument {
  const own = document.groups.filter((group) => membersOf(group).includes(node.id));
  // Shards that only could be placed better are left to their coordinators, which take turns.
  const open = document.groups.filter((group) => {
    const policy = policyOf(document, group.id);
    return policy?.name === node.region && policy.shards === undefined && !own.includes(group);
  });
  return placedInTurn(document, [...own, ...open], (id) => policyOf(document, id), down);
}

function placedInTurn(
  document: ClusterDocument,
  groups: readonly GroupSpec[],
  policyFor: (group: GroupId) => RegionPolicy | undefined,
  down: readonly NodeId[],
): ClusterDocument {
  return groups.reduce((next, { id }) => {
    const policy = policyFor(id);
    return policy === undefined ? next : withGroupReplaced(next, placed(next, policy, down, false, id));
  }, document);
}

/**
 * The roles of one more shard, on three nodes at home that have no other and are on three hosts; null if there are
 * none. In the document, older shards have taken the spares that they need, and may have moved a replica to free a node.
 */
export function rolesOfNewShard(
  document: ClusterDocument,
  policy: RegionPolicy,
  down: readonly NodeId[],
): { readonly roles: Roles; readonly document: ClusterDocument } | null {
  const freed = withNodesFreed(placedAll(document, policy, down), policy, down);
  if (freed === null) return null;
  const plan = (absent: readonly NodeId[]): Roles =>
    planRoles(policy, situationOf(freed, noRoles, absent, { policy }));
  const regionOf = (id: NodeId): string | undefined => freed.nodes.find((node) => node.id === id)?.region;
  const votes = ({ acceptors }: Roles): string => acceptors.map(regionOf).sort().join();
  // An outage elsewhere must not make the shard weaker than the others, or send its data to another region.
  const roles = plan(down);
  const isUsual = votes(roles) === votes(plan(down.filter((id) => regionOf(id) === policy.name)));
  return isUsual ? { roles, document: freed } : null;
}

/** Exchanges replicas for spares while that spreads the spares better, and the shards no worse. */
function withNodesFreed(
  document: ClusterDocument,
  policy: RegionPolicy,
  down: readonly NodeId[],
): ClusterDocument | null {
  const home = located(document.nodes).filter(({ region }) => region === policy.name);
  const spreadOf = (ids: readonly NodeId[]): readonly [hosts: number, zones: number] => {
    const nodes = home.filter(({ id }) => ids.includes(id));
    const best = chooseApart(nodes, nodesPerShard, (_, onHost, inZone) => [onHost, inZone]);
    return [countOf("host", best), countOf("zone", best)];
  };
  const isAble = (id: NodeId): boolean =>
    !down.includes(id) && home.some((node) => node.id === id && !node.isDrained);
  const spares = spareNodes(document, policy).map(({ id }) => id).filter(isAble);
  if (spares.length < nodesPerShard) return null;
  const spread = spreadOf(spares);
  if (spread[1] === nodesPerShard) return document;
  const shards = groupsOfShards(document, policy);
  for (const group of shards) {
    const members = membersOf(group);
    if (group.next !== undefined || members.some((id) => down.includes(id))) continue;
    const isOnlyHere = (id: NodeId): boolean =>
      shards.every((one) => one === group || !membersOf(one).includes(id));
    // The first member coordinates, so it is the last to go.
    for (const member of members.filter((id) => isAble(id) && isOnlyHere(id)).reverse()) {
      for (const spare of spares) {
        const exchanged = (ids: readonly NodeId[]): NodeId[] =>
          ids.map((id) => id === member ? spare : id === spare ? member : id);
        if (compareCosts(spreadOf(exchanged(spares)), spread) <= 0) continue;
        if (compareCosts(spreadOf(exchanged(members)), spreadOf(members)) < 0) continue;
        const roles = { acceptors: exchanged(group.acceptors), learners: exchanged(group.learners) };
        return withNodesFreed(withGroupReplaced(document, withRoles(group, roles)), policy, down);
      }
    }
  }
  return spread[0] === nodesPerShard ? document : null;
}
