/**
 * A job moves any number of key ranges to one group, and then their logs. It starts a few ordinary moves at a time, in the
 * changes that end earlier ones, so it has no state outside the configuration (docs/design/placement.md#move-jobs).
 */
import type { GroupId } from "../../../core/ids.ts";
import { overlapsAny } from "../../../core/key_ranges.ts";
import { mark } from "../../../core/mark.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { groupName, type GroupSpec, type KeyRange } from "../../../core/topology.ts";
import type { Change } from "../document/change.ts";
import {
  type ClusterDocument,
  isActive,
  type MoveJob,
  type MoveProgress,
  movesOf,
  rivalsAmong,
} from "../document/document.ts";
import {
  checkMovable,
  groupsLeft,
  keysCommand,
  openMovesMax,
  rangeText,
  refuseMoving,
  withNewMove,
} from "./keys.ts";
import { cancelled, canMoveLogs, isLogPrefix, logsMustWait, logsText, startLogMoves } from "./log_moves.ts";
import { contains, countWithin, firstWithin, isBefore, overlap } from "../document/ranges.ts";
import { refuse } from "../document/refusals.ts";
import { isGlobal, policyOf, shardsOf } from "../document/policy.ts";
import { uncheckedAmong } from "../document/unchecked.ts";

/** Includes those that are being cleaned up. */
export const movesPerJob = 16;
export const moveJobsMax = 1_024;
/** The jobs that may wait for the same keys. The holder of one prefix must not fill the whole queue that way. */
export const queuedMax = 8;

export interface MoveRequest extends KeyRange, Pick<MoveJob, "source" | "keepsGlobal" | "keepsShards"> {
  /** A group, or its region. */
  readonly target: string;
  /** The logs that follow the keys, and the groups that have some of them now. */
  readonly logs?: { readonly prefix: string; readonly homes: readonly GroupId[] } | undefined;
}

/** Refuses keys that are moving to another group. */
export type StartMoves = (request: MoveRequest) => Change;

export const startJob: StartMoves = (request) => (document) => {
  const wanted = jobOf(document, request);
  const isHome = isHomeOf(document, wanted);
  const move = movesOf(document).find((one) =>
    isActive(one) && !isHome(one.target) && overlap(one, wanted) &&
    [one.source, one.target].includes(wanted.source ?? one.source)
  );
  if (move !== undefined) refuseMoving(document, move);
  const rival = document.moveJobs?.find((one) => !isHome(one.target) && hasYetToStart(document, one, wanted));
  if (rival !== undefined) {
    const group = groupName(document, rival.target);
    // The request may have a wider range, and cancelling that would end other jobs too.
    refuse(`some of these keys are still moving to group ${group}`, keysCommand("cancel", group, rival), {
      kind: "move-in-progress",
      facts: { keysTo: group },
    });
  }
  const next = withJob(document, wanted, request);
  const { logs, source, target } = request;
  if (next === document || logs === undefined || !isLogPrefix(logs.prefix)) return next;
  // That job would wait for this one's log moves, which wait for this one's keys.
  const blocker = document.moveJobs?.find((one) => one.logs !== undefined && waitsFor(wanted, one));
  if (blocker !== undefined) {
    refuse(
      `${logsText({ prefix: blocker.logs! })} are still moving to group ${
        groupName(document, blocker.target)
      }; retry when that move is complete`,
      "keys ls",
      { kind: "move-in-progress", facts: { logsTo: groupName(document, blocker.target) } },
    );
  }
  // Known logs are announced immediately, so that a move that cannot take them is refused.
  const homes = source === undefined ? logs.homes.filter(isSourceOf(next, wanted)) : [source];
  return startLogMoves({ prefix: logs.prefix }, homes, target, true, wanted.id)(next);
};

/** Like `startJob`, but the job waits until earlier moves of its keys are complete. */
export function queueJob(request: MoveRequest): Change {
  return (document) => withJob(document, jobOf(document, request), request);
}

