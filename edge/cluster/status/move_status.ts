/** Describes key and log moves for operators. */
import type { GroupId } from "../../../core/ids.ts";
import type { PendingReason, Reason } from "../../../core/reasons.ts";
import { groupName, type GroupSpec, type KeyRange } from "../../../core/topology.ts";
import { lostIn, type NodeView } from "../../../core/view.ts";
import { leavesRegion } from "../../../services/erasure/residency.ts";
import type { LogSelection } from "../../../services/log/selection.ts";
import type { ClusterConfig, LogMoveStatus, MoveJobStatus, MoveStatus } from "../document/config_view.ts";
import {
  blockersOf,
  type ClusterDocument,
  isActive,
  type MoveProgress,
  movesOf,
} from "../document/document.ts";
import { keysCommand, rangeText } from "../changes/keys.ts";
import { cancelCommand, logsText, waitsForKeys } from "../changes/log_moves.ts";
import { sourcesLeft } from "../changes/move_jobs.ts";
import { overlap } from "../document/ranges.ts";
import { uncheckedAmong } from "../document/unchecked.ts";
import { awaitsRecovery } from "../recovery/abandon.ts";
import { groupsAtSurvivors } from "../recovery/recovery.ts";
import type { UnmetReason } from "../document/unmet.ts";
import { isPendingKind, pendingChanges, withOutlook } from "./pending.ts";

/** More cleanups than this share one sentence. */
const cleanupsNamedMax = 3;

/** Up to this many moves, a configuration is plain data. */
const eagerMovesMax = 64;

type Pending = Pick<ClusterConfig, "pending" | "pendingReasons">;
type Moves = Pick<ClusterConfig, "moves" | "logMoves" | "moveJobs">;
type Moving = Moves & Pending;

/** `pending` is the part of the unmet goals that are committed changes. */
export function pendingLists(goals: readonly Reason[]): Pending {
  const pendingReasons = goals.filter(({ kind }) => isPendingKind(kind)).map((
    { kind, subject, text, next },
  ) => (
    { kind, ...subject !== undefined && { subject }, text, ...next !== undefined && { next } }
  ));
  return { pending: pendingReasons.map(({ text }) => text), pendingReasons };
}

/** The committed changes that are not complete, and what blocks them. */
export function changeGoals(document: ClusterDocument, view: NodeView, moves: Moves): UnmetReason[] {
  return [
    ...[...pendingChanges(document, view), ...moveReasons(moves)].map(withOutlook),
    ...blockedMoves(moves),
    ...heldByRecovery(document, view),
  ];
}

export function movesIn(document: ClusterDocument, view: NodeView): Moves {
  return {
    moves: moveStatuses(document, view),
    logMoves: logMoveStatuses(document, view),
    ...(document.moveJobs?.length ?? 0) > 0 && { moveJobs: jobStatuses(document, lostIn(view)) },
  };
}

/**
 * Adds the moves, and what is pending. Many are described only when they are read: a restore starts hundreds at a
 * time, and asks for responses without them.
 */
export function withMoves(
  config: Omit<ClusterConfig, "moves" | keyof Pending>,
  document: ClusterDocument,
  view: NodeView,
): ClusterConfig {
  let known: Moving | undefined;
  const hasJobs = (document.moveJobs?.length ?? 0) > 0;
  const describe = (): Moving => {
    const moves = movesIn(document, view);
    return { ...moves, ...pendingLists(changeGoals(document, view, moves)) };
  };
  const result = { ...config };
  if (movesOf(document).length <= eagerMovesMax) return { ...result, ...describe() };
  for (
    const name of [
      "moves",
      "logMoves",
      ...hasJobs ? ["moveJobs"] as const : [],
      "pending",
      "pendingReasons",
    ] as const
  ) {
    Object.defineProperty(result, name, { enumerable: true, get: () => (known ??= describe())[name] });
  }
  return result as ClusterConfig;
}

export function moveStatuses(document: ClusterDocument, view: NodeView): MoveStatus[] {
  const [lost, forced] = [lostIn(view), groupsAtSurvivors(document, view)];
  return movesOf(document).map((move) => {
    const { number, from, to } = move;
    const cancel = move.stage === "copying"
      ? keysCommand("cancel", groupName(document, move.target), move)
      : null;
    const endsHistory = isActive(move) && leavesRegion(document, move.source, move.target);
    const status = statusOf(document, lost, forced, move, rangeText(move), cancel);
    return { number, from, to, ...status, ...endsHistory && { endsHistory } };
  });
}

