/**
 * What a change must preserve if the cluster makes it without an operator: a repair, a step of a shard, or a move of the
 * balancer. A violation is a bug of the planner, and is caught before the document is written.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { overlapsAny, rangeAt } from "../../../core/key_ranges.ts";
import { allGroups, type GroupSpec, type KeyRange } from "../../../core/topology.ts";
import type { ClusterDocument } from "../document/document.ts";
import { holds } from "./invariants.ts";
import { learnersOf } from "../changes/learners.ts";
import { sourcesLeft } from "../changes/move_jobs.ts";
import { allWithin } from "../document/ranges.ts";
import { mayStoreIn, policyOf, type RegionPolicy, titleOf } from "../document/policy.ts";
import { shardingFlags } from "../regions/sharding.ts";
import { mayCut } from "../regions/together.ts";
import { newBatches, newJobs, newMoves } from "./moves.ts";
import type { Facts } from "./rule.ts";
import { everyGroup } from "../../../core/view.ts";
import { unavailableIn } from "../document/sickness.ts";
import { quorumsOf } from "../document/voters.ts";
import { mustYieldVotes, weakening } from "../document/weakening.ts";

export function assertWithinPolicy(before: ClusterDocument, after: ClusterDocument): void {
  assertMembers(before, after);
  assertPolicies(before, after);
  for (const group of allGroups(after)) assertGroup(before, after, group);
  assertMoves(before, after);
}

export function assertSurvival(before: ClusterDocument, after: ClusterDocument, { down, view }: Facts): void {
  const groups = new Map(allGroups(after).map((group) => [group.id, group]));
  for (const old of allGroups(before)) {
    const [group = old, policy] = [groups.get(old.id), policyOf(after, old.id)];
    // A group that leaves its policy is empty.
    if (group === old || policy === undefined && policyOf(before, old.id) !== undefined) continue;
    if (weakening(after, old, group, down) === null || mustYieldVotes(after, policy, old)) continue;
    // A change that waits for a failed node may be withdrawn: the group has never had its votes.
    const seen = everyGroup(view).find((one) => one.group === old.id);
    const inOffice = seen?.acceptors.length ? quorumsOf(old, seen.acceptors, {}) : old;
    holds(
      weakening(after, old, group, unavailableIn(view, old.id)) === null ||
        old === before.meta && weakening(after, inOffice, group, down) === null,
      `an automatic change of group ${group.name} would lower what it survives`,
    );
  }
}

function assertMembers(before: ClusterDocument, after: ClusterDocument): void {
  const staying = ({ nodes }: ClusterDocument): string =>
    nodes.filter(({ isLeaving }) => !isLeaving).map(({ id }) => id).join();
  holds(staying(before) === staying(after), "an automatic change would add or remove a node");
  const ids = new Set(after.groups.map(({ id }) => id));
  holds(before.groups.every(({ id }) => ids.has(id)), "an automatic change would delete a group");
}

function assertPolicies(before: ClusterDocument, after: ClusterDocument): void {
  const terms = ({ regions = [] }: ClusterDocument): string =>
    JSON.stringify(regions.map((policy) => {
      const { name, group, survive, replicas, localReads, successor } = policy;
      return [name, group, survive, replicas, localReads, successor, shardingFlags(policy)];
    }));
  holds(terms(before) === terms(after), "an automatic change would alter a policy");
}

function assertGroup(before: ClusterDocument, after: ClusterDocument, group: GroupSpec): void {
  const what = `an automatic change of group ${group.name} would`;
  const old = allGroups(before).find(({ id }) => id === group.id);
  const policy = policyOf(after, group.id);
  const isEmpty = group.keys.length === 0;
  holds(
    old === undefined
      ? isEmpty
      : group.keys === old.keys || JSON.stringify(group.keys) === JSON.stringify(old.keys),
    `${what} change its keys without a move`,
  );
  const oldPolicy = policyOf(before, group.id);
  holds(isEmpty || policy?.name === oldPolicy?.name, `${what} alter the policy of its keys`);
  if (group === old) return;
  holds(group.closed === undefined || isEmpty, `${what} remove it with its keys`);
  holds(group.forcedEpoch === old?.forcedEpoch, `${what} force a recovery`);
  if (group !== after.meta) {
    const owner = policy ?? oldPolicy;
    holds(owner !== undefined, `${what} overrule an operator`);
    const had = old === undefined ? [] : [...old.acceptors, ...old.learners, ...learnersOf(old)];
    const added = [...group.acceptors, ...learnersOf(group)].filter((id) => !had.includes(id));
    holds(
      regionsOf(after, added).every((region) => mayStoreIn(owner!, region)),
      `${what} store data in a region that its policy excludes`,
    );
  }
}

function assertMoves(before: ClusterDocument, after: ClusterDocument): void {
  for (const move of newMoves(before, after)) assertKeysMove(after, move, move.source, move.target);
  for (const job of newJobs(before, after)) {
    for (const { id } of sourcesLeft(after, job)) assertKeysMove(after, job, id, job.target);
  }
  for (const { source, target } of newBatches(before, after)) commonPolicy(after, source, target);
}

function assertKeysMove(document: ClusterDocument, range: KeyRange, source: GroupId, target: GroupId): void {
  const policy = commonPolicy(document, source, target);
  const { keys } = document.groups.find(({ id }) => id === source)!;
  for (const bound of [range.from, range.to]) {
    // A bound that is not inside a range of the source adds no boundary.
    if (bound === null || (rangeAt(keys, bound)?.from ?? bound) === bound) continue;
    holds(mayCut(policy, bound), `an automatic move in ${titleOf(policy)} would cut keys that stay together`);
  }
  holds(
    source === policy.emptying ||
      allWithin(keys, range).every((part) => !overlapsAny(policy.pinned ?? [], part)),
    `an automatic move in ${titleOf(policy)} would take keys from the shard that an operator has chosen`,
  );
}

function commonPolicy(document: ClusterDocument, source: GroupId, target: GroupId): RegionPolicy {
  const policy = policyOf(document, source);
  holds(
    policy !== undefined && policy === policyOf(document, target),
    "an automatic move would alter the policy of keys or logs",
  );
  return policy!;
}

function regionsOf({ nodes }: ClusterDocument, ids: readonly NodeId[]): string[] {
  return ids.flatMap((id) => nodes.find((node) => node.id === id)?.region ?? []);
}
