/**
 * The life of a shard: it is created empty when there are nodes for it, and emptied and removed when the policy wants fewer
 * (docs/operating/cluster-changes.md). Each step is a function of the configuration, so any coordinator can take the next.
 */
import { CarillonError } from "../../../../core/errors.ts";
import type { NodeId } from "../../../../core/ids.ts";
import { mark } from "../../../../core/mark.ts";
import { groupName, type GroupSpec } from "../../../../core/topology.ts";
import type { NodeView } from "../../../../core/view.ts";
import type { FailedMove } from "../../document/config_view.ts";
import {
  type ClusterDocument,
  type ClusterNode,
  isMoving,
  withGroupReplaced,
} from "../../document/document.ts";
import { addGroup, withCancelled } from "../keys.ts";
import { learnersOf, mergedBy } from "../learners.ts";
import { sourcesLeft, startJob } from "../move_jobs.ts";
import { canVote, namesOf, quoted } from "../../document/refusals.ts";
import { removeGroup } from "../removal.ts";
import {
  isListed,
  mayStoreIn,
  nodesPerShard,
  openShards,
  policyOf,
  type RegionPolicy,
  replaceAfterMsOf,
  shardsOf,
  shardsWanted,
  withoutShard,
  withPolicyReplaced,
} from "../../document/policy.ts";
import { rolesOfNewShard, withRoles } from "./roles.ts";
import { placedIn } from "../../regions/placed.ts";
import { type Contents, planSpread } from "../../regions/spread.ts";
import { attemptIn } from "./legacy/failed_moves.ts";

export const shrinkDelayMs = 60_000;

/** The current incarnation of each reachable node. */
export interface Incarnations extends ReadonlyMap<NodeId, number> {
  /** The last ones that were seen of all peers since this node started. */
  readonly seen?: ReadonlyMap<NodeId, number>;
}

export function incarnationsIn({ peers, incarnation }: NodeView, self: NodeId): Incarnations {
  const met = peers.filter((peer) => peer.incarnation !== 0);
  const reachable = met.filter((peer) => !peer.suspected);
  const current = new Map(reachable.map((peer) => [peer.node, peer.incarnation])).set(self, incarnation);
  return Object.assign(current, { seen: new Map(met.map((peer) => [peer.node, peer.incarnation])) });
}

/** What a new group names for a founder. One that is away votes on its return if its journal has this incarnation, and otherwise rejoins. */
export function lastKnown(incarnations: Incarnations, node: NodeId): number | undefined {
  return incarnations.get(node) ?? incarnations.seen?.get(node);
}

/** The next step of creating, emptying or removing a shard, or the same object. */
export function stepShards(
  document: ClusterDocument,
  policy: RegionPolicy,
  down: readonly NodeId[],
  incarnations: Incarnations,
  contents: Contents = new Map(),
): ClusterDocument {
  if (policy.shards === undefined || policy.successor !== undefined) return document;
  const open = openShards(document, policy);
  const excess = open.length - shardsKept(document, policy);
  if (policy.emptying !== undefined) {
    return excess < 0 ? stopEmptying(document, policy) : emptied(document, policy, down, excess, contents);
  }
  if (excess <= 0) return grown(document, policy, down, incarnations);
  const isLosingNode = document.nodes.some(({ region, isLeaving }) => region === policy.name && isLeaving);
  if (policy.shards === "auto" && isLosingNode || awaitsRestore(document, policy)) return document;
  const [first] = inOrderOfRemoval(document, policy, down);
  return withPolicyReplaced(document, { ...policy, emptying: first!.id });
}

/** The step if all other nodes were up. It must not be committed, since its incarnations are made up. */
export function stepIfUp(
  document: ClusterDocument,
  policy: RegionPolicy,
  down: readonly NodeId[],
): ClusterDocument {
  if (policy.shards === undefined) return document;
  return stepShards(document, policy, down, new Map(document.nodes.map(({ id }) => [id, 1])));
}

