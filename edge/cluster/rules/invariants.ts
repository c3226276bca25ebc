/**
 * What every change of the cluster configuration must preserve. A request that would break one of these rules is refused
 * earlier, so a violation is a bug. It is caught before the document is written, since every node would adopt it.
 */
import { assert } from "../../../core/assert.ts";
import { compareKeys, differenceOf, indexFrom, overlapsAny } from "../../../core/key_ranges.ts";
import { allGroups, type GroupSpec, isNewGroup, nextGroupOf } from "../../../core/topology.ts";
import { type ClusterDocument, isActive, type MoveProgress, movesOf } from "../document/document.ts";
import { contains, isBefore, overlap } from "../document/ranges.ts";
import { isGlobal, type RegionPolicy, shardsOf, titleOf } from "../document/policy.ts";

/** Checks only what has changed, so that a flaw in a stored document does not prevent its repair. */
export function assertChange(before: ClusterDocument, after: ClusterDocument): void {
  assertAllButKeys(before, after);
  assertKeys(before, after);
}

/** This visits every range of the groups that have changed, so a batch of changes is checked as a whole. */
export function assertKeys(before: ClusterDocument, after: ClusterDocument): void {
  const groups = new Map(before.groups.map((group) => [group.id, group]));
  for (const group of after.groups) {
    const old = groups.get(group.id);
    if (group.keys !== old?.keys) assertRanges(after, old, group);
  }
}

export function assertAllButKeys(before: ClusterDocument, after: ClusterDocument): void {
  const nodes = new Set(before.nodes.map(({ id }) => id));
  holds(
    after.nextNode >= before.nextNode &&
      after.nodes.every(({ id }) => nodes.has(id) || id >= before.nextNode && id < after.nextNode),
    "a node id would be reused",
  );
  holds(nextGroupOf(after) >= nextGroupOf(before), "a group id could be reused");
  const groups = new Map(allGroups(before).map((group) => [group.id, group]));
  for (const group of allGroups(after)) {
    const old = groups.get(group.id);
    if (old === undefined) holds(group.id >= nextGroupOf(before), "a group id would be reused");
    if (group !== old) assertQuorums(old, group);
  }
  assertStages(movesOf(before), movesOf(after));
  assertStages(before.logMoves ?? [], after.logMoves ?? []);
  assertJobs(before, after);
  assertShards(before, after);
  const active = movesOf(after).filter(isActive);
  for (const move of active.filter(({ number }) => number > (before.moves ?? 0))) {
    holds(active.every((other) => other === move || !overlap(move, other)), "two moves would overlap");
  }
}

function assertQuorums(old: GroupSpec | undefined, { name, acceptors, q1, q2, epoch }: GroupSpec): void {
  const { length } = acceptors;
  holds(q1 + q2 > length && Math.max(q1, q2) <= length, `the quorums of group ${name} would not intersect`);
  if (old === undefined) return;
  const isSame = `${[q1, q2, acceptors]}` === `${[old.q1, old.q2, old.acceptors]}`;
  const epochs = (epoch?.number ?? 0) - (old.epoch?.number ?? 0);
  holds(epochs > 0 || epochs === 0 && isSame, `group ${name} would change its quorums without a newer epoch`);
}

function assertRanges({ groups }: ClusterDocument, old: GroupSpec | undefined, group: GroupSpec): void {
  const { name, keys } = group;
  for (const range of differenceOf(old?.keys ?? [], keys).added) {
    holds(
      groups.every((other) => other === group || !overlapsAny(other.keys, range)),
      `group ${name} would share keys with another`,
    );
    const at = indexFrom(keys, range.from);
    const [left, right] = [keys[at - 1], keys[at + 1]];
    const isApart = (left === undefined || left.to !== null && compareKeys(left.to, range.from) < 0) &&
      (right === undefined || range.to !== null && compareKeys(range.to, right.from) < 0);
    holds(keys[at] === range && isApart, `the key ranges of group ${name} would not be sorted and merged`);
  }
}

