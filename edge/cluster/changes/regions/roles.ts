/** Applies the regions' policies to the groups of the stored configuration. */
import type { GroupId, NodeId } from "../../../../core/ids.ts";
import { type GroupSpec, newcomersOf } from "../../../../core/topology.ts";
import { type ClusterDocument, type ClusterNode, withGroupReplaced } from "../../document/document.ts";
import { learnersOf, withLearners } from "../learners.ts";
import { canVote, isInvited } from "../../document/refusals.ts";
import { withVoters } from "../../document/voters.ts";
import { chooseApart, compareCosts, countOf, located } from "../../document/domains.ts";
import { type Candidate, planRoles, type Roles, type Situation } from "../../regions/plan.ts";
import { nodesPerShard, policyOf, type RegionPolicy, shardsOf } from "../../document/policy.ts";
import { failingTogether } from "../../document/survival.ts";
import { majorityOf, mustYieldVotes, weakening } from "../../document/weakening.ts";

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
  const load = Map.groupBy(others.flatMap((other) => [...other.acceptors, ...learnersOf(other)]), (id) => id);
  const siblings = others.filter(({ id }) => policy !== undefined && shardsOf(policy).includes(id));
  const shards = Map.groupBy(siblings.flatMap(membersOf), (id) => id);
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
  const plan = (barred: readonly NodeId[]): GroupSpec => {
    const roles = planRoles(policy, { ...situation, isChanging, barred });
    return roles.acceptors.length === 0 ? group : withRoles(group, roles);
  };
  // The planner ranks single nodes. If its choice would weaken the group, it chooses again without the most crowded one.
  for (const barred: NodeId[] = [];;) {
    const next = plan(barred);
    // Passing a node over must not leave votes where the policy allows none.
    if (barred.length > 0 && [group, next].every((one) => mustYieldVotes(document, policy, one))) {
      return plan([]);
    }
    // Only a repair may settle for less than the group has with all nodes up.
    const kind = weakening(document, group, next, down) ??
      (failed.length > 0 || isChanging ? null : weakening(document, group, next, []));
    if (kind === null) return next;
    const crowded = failingTogether(document, kind, next.acceptors).flat().find(({ id }) =>
      !group.acceptors.includes(id)
    );
    if (crowded !== undefined) barred.push(crowded.id);
    else if (mustYieldVotes(document, policy, group)) return plan([]);
    else return withLearners(group, [...new Set([...learnersOf(next), ...group.acceptors])]);
  }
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
  return withVoters(withLearners(group, learners), majorityOf(acceptors));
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
  return isUsual ? { roles: coordinatedApart(freed, policy, roles), document: freed } : null;
}

/** A coordinator does the most work, so the one of a new shard is on the host that has the fewest. */
function coordinatedApart(document: ClusterDocument, policy: RegionPolicy, roles: Roles): Roles {
  const hostOf = new Map(
    located(document.nodes).filter(({ region }) => region === policy.name).map(({ id, host }) => [id, host]),
  );
  const taken = groupsOfShards(document, policy).map(({ acceptors }) => hostOf.get(acceptors[0]!));
  const rank = (id: NodeId): number =>
    hostOf.has(id) ? taken.filter((host) => host === hostOf.get(id)).length : taken.length + 1;
  return { ...roles, acceptors: roles.acceptors.toSorted((a, b) => rank(a) - rank(b)) };
}

/** Exchanges replicas for spares while that spreads the spares better, and the shards no worse. */
function withNodesFreed(
  document: ClusterDocument,
  policy: RegionPolicy,
  down: readonly NodeId[],
): ClusterDocument | null {
  const spares = spareNodes(document, policy).filter(({ id, isDrained }) => !isDrained && !down.includes(id))
    .map(({ id }) => id);
  if (spares.length < nodesPerShard) return null;
  const spreadOf = spreadIn(document, policy);
  const [hosts, zones] = spreadOf(spares);
  if (zones === nodesPerShard) return document;
  for (const { group, node } of movableReplicas(document, policy, down)) {
    const spare = spares.find((spare) =>
      gainOf(spreadOf, spares, spare, node) > 0 && gainOf(spreadOf, membersOf(group), node, spare) >= 0 &&
      maySucceed(document, group, node, spare)
    );
    if (spare !== undefined) return withNodesFreed(withSuccessor(document, group, node, spare), policy, down);
  }
  return hosts === nodesPerShard ? document : null;
}