export function hasShardStep(document: ClusterDocument, policy: RegionPolicy): boolean {
  return stepIfUp(document, policy, []) !== document;
}

/** How long the step to `next` must have been due. A node that was removed may be about to get a successor. */
export function shardStepDelayMs(policy: RegionPolicy, next: ClusterDocument): number {
  const begins = policy.emptying === undefined && policyOf(next, policy.group)?.emptying !== undefined;
  return begins && policy.shards === "auto"
    ? Math.min(shrinkDelayMs, replaceAfterMsOf(policy) ?? Infinity)
    : 0;
}

/**
 * Why the emptying of a shard has stopped until an operator acts; null if it has not.
 *
 * It is not retried automatically, because each attempt may copy data.
 */
export function emptyingProblem(document: ClusterDocument, policy: RegionPolicy): string | null {
  const failure = failureOf(document, policy);
  if (failure === undefined || isMoving(document, policy.emptying!)) return null;
  if (nextTarget(document, policy, []) !== undefined) return null;
  const { attempt, message } = failure;
  const reason = attempt ? `${attempt.action}: ${attempt.cause}` : attemptIn(message);
  return `shard ${groupName(document, policy.emptying!)} is not being emptied: it cannot ${
    reason ?? "move its data"
  }. ` +
    `To try again, run: carillon regions set ${quoted(policy.name)} --shards ${policy.shards}`;
}

/** Lets an emptying that has stopped try its last target again. */
export function withEmptyingResumed(document: ClusterDocument, policy: RegionPolicy): RegionPolicy {
  if (emptyingProblem(document, policy) === null) return policy;
  const { job: _, targets, ...rest } = policy.attempt!;
  return { ...policy, attempt: { ...rest, targets: targets.slice(-1) } };
}

/**
 * The groups that an operator has made by hand, and which the policy can take over as they are. They are no more than it has
 * room for, since it would merge the others. A group whose data the policy could copy to a further region is left alone.
 */
export function adoptableGroups(
  document: ClusterDocument,
  policy: Omit<RegionPolicy, "group">,
  has: number,
): readonly GroupSpec[] {
  if (policy.shards === undefined) return [];
  const regionOf = (id: NodeId): string => document.nodes.find((node) => node.id === id)!.region;
  const places = document.nodes.map(({ region }) => region).filter((region) => mayStoreIn(policy, region));
  const able = document.groups.filter((group) =>
    places.every((region) => learnersOf(group).some((id) => regionOf(id) === region)) &&
    policyOf(document, group.id) === undefined && group.closed === undefined &&
    mergedBy(document, group) === null && (group.shape === "star" || policy.localReads === undefined) &&
    group.acceptors.every((id) => regionOf(id) === policy.name) &&
    [...group.learners, ...learnersOf(group)].every((id) => isListed(policy, regionOf(id)))
  );
  const room = shardsWanted(policy, homeOf(document, policy).filter(canVote).length) - has;
  const rank = ({ keys }: GroupSpec): number => keys.length > 0 ? 0 : 1;
  return able.sort((a, b) => rank(a) - rank(b)).slice(0, Math.max(0, room));
}

/**
 * Only the removal of a node lowers this. Nodes that are down, drained or still joining count. So do the spares that `auto`
 * holds back, since they are there to be used up.
 */
function shardsKept(document: ClusterDocument, policy: RegionPolicy): number {
  return shardsWanted({ ...policy, spares: 0 }, homeOf(document, policy).length);
}

function homeOf({ nodes }: ClusterDocument, { name }: Pick<RegionPolicy, "name">): readonly ClusterNode[] {
  return nodes.filter(({ region, isLeaving }) => region === name && !isLeaving);
}