export function jobStatuses(document: ClusterDocument, lost: readonly GroupId[] = []): MoveJobStatus[] {
  const active = Map.groupBy(movesOf(document).filter(isActive), ({ job }) => job);
  // A job whose own moves are being cleaned up does not wait for others.
  const working = new Set(movesOf(document).map(({ job }) => job));
  return (document.moveJobs ?? []).map((job) => {
    const { id, from, to, next, started, logs } = job;
    const moving = active.get(id) ?? [];
    const target = groupName(document, job.target);
    const source = job.source === undefined ? undefined : groupName(document, job.source);
    const left = sourcesLeft(document, job).map((group) => group.id);
    const hasMore = left.length > 0 || moving.length === 0;
    // Other moves may have split or merged its ranges since it began.
    const ranges = next === undefined ? started : Math.max(job.ranges, started + (hasMore ? 1 : 0));
    const moved = started - moving.length;
    const endsHistory = [
      ...moving.map((move) => move.source),
      ...left,
    ]
      .some((group) => leavesRegion(document, group, job.target));
    const keys = `${rangeText(job)}${source === undefined ? "" : ` in group ${source}`}`;
    const down = [...left, job.target].find((group) => lost.includes(group));
    const awaited = down !== undefined
      ? `a quorum of group ${groupName(document, down)}`
      : uncheckedAmong(document, [...left, job.target]) === undefined
      ? "other moves"
      : "a check after the recovery (carillon recover --repair)";
    const description = moved === ranges
      ? `${logsText({ prefix: logs ?? from })} are following their keys to group ${target}`
      : `${keys} ${
        working.has(id) ? "are moving" : `wait for ${awaited}, and will then move`
      } to group ${target}: ` +
        `${moved} of ${ranges} ${ranges === 1 ? "range has" : "ranges have"} moved`;
    return {
      number: id,
      from,
      to,
      ...source !== undefined && { source },
      target,
      ranges,
      moved,
      ...endsHistory && { endsHistory },
      description,
    };
  });
}

/** The sentences of the moves and jobs that are worth waiting for. A job of several ranges speaks for its moves. */
export function pendingMoves(moves: Moves): string[] {
  return moveReasons(moves).map(({ text }) => text);
}

function moveReasons({ moves = [], logMoves = [], moveJobs = [] }: Moves): PendingReason[] {
  const busy = new Set(
    [...moves, ...logMoves].filter(({ state }) => state === "moving").map(({ job }) => job),
  );
  const moving = new Set(moves.filter(({ state }) => state === "moving").map(({ job }) => job));
  const jobs = moveJobs.filter(({ number, ranges, moved }) =>
    moved === ranges ? !busy.has(number) : ranges > 1 || !moving.has(number)
  );
  const large = new Set<number | undefined>(
    jobs.filter(({ ranges }) => ranges > 1).map(({ number }) => number),
  );
  const others = moves.filter(({ job, blockedBy }) => !large.has(job) || blockedBy.length > 0);
  const pending = others.filter(isPending);
  const cleanups = pending.filter(({ state }) => state === "moved").length;
  const named = cleanups > cleanupsNamedMax
    ? [
      ...pending.filter(({ state }) => state !== "moved"),
      { description: `${cleanups} ranges have moved; the old copies are being deleted` },
    ]
    : pending;
  return Object.entries({ jobs, keys: named, logs: logMoves.filter(isPending) }).flatMap(([type, all]) =>
    all.map((move) => ({
      kind: "move" as const,
      ..."target" in move && { subject: move.target, key: `${type} ${move.number}` },
      text: move.description,
    }))
  );
}

/** The moves and cleanups that wait for a group without a quorum. */
export function blockedMoves({ moves = [], logMoves = [] }: Moves): UnmetReason[] {
  return [...moves, ...logMoves].filter(({ blockedBy }) => blockedBy.length > 0).map((move) => {
    const { number, state, target, blockedBy, cancellable } = move;
    const [what, cancel] = "from" in move
      ? [rangeText(move), keysCommand("cancel", target, move)]
      : [logsText(selectionOf(move)), cancelCommand(target, selectionOf(move))];
    return {
      kind: "move-blocked",
      subject: blockedBy[0]!,
      key: `${number} ${what}`,
      text: `${state === "moving" ? "" : "the cleanup after "}the move of ${what} to group ${target} ` +
        `waits for group ${blockedBy.join(" and ")}, which has no quorum`,
      outlook: `it continues when the acceptors return${cancellable ? ", unless you cancel it" : ""}`,
      needsOperator: true,
      ...cancellable && { next: `carillon ${cancel}` },
    };
  });
}