/**
 * Lets two shards exchange a node if that spreads one over more zones, and the other no worse; else returns the same
 * document. Neither can do that alone, since a shard prefers a node of its own to a better zone.
 *
 * Preferring the zone would make this step unnecessary, but a region with one node in its third zone would then put
 * every shard on that node.
 */
export function withNodesExchanged(
  document: ClusterDocument,
  policy: RegionPolicy,
  down: readonly NodeId[],
): ClusterDocument {
  if (policy.moreGroups === undefined) return document;
  const spreadOf = spreadIn(document, policy);
  const movable = movableReplicas(document, policy, down);
  const zoneOf = new Map(located(document.nodes).map(({ id, zone }) => [id, zone]));
  for (
    const { group, node } of movable.filter(({ group }) => spreadOf(membersOf(group))[1] < nodesPerShard)
  ) {
    const zones = membersOf(group).map((id) => zoneOf.get(id));
    const other = movable.find((other) =>
      !zones.includes(zoneOf.get(other.node)) && gainOf(spreadOf, membersOf(group), node, other.node) > 0 &&
      gainOf(spreadOf, membersOf(other.group), other.node, node) >= 0 &&
      maySucceed(document, group, node, other.node) && maySucceed(document, other.group, other.node, node)
    );
    if (other === undefined) continue;
    // A shard may be about to take a spare, which costs one copy and not two.
    if (placedAll(document, policy, down) !== document) break;
    return withSuccessor(withSuccessor(document, group, node, other.node), other.group, other.node, node);
  }
  return document;
}

/** The replicas at home that may move for a better place. A shard's first member coordinates, so it comes last. */
function movableReplicas(
  document: ClusterDocument,
  policy: RegionPolicy,
  down: readonly NodeId[],
): readonly { readonly group: GroupSpec; readonly node: NodeId }[] {
  const shards = groupsOfShards(document, policy);
  const roles = Map.groupBy(shards.flatMap(membersOf), (id) => id);
  const able = new Set(
    document.nodes.filter((node) => node.region === policy.name && canVote(node) && !node.isDrained)
      .map(({ id }) => id).filter((id) => roles.get(id)?.length === 1),
  );
  return shards.filter((group) =>
    group.next === undefined && group.closed === undefined &&
    !membersOf(group).some((id) => down.includes(id))
  ).flatMap((group) =>
    membersOf(group).filter((id) => able.has(id)).reverse().map((node) => ({ group, node }))
  );
}

/** On how many hosts, and in how many zones, the best three of these nodes are. */
type Spread = (ids: readonly NodeId[]) => readonly [hosts: number, zones: number];

function spreadIn({ nodes }: ClusterDocument, { name }: RegionPolicy): Spread {
  const home = new Map(located(nodes).filter(({ region }) => region === name).map((node) => [node.id, node]));
  return (ids) => {
    const best = chooseApart(
      ids.flatMap((id) => home.get(id) ?? []),
      nodesPerShard,
      (_, ...sharing) => sharing,
    );
    return [countOf("host", best), countOf("zone", best)];
  };
}

/** Above 0 if the nodes are spread better with `successor` in place of `old`. */
function gainOf(spreadOf: Spread, ids: readonly NodeId[], old: NodeId, successor: NodeId): number {
  return compareCosts(spreadOf(ids.map((id) => id === old ? successor : id)), spreadOf(ids));
}

/** The replicas may be spread as well as before, and the votes among them worse. */
function maySucceed(document: ClusterDocument, group: GroupSpec, old: NodeId, successor: NodeId): boolean {
  return weakening(
    document,
    group,
    majorityOf(group.acceptors.map((id) => id === old ? successor : id)),
    [],
  ) === null;
}

function withSuccessor(
  document: ClusterDocument,
  group: GroupSpec,
  old: NodeId,
  successor: NodeId,
): ClusterDocument {
  const replaced = (ids: readonly NodeId[]): NodeId[] => ids.map((id) => id === old ? successor : id);
  const roles = { acceptors: replaced(group.acceptors), learners: replaced(group.learners) };
  return withGroupReplaced(document, withRoles(group, roles));
}