function grown(
  document: ClusterDocument,
  policy: RegionPolicy,
  down: readonly NodeId[],
  incarnations: Incarnations,
): ClusterDocument {
  const absent = document.nodes.map(({ id }) => id).filter((id) =>
    down.includes(id) || !incarnations.has(id)
  );
  // The successor of a node that is down or drained must not become part of a shard that its removal would end.
  const { length: able } = homeOf(document, policy)
    .filter((node) => canVote(node) && !node.isDrained && !absent.includes(node.id));
  const count = openShards(document, policy).length + 1;
  if (count > shardsWanted(policy, able) || count * nodesPerShard > able) return document;
  const plan = rolesOfNewShard(document, policy, absent);
  if (plan === null) return document;
  const [acceptors, learners] = [
    namesOf(document, plan.roles.acceptors),
    namesOf(document, plan.roles.learners),
  ];
  const next = addGroup(freeName(document, policy), { acceptors, learners }, incarnations)(plan.document);
  const { moreGroups = [], ...rest } = policyOf(next, policy.group)!;
  return withPolicyReplaced(next, { ...rest, moreGroups: [...moreGroups, next.groups.at(-1)!.id] });
}

/** A group's name would hide that of a region, and a restore finds a lost group by its name. */
function freeName(document: ClusterDocument, policy: RegionPolicy): string {
  const { groups, regions = [], lostGroups = [] } = document;
  const taken = new Set([...groups, ...regions, ...lostGroups].map(({ name }) => name));
  const stem = /^[A-Za-z0-9][\w.-]*$/.test(policy.name) ? policy.name : groupName(document, policy.group);
  for (let number = 2;; number++) {
    const name = `${stem.slice(0, 57)}.${number}`;
    if (!taken.has(name)) return name;
  }
}

/** The open shards after the first. Those that cost least to give up come first, and otherwise the newest. */
function inOrderOfRemoval(
  document: ClusterDocument,
  policy: RegionPolicy,
  down: readonly NodeId[],
): readonly GroupSpec[] {
  const rank = (group: GroupSpec): number =>
    (hasCatalog(document, group) ? 4 : 0) + (hasQuorum(group, down) ? 0 : 2) +
    (group.keys.length > 0 ? 1 : 0);
  return openShards(document, policy).slice(1).toReversed().sort((a, b) => rank(a) - rank(b));
}

/** What has moved already stays where it is. */
function stopEmptying(document: ClusterDocument, policy: RegionPolicy): ClusterDocument {
  const { emptying, attempt: _, ...rest } = policy;
  const jobs = (document.moveJobs ?? []).filter(({ source }) => source === emptying).map(({ id }) => id);
  MARK: mark?.("shards: a shard that is being emptied is wanted again", true, emptying!);
  return withPolicyReplaced(jobs.length > 0 ? withCancelled(document, [], jobs) : document, rest);
}

/**
 * Once the other shards have their parts, all remaining keys and logs go to one, so whatever stays together does. `excess`: how
 * many of the other shards will be emptied afterwards.
 */
function emptied(
  document: ClusterDocument,
  policy: RegionPolicy,
  down: readonly NodeId[],
  excess: number,
  contents: Contents,
): ClusterDocument {
  const shard = document.groups.find(({ id }) => id === policy.emptying)!;
  const isTakenFrom = document.moveJobs?.some((job) => sourcesLeft(document, job).includes(shard));
  if (isMoving(document, shard.id) || isTakenFrom || awaitsRestore(document, policy)) return document;
  const { attempt } = policy;
  const hasFailed = failureOf(document, policy) !== undefined;
  if (attempt?.job !== undefined && !hasFailed && shard.keys.length === 0) {
    return closed(document, policy, shard);
  }
  const target = nextTarget(document, policy, down, excess);
  if (target === undefined) return document;
  const leaving = inOrderOfRemoval(document, policy, down).slice(0, excess);
  const staying = openShards(document, policy).filter((one) =>
    !leaving.includes(one) && hasQuorum(one, down)
  );
  // Only the balancer would take the logs to the parts afterwards.
  const spread = attempt === undefined && policy.balance !== false
    ? planSpread({ ...policy, placed: placedIn(document, policy) }, shard, staying, contents)
    : null;
  const logs = { prefix: "", homes: [shard.id] };
  let next: ClusterDocument;
  try {
    if (spread !== null) {
      MARK: mark?.("shards: spread over those that stay", spread.parts.length > 0, shard.id);
      return spread.parts.reduce(
        (next, part) => startJob({ ...part, source: shard.id, target: part.target.name })(next),
        withPolicyReplaced(document, { ...policy, attempt: { targets: [spread.rest.id] } }),
      );
    }
    next = startJob({ from: "", to: null, source: shard.id, target: target.name, logs })(document);
  } catch (error) {
    // Other moves are in the way. Their end is a change of the configuration too.
    if (error instanceof CarillonError) return document;
    throw error;
  }
  const { ranges = shard.keys.length, targets = [] } = attempt ?? {};
  return withPolicyReplaced(next, {
    ...policy,
    attempt: { job: next.moveJobsStarted!, ranges, targets: [...new Set([...targets, target.id])] },
  });
}