function selectionOf({ name, prefix = "" }: LogMoveStatus): LogSelection {
  return name === undefined ? { prefix } : { name };
}

function heldByRecovery(document: ClusterDocument, view: NodeView): UnmetReason[] {
  const forced = groupsAtSurvivors(document, view);
  const isUnfinished = [...movesOf(document), ...document.logMoves ?? []].some((move) =>
    awaitsRecovery(move, forced)
  );
  const isUnchecked = document.moveJobs?.some((job) =>
    job.next !== undefined &&
    uncheckedAmong(document, [...sourcesLeft(document, job).map(({ id }) => id), job.target]) !== undefined
  );
  return !isUnfinished && !isUnchecked ? [] : [{
    kind: "move-blocked",
    text: "moves wait for a recovery",
    outlook: `they continue when ${
      isUnfinished ? "it is finished or abandoned" : "the cluster has passed its check"
    }`,
    needsOperator: true,
    next: isUnfinished ? "carillon recover" : "carillon recover --repair",
  }];
}

export function logMoveStatuses(document: ClusterDocument, view: NodeView): LogMoveStatus[] {
  const [lost, forced] = [lostIn(view), groupsAtSurvivors(document, view)];
  return (document.logMoves ?? []).map((move) => {
    const { id, selection, isLast, isOver, ...rest } = move;
    const cancel = isLast ? null : cancelCommand(groupName(document, move.target), selection);
    const subject = `${logsText(selection)}${
      "prefix" in selection ? ` in group ${groupName(document, move.source)}` : ""
    }`;
    // More batches may follow one that has moved.
    const status = statusOf(
      document,
      lost,
      forced,
      { ...rest, ...isLast && isOver && { isOver } },
      subject,
      cancel,
    );
    const description = waitsForKeys(document, move)
      ? `${subject} will follow their keys`
      : status.description;
    return { number: id, ...selection, ...status, description };
  });
}

/** `cancel`: the command that cancels the move; null if none does. */
function statusOf(
  document: ClusterDocument,
  lost: readonly GroupId[],
  forced: readonly GroupSpec[],
  move: MoveProgress,
  subject: string,
  cancel: string | null,
): Omit<MoveStatus, "number" | "from" | "to"> {
  const nameOf = (id: GroupId): string => groupName(document, id);
  const { stage, isOver } = move;
  const [source, target] = [nameOf(move.source), nameOf(move.target)];
  const state = isOver ? "moved" : stage === "cancelled" || stage === "reclaimed" ? "cancelled" : "moving";
  const blockedBy = blockersOf(move, lost).map(nameOf);
  const description = [
    `${subject} ${progressOf(move, source, target)}`,
    ...blockedBy.map((name) => `group ${name} has no quorum`),
    ...awaitsRecovery(move, forced) ? ["that waits until the recovery is finished or abandoned"] : [],
    ...blockedBy.length > 0 && cancel !== null ? [`to cancel: carillon ${cancel}`] : [],
  ].join("; ");
  const job = move.job !== undefined && { job: move.job };
  return { source, target, state, cancellable: cancel !== null, ...job, blockedBy, description };
}

/** A cleanup that is blocked by a group without a quorum is not worth waiting for. */
export function isPending({ state, blockedBy }: Pick<MoveStatus, "state" | "blockedBy">): boolean {
  return state === "moving" || blockedBy.length === 0;
}

function progressOf({ isOver, stage }: MoveProgress, source: string, target: string): string {
  if (isOver) return "have moved; the old copies are being deleted";
  if (stage === "cancelled") return `stay in group ${source}, which is reclaiming them`;
  if (stage === "reclaimed") {
    return `stay in group ${source}; their copies in group ${target} are being deleted`;
  }
  return `are moving to group ${target}`;
}

export function endsHistory({ moves = [], moveJobs = [] }: ClusterConfig, range: KeyRange): boolean {
  return [...moves, ...moveJobs].some((move) => move.endsHistory && overlap(move, range));
}