/** The job that does what `request` asks for, unless a later one will undo it. */
export function jobFor(document: ClusterDocument, request: MoveRequest): MoveJob | undefined {
  const target = checkMovable(document, request, request.target).id;
  const job = document.moveJobs?.findLast((one) =>
    one.target === target ? one.from === request.from && one.to === request.to : precedes(one, request)
  );
  const isSame = job?.target === target && job.source === request.source &&
    job.keepsGlobal === request.keepsGlobal && job.keepsShards === request.keepsShards &&
    job.logs === logsOf(request);
  return isSame ? job : undefined;
}

/**
 * Starts the moves that can start, and ends the jobs that are complete or cancelled. Part of every change. `lost`: the
 * groups without a quorum.
 */
export function advanceJobs(document: ClusterDocument, lost: readonly GroupId[] = []): ClusterDocument {
  const { moveJobs = [], groups } = document;
  if (moveJobs.length === 0) return document;
  const progress = progressOfJobs(document);
  const ids = new Set(groups.map(({ id }) => id));
  const hasRoom = roomDespite(lost);
  let next = document;
  const left: MoveJob[] = [];
  for (let job of moveJobs) {
    const { open, isCancelled, hasLostLogs, isBusy } = progress.get(job.id) ?? idle;
    if (isCancelled || !ids.has(job.target) || job.source !== undefined && !ids.has(job.source)) {
      MARK: mark?.("job: cancelled", true, job.target);
      next = cancelled(next, (logs) => logs.job === job.id);
      continue;
    }
    if (hasLostLogs && job.logs !== undefined) job = without(job, "logs");
    const { started } = job;
    if (job.next !== undefined && hasRoom(next, job, open)) {
      [next, job] = advanced(next, job, left, open, hasRoom);
    }
    MARK: mark?.("job: starts further moves", started > 0 && job.started > started, job.target);
    if (job.next !== undefined || job.logs !== undefined || isBusy || job.started > started) left.push(job);
  }
  const isSame = left.length === moveJobs.length && left.every((job, index) => job === moveJobs[index]);
  return isSame ? next : { ...next, moveJobs: left };
}

/** The jobs whose keys have moved, and which have to look for logs that are still elsewhere. */
export function jobsAtLogs(document: ClusterDocument): readonly MoveJob[] {
  const progress = progressOfJobs(document);
  return (document.moveJobs ?? []).filter(({ id, next }) => next === undefined && !progress.get(id)?.isBusy)
    .filter(({ logs }) => logs !== undefined);
}

/** Moves the job's logs, or ends it if none is left. `homes`: the groups that had some after its keys had moved. */
export function settleLogs(
  { id }: MoveJob,
  homes: readonly GroupId[],
  lost: readonly GroupId[] = [],
): Change {
  return (document) => {
    const job = jobsAtLogs(document).find((one) => one.id === id);
    if (job === undefined) return document;
    const selection = { prefix: job.logs! };
    const sources = homes.filter(isSourceOf(document, job)).filter((home) =>
      canMoveLogs(document, home, job.target)
    );
    if (logsMustWait(document, selection, homes, job.target, lost)) return document;
    if (sources.length === 0) {
      return { ...document, moveJobs: document.moveJobs!.filter((one) => one !== job) };
    }
    MARK: mark?.("job: has found logs", true, job.target);
    return startLogMoves(selection, sources, groupName(document, job.target), true, id)(document);
  };
}

/** The groups that have keys or logs for this request to move. */
export function sourcesOf(document: ClusterDocument, request: MoveRequest): readonly GroupSpec[] {
  const isSource = isSourceOf(document, {
    ...request,
    target: checkMovable(document, request, request.target).id,
  });
  return document.groups.filter(({ id, keys }) =>
    isSource(id) && (overlapsAny(keys, request) || request.logs?.homes.includes(id))
  );
}

/** The groups that have keys which the job has yet to start moving. */
export function sourcesLeft(document: ClusterDocument, job: MoveJob): readonly GroupSpec[] {
  const { next: from, to } = job;
  const isSource = isSourceOf(document, job);
  if (from === undefined) return [];
  return document.groups.filter(({ id, keys }) => isSource(id) && overlapsAny(keys, { from, to }));
}

/** `subject`: the group that the jobs wait for. */
export function refuseJob(why: string, subject?: string): never {
  throw errorFrom("overloaded", {
    kind: "too-many-moves",
    subject,
    action: "start the move",
    text: `${why}, which is the limit`,
    remark: ". Nothing was changed; try again",
  }, { retryable: true, retryAfterMs: 1_000 });
}