/** Undefined if the last job has failed, and no other shard can be tried. */
function nextTarget(
  document: ClusterDocument,
  policy: RegionPolicy,
  down: readonly NodeId[],
  excess = 0,
): GroupSpec | undefined {
  const open = openShards(document, policy);
  const { targets = [], ranges } = policy.attempt ?? {};
  const last = open.find(({ id }) => id === targets.at(-1));
  if (failureOf(document, policy) === undefined) {
    if (last !== undefined) return last;
  } else {
    // The logs of the keys that have moved must follow them there.
    const { keys } = document.groups.find(({ id }) => id === policy.emptying)!;
    if (keys.length === 0 || keys.length < ranges!) return undefined;
  }
  const leaving = inOrderOfRemoval(document, policy, down).slice(0, excess);
  const rank = (group: GroupSpec): number =>
    (leaving.includes(group) ? 4 : 0) + (hasQuorum(group, down) ? 0 : 2) + (group.keys.length > 0 ? 1 : 0);
  return open.filter(({ id }) => !targets.includes(id)).toReversed().sort((a, b) => rank(a) - rank(b))[0];
}

function failureOf({ failedMoves }: ClusterDocument, { attempt }: RegionPolicy): FailedMove | undefined {
  return attempt?.job === undefined ? undefined : failedMoves?.findLast(({ job }) => job === attempt.job);
}

/**
 * The group stays a shard until its removal is complete, so that it keeps its replicas. If it has got a log
 * by then, it opens again and is emptied once more.
 */
function closed(document: ClusterDocument, policy: RegionPolicy, shard: GroupSpec): ClusterDocument {
  const { emptying: _, attempt: _attempt, ...rest } = policy;
  if (!hasCatalog(document, shard)) return removeGroup(shard.name)(withPolicyReplaced(document, rest));
  // It cannot be removed, so it leaves the policy, and shares the nodes of the first shard.
  const first = document.groups.find(({ id }) => id === policy.group)!;
  const { leaseHolders: _holders, ...group } = shard;
  return withGroupReplaced(
    withPolicyReplaced(document, withoutShard(rest, shard.id)),
    withRoles(group, { acceptors: first.acceptors, learners: learnersOf(first) }),
  );
}

/** A restore finds the keys of a lost shard by its name, and a closed one can neither give nor take any. */
export function awaitsRestore(
  { restoring, groups, lostGroups = [] }: ClusterDocument,
  policy: RegionPolicy,
): boolean {
  const shards = shardsOf(policy);
  return restoring !== undefined ||
    groups.some((group) => shards.includes(group.id) && group.restoring !== undefined) ||
    lostGroups.some(({ successor, isRestored }) => !isRestored && shards.includes(successor!));
}

function hasCatalog({ groups }: ClusterDocument, group: GroupSpec): boolean {
  return group === groups.find(({ spans }) => spans.length === 0);
}

function hasQuorum({ acceptors, q1, q2 }: GroupSpec, down: readonly NodeId[]): boolean {
  return acceptors.filter((id) => !down.includes(id)).length >= Math.max(q1, q2);
}