function assertShards(before: ClusterDocument, after: ClusterDocument): void {
  if (after.regions === before.regions && after.groups === before.groups) return;
  for (const policy of after.regions ?? []) {
    const flaw = flawOf(after, policy);
    if (flaw === null) continue;
    const old = before.regions?.find(({ name }) => name === policy.name);
    holds(old !== undefined && flawOf(before, old) === flaw, flaw);
  }
}

/** Each shard exists and has one policy. Only a further shard is ever emptied or removed. */
function flawOf({ regions = [], groups, order }: ClusterDocument, policy: RegionPolicy): string | null {
  const { shards, moreGroups = [], emptying, attempt } = policy;
  if (shards === undefined && moreGroups.length === 0 && emptying === undefined) return null;
  const what = titleOf(policy);
  if (shards === undefined || isGlobal(policy) || order.merge !== "ts") return `${what} cannot have shards`;
  const all = regions.flatMap(shardsOf);
  for (const id of shardsOf(policy)) {
    const group = groups.find((one) => one.id === id);
    if (group === undefined) return `a shard of ${what} would not exist`;
    if (all.indexOf(id) !== all.lastIndexOf(id)) return `a shard of ${what} would be listed twice`;
    if (group.closed !== undefined && (id === policy.group || id === emptying || group.keys.length > 0)) {
      return `a shard of ${what} would be removed while it is in use`;
    }
  }
  if (emptying === undefined ? attempt === undefined : moreGroups.includes(emptying)) return null;
  return `${what} would empty a group that is none of its further shards`;
}

/** A move's stages never go back. Only a lost group can get a committed move cancelled. */
function assertStages(before: readonly MoveProgress[], after: readonly MoveProgress[]): void {
  const stages = ["copying", "committed", "cancelled", "reclaimed"];
  if (before === after) return;
  // Most changes affect one of hundreds of moves.
  let [start, end] = [0, 0];
  const shortest = Math.min(before.length, after.length);
  while (start < shortest && before[start] === after[start]) start++;
  while (start + end < shortest && before[before.length - 1 - end] === after[after.length - 1 - end]) end++;
  const olds = new Map(before.slice(start, before.length - end).map((move) => [move.number, move]));
  for (
    const { number, stage = "committed", isOver, source, target } of after.slice(start, after.length - end)
  ) {
    holds(!isOver || stage === "committed", `move ${number} would be over without a commit`);
    const old = olds.get(number);
    if (old?.stage === undefined) continue;
    holds(
      stages.indexOf(stage) >= stages.indexOf(old.stage) && (isOver || !old.isOver),
      `move ${number} would return to an earlier stage`,
    );
    holds(
      old.stage !== "committed" || stage === "committed" || source !== old.source || target !== old.target,
      `move ${number} would be cancelled after its commit`,
    );
  }
}

/** A job's cursor only advances, so it ends. It moves only the keys that it was asked for. */
function assertJobs(before: ClusterDocument, after: ClusterDocument): void {
  const { moveJobs = [] } = after;
  if (moveJobs === before.moveJobs && after.moves === before.moves) return;
  const olds = before.moveJobs ?? [];
  let at = 0;
  for (const job of moveJobs) {
    const { id, next, target } = job;
    // Both lists are sorted by id.
    while (at < olds.length && olds[at]!.id < id) at++;
    const old = olds[at]?.id === id ? olds[at] : undefined;
    if (old === job) continue;
    holds(old !== undefined || id > (before.moveJobsStarted ?? 0), `job ${id} would begin again`);
    holds(
      old === undefined ||
        (old.target === target || isNewGroup(before, old.target)) &&
          (next === undefined || old.next !== undefined && isBefore(old.next, next, true)),
      `job ${id} would go back`,
    );
  }
  for (const move of movesOf(after).filter(({ number, job }) => job && number > (before.moves ?? 0))) {
    const job = moveJobs.find(({ id }) => id === move.job);
    holds(
      job?.target === move.target && contains(job, move) && move.source === (job.source ?? move.source),
      `job ${move.job} would start a move that it was not asked for`,
    );
  }
}

export function holds(condition: boolean, otherwise: string): void {
  assert(condition, `Cannot change the cluster: ${otherwise}; nothing was changed. Please report this bug`);
}