/** Whether the job will move keys that `other` is about. */
function hasYetToStart(document: ClusterDocument, job: MoveJob, other: MoveJob): boolean {
  if (job.next === undefined || !overlap({ from: job.next, to: job.to }, other)) return false;
  return sourcesLeft(document, job).some(({ id, keys }) =>
    overlapsAny(keys, other) && [id, job.target].includes(other.source ?? id)
  );
}

/** Validates the request. The job is not in the document yet. */
function jobOf(document: ClusterDocument, request: MoveRequest): MoveJob {
  const { from, to, source, keepsGlobal, keepsShards } = request;
  const target = checkMovable(document, request, request.target).id;
  const sources = sourcesOf(document, request);
  if (source === undefined && document.groups.every(({ keys }) => !overlapsAny(keys, request))) {
    refuse(`no group owns ${rangeText(request)}`, "keys ls");
  }
  const logs = logsOf(request);
  return {
    id: (document.moveJobsStarted ?? 0) + 1,
    from,
    to,
    target,
    ...source !== undefined && { source },
    ...keepsGlobal && { keepsGlobal },
    ...keepsShards && { keepsShards },
    ...logs !== undefined && { logs },
    next: from,
    started: 0,
    ranges: sources.reduce((sum, { keys }) => sum + countWithin(keys, request), 0),
  };
}

/** The one log move of a job with a `source` lists that group's logs itself. */
function logsOf({ logs, source }: MoveRequest): string | undefined {
  return logs !== undefined && source === undefined && isLogPrefix(logs.prefix) ? logs.prefix : undefined;
}

function withJob(document: ClusterDocument, job: MoveJob, request: MoveRequest): ClusterDocument {
  if (jobFor(document, request) !== undefined) return document;
  const { moveJobs = [] } = document;
  const earlier = moveJobs.filter((one) => precedes(one, job));
  const isHome = isHomeOf(document, job);
  const isBetweenShards = ({ source, target }: MoveProgress): boolean => isHome(source) && isHome(target);
  const isDone = sourcesOf(document, request).length === 0 &&
    earlier.every((one) => isHome(one.target)) &&
    !movesOf(document).some((move) => isActive(move) && overlap(move, job) && !isBetweenShards(move)) &&
    (job.logs === undefined ||
      !logsMustWait(
        { ...document, logMoves: document.logMoves?.filter((move) => !isBetweenShards(move)) ?? [] },
        { prefix: job.logs },
        request.logs!.homes,
        job.target,
      ));
  if (isDone && (job.source === undefined || request.logs === undefined)) return document;
  if (earlier.filter((one) => contains(one, job)).length >= queuedMax) {
    refuseJob(`${queuedMax} earlier moves of these keys are in progress or waiting`);
  }
  const [next, begun] = advanced(document, job, moveJobs, 0, roomDespite([]));
  return { ...next, moveJobsStarted: job.id, moveJobs: [...moveJobs, begun] };
}

/** `earlier`: the jobs before this one. `open`: its moves that have steps left. */
function advanced(
  document: ClusterDocument,
  job: MoveJob,
  earlier: readonly MoveJob[],
  open: number,
  hasRoom: HasRoom,
): [ClusterDocument, MoveJob] {
  if (earlier.some((one) => waitsFor(job, one))) {
    MARK: mark?.("job: waits for an earlier one", true, job.target);
    return [document, job];
  }
  for (; job.next !== undefined && hasRoom(document, job, open); open++) {
    const rest = { from: job.next, to: job.to };
    const first = nextPart(document, job);
    // The keys before the next part belong to the target, and must not be on their way out.
    const passed = job.source === undefined ? { from: rest.from, to: first ? first.to : rest.to } : first;
    if (movesOf(document).some((move) => passed && isActive(move) && overlap(move, passed))) break;
    if (first === undefined) return [document, without(job, "next")];
    const { from, to, source } = first;
    // A group finishes all steps of one move before it starts another move of the same keys.
    const isCleaning = movesOf(document).some((move) =>
      overlap(move, first) && groupsLeft(move).some((id) => id === source.id || id === job.target)
    );
    MARK: mark?.("job: waits for a cleanup", isCleaning, job.target);
    if (isCleaning || source.restoring !== undefined) break;
    if (uncheckedAmong(document, [source.id, job.target]) !== undefined) break;
    document = withNewMove(document, { from, to, source: source.id, target: job.target, job: job.id });
    job = { ...job, started: job.started + 1, lastSource: source.id };
    job = to === job.to ? without(job, "next") : { ...job, next: to! };
  }
  return [document, job];
}

