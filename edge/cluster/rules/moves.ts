/** The rules for moving keys and logs. Their refusals name groups and no tenant's keys, since `place` reports them too. */
import type { GroupId } from "../../../core/ids.ts";
import { overlapsAny } from "../../../core/key_ranges.ts";
import type { ErrorKind } from "../../../core/reason_kinds.ts";
import { groupName } from "../../../core/topology.ts";
import { etcdKeys } from "../../../services/machines/kv/etcd_layout.ts";
import { keysCommand, rangeText } from "../changes/keys.ts";
import { isSourceOf, sourcesLeft } from "../changes/move_jobs.ts";
import {
  type ClusterDocument,
  type KeyMove,
  type LogMove,
  type MoveJob,
  movesOf,
} from "../document/document.ts";
import { isGlobal, policyOf, titleOf } from "../document/policy.ts";
import { contains, overlap } from "../document/ranges.ts";
import { quote, refuse } from "../document/refusals.ts";
import { uncheckedAmong, uncheckedGroups } from "../document/unchecked.ts";
import { type Facts, postpone } from "./rule.ts";

/** Another group would serve what has yet to be restored as absent. */
export function checkClosedSource(before: ClusterDocument, after: ClusterDocument, facts: Facts): void {
  const sources = [...sourcesOf(before, after, facts), ...removed(before, after)];
  refuseClosed(before, sources, { kind: "closed-source" });
}

/** The data would be closed there too, and the restore would bring back its deleted keys. */
export function checkClosedTarget(before: ClusterDocument, after: ClusterDocument): void {
  refuseClosed(before, targetsOf(before, after), { kind: "closed-target" });
}

/** The data would have to move again, or the removal would silently end. */
export function checkLeavingTarget(before: ClusterDocument, after: ClusterDocument): void {
  for (const target of targetsOf(before, after)) {
    const policy = policyOf(after, target);
    const about = { kind: "leaving-target", subject: groupName(after, target) } as const;
    if (policy?.successor !== undefined) {
      refuse(
        `group ${quote(about.subject)} is being removed with ${titleOf(policy)}`,
        isGlobal(policy) ? "global ls" : "regions ls",
        about,
      );
    }
    if (policy?.emptying !== target) continue;
    refuse(
      `shard ${quote(about.subject)} is being emptied, so choose another of region ${quote(policy.name)}`,
      "regions ls",
      { ...about, facts: { shard: about.subject } },
    );
  }
}

/** Keys that are in several groups already may move, so that they can be joined. */
export function checkEtcdKeys(before: ClusterDocument, after: ClusterDocument, { usesEtcd }: Facts): void {
  const [owner, ...others] = before.groups.filter(({ keys }) => overlapsAny(keys, etcdKeys));
  if (!usesEtcd || owner === undefined || others.length > 0) return;
  const split = [...newMoves(before, after), ...newJobs(before, after)].find((move) =>
    owner.id === (move.source ?? owner.id) && overlap(move, etcdKeys) && !contains(move, etcdKeys)
  );
  if (split === undefined) return;
  refuse(
    `${rangeText(etcdKeys)} must stay in one group, because listen.etcd serves them`,
    keysCommand("move", groupName(after, split.target), etcdKeys),
    { kind: "etcd-keys" },
  );
}

/** See unchecked.ts. Any group may hold the only copy, so none is removed either. */
export function checkUncheckedLoss(before: ClusterDocument, after: ClusterDocument, facts: Facts): void {
  const [first] = uncheckedGroups(before);
  if (first === undefined) return;
  const ends = [...sourcesOf(before, after, facts), ...targetsOf(before, after)];
  const group = removed(before, after).length > 0
    ? first
    : ends.length > 0
    ? uncheckedAmong(before, ends)
    : undefined;
  if (group === undefined) return;
  postpone({
    kind: "unchecked-loss",
    subject: group.name,
    text: `group ${
      quote(group.name)
    } has lost history, and until a check has passed, this could destroy the only copy of some data`,
    next: "carillon recover --repair",
  });
}

function refuseClosed(
  { groups }: ClusterDocument,
  ids: readonly GroupId[],
  about: { readonly kind: ErrorKind },
): void {
  const subject = groups.find(({ id, restoring }) => restoring !== undefined && ids.includes(id))?.name;
  if (subject === undefined) return;
  refuse(`group ${quote(subject)} is closed for a restore, so restore or open it first`, "doctor", {
    ...about,
    subject,
  });
}

/** The groups from which the change takes keys or logs, now or when its job gets to them. */
function sourcesOf(before: ClusterDocument, after: ClusterDocument, { logHomes }: Facts): readonly GroupId[] {
  return [
    ...[...newMoves(before, after), ...newBatches(before, after)].map(({ source }) => source),
    ...newJobs(before, after).flatMap((job) =>
      job.source ??
        [...sourcesLeft(after, job).map(({ id }) => id), ...logHomes.filter(isSourceOf(after, job))]
    ),
  ];
}

function targetsOf(before: ClusterDocument, after: ClusterDocument): readonly GroupId[] {
  return [...newMoves(before, after), ...newJobs(before, after), ...newBatches(before, after)].map((
    { target },
  ) => target);
}

/** The groups whose removal the change begins. */
function removed(before: ClusterDocument, after: ClusterDocument): readonly GroupId[] {
  return after.groups.filter(({ closed }) => closed !== undefined).map(({ id }) => id)
    .filter((id) => before.groups.some((group) => group.id === id && group.closed === undefined));
}

export function newMoves({ moves = 0 }: ClusterDocument, after: ClusterDocument): readonly KeyMove[] {
  return movesOf(after).filter(({ number }) => number > moves);
}

export function newJobs(
  { moveJobsStarted = 0 }: ClusterDocument,
  { moveJobs = [] }: ClusterDocument,
): readonly MoveJob[] {
  return moveJobs.filter(({ id }) => id > moveJobsStarted);
}

export function newBatches(
  { logBatches = 0 }: ClusterDocument,
  { logMoves = [] }: ClusterDocument,
): readonly LogMove[] {
  return logMoves.filter(({ number }) => number > logBatches);
}