/** The first keys that the job has yet to start moving. */
function nextPart(document: ClusterDocument, job: MoveJob): KeyRange & { source: GroupSpec } | undefined {
  return sourcesLeft(document, job)
    .map((source) => ({ ...firstWithin(source.keys, { from: job.next!, to: job.to })!, source }))
    .sort((a, b) => isBefore(a.from, b.from) ? -1 : 1)[0];
}

/** Whether a job with this many open moves may start another. */
type HasRoom = (document: ClusterDocument, job: MoveJob, open: number) => boolean;

/** Hundreds of jobs may ask in each change, so the moves of a document are counted once. */
function roomDespite(lost: readonly GroupId[]): HasRoom {
  let counted: { readonly document: ClusterDocument; readonly running: number } | undefined;
  return (document, job, open) => {
    const moves = movesOf(document);
    if (open >= movesPerJob) return false;
    if (moves.length < openMovesMax) return true;
    if (counted?.document !== document) counted = { document, running: rivalsAmong(moves, [], lost) };
    return counted.running < openMovesMax && !lost.includes(job.target) &&
      !lost.includes(nextPart(document, job)?.source.id ?? job.target);
  };
}

/** A job that empties a group waits only for those that fill it. */
function waitsFor(job: MoveJob, earlier: MoveJob): boolean {
  return earlier.target !== job.target && earlier.target === (job.source ?? earlier.target) &&
    precedes(earlier, job);
}

/** Whether later jobs for these keys wait for this one. One that empties a group takes what is still there. */
function precedes(job: MoveJob, range: KeyRange): boolean {
  return job.source === undefined && overlap(job, range);
}

export function isSourceOf(
  document: ClusterDocument,
  job: Pick<MoveJob, "source" | "target" | "keepsGlobal" | "keepsShards">,
): (group: GroupId) => boolean {
  const kept = job.keepsGlobal && document.regions?.find(isGlobal)?.group;
  const isHome = isHomeOf(document, job);
  return (group) => !isHome(group) && group !== kept && group === (job.source ?? group);
}

/** Whether what a group has is where the job wants it. */
function isHomeOf(
  document: ClusterDocument,
  { target, keepsShards }: Pick<MoveJob, "target" | "keepsShards">,
): (group: GroupId) => boolean {
  const policy = keepsShards && policyOf(document, target);
  const homes = policy ? shardsOf(policy) : [target];
  return (group) => homes.includes(group);
}

interface Progress {
  /** Its key moves that have steps left. */
  open: number;
  /** Keys or logs are still moving. */
  isBusy: boolean;
  isCancelled: boolean;
  /** One of its log moves was cancelled. */
  hasLostLogs: boolean;
}

const idle: Readonly<Progress> = { open: 0, isBusy: false, isCancelled: false, hasLostLogs: false };

/** By job. Those without open moves are absent. */
function progressOfJobs(document: ClusterDocument): ReadonlyMap<number, Readonly<Progress>> {
  const all = new Map<number, Progress>();
  const of = (job: number): Progress => {
    let progress = all.get(job);
    if (progress === undefined) all.set(job, progress = { ...idle });
    return progress;
  };
  for (const move of movesOf(document)) {
    if (move.job === undefined) continue;
    const progress = of(move.job);
    progress.open++;
    if (isActive(move)) progress.isBusy = true;
    else if (!move.isOver) progress.isCancelled = true;
  }
  for (const move of document.logMoves ?? []) {
    if (move.job === undefined) continue;
    if (move.isLast) of(move.job).hasLostLogs = true;
    if (!move.isLast || isActive(move)) of(move.job).isBusy = true;
  }
  return all;
}

function without(job: MoveJob, field: "next" | "logs"): MoveJob {
  const { [field]: _, ...rest } = job;
  return rest;
}
