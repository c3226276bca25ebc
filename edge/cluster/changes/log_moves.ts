/**
 * Changes that move logs between groups. A move takes its logs in batches. Each batch has its own number and passes
 * through the stages of a key move.
 */
import type { GroupId } from "../../../core/ids.ts";
import { groupName, type GroupSpec } from "../../../core/topology.ts";
import { type LogSelection, selectionsOverlap } from "../../../services/log/selection.ts";
import type { Change } from "../document/change.ts";
import {
  type ClusterDocument,
  isActive,
  type KeyMove,
  type LogMove,
  movesOf,
  rivalsAmong,
} from "../document/document.ts";
import { prefixRange } from "../document/prefixes.ts";
import { overlap } from "../document/ranges.ts";
import { groupNamed, quote, quoted, refuse } from "../document/refusals.ts";

export const logMovesMax = 256;

/** No log begins with any other prefix. */
export function isLogPrefix(prefix: string): boolean {
  return /^[\w./-]{0,128}$/.test(prefix);
}

/** Starts a move from each source, which is a group that has some of the logs. */
export function startLogMoves(
  selection: LogSelection,
  sources: readonly GroupId[],
  targetName: string,
  withKeys = false,
  job?: number,
): Change {
  return (document) => {
    const target = groupNamed(document, targetName);
    const others = document.groups.filter(({ id }) => sources.includes(id) && id !== target.id);
    const origin = { ...withKeys && { withKeys }, ...job !== undefined && { job } };
    return others.reduce((next, source) => started(next, selection, source, target, origin), document);
  };
}

export function canMoveLogs(document: ClusterDocument, source: GroupId, target: GroupId): boolean {
  return document.groups.some(({ id, restoring }) => id === source && restoring === undefined) &&
    !isSpanned(document, source) && !isSpanned(document, target);
}

/** Whether other moves have to end before these logs, which are in `homes`, can move to the target and stay there. */
export function logsMustWait(
  { logMoves = [] }: ClusterDocument,
  selection: LogSelection,
  homes: readonly GroupId[],
  target: GroupId,
  lost: readonly GroupId[] = [],
): boolean {
  const sources = homes.filter((home) => home !== target);
  return sources.length > 0 &&
      rivalsAmong(logMoves, [...sources, target], lost) + sources.length > logMovesMax ||
    logMoves.some((move) =>
      (continues(move) || isActive(move)) && homes.some((home) => competes(move, selection, home, target))
    );
}

/** Two such moves could pass logs back and forth for ever. */
function competes(move: LogMove, selection: LogSelection, source: GroupId, target: GroupId): boolean {
  return (move.source === source || move.source === target || move.target === source) &&
    move.target !== target && selectionsOverlap(move.selection, selection);
}

function started(
  document: ClusterDocument,
  selection: LogSelection,
  source: GroupSpec,
  target: GroupSpec,
  origin: Pick<LogMove, "withKeys" | "job">,
): ClusterDocument {
  if (document.order.merge !== "ts") {
    refuse(
      'logs can move only with cluster.merge = "ts", whose positions keep increasing across groups',
      "log ls",
    );
  }
  if (target.spans.length > 0) refuse(`group ${target.name} spans others, and cannot have logs`, "groups ls");
  const spanned = [source, target].find(({ id }) => isSpanned(document, id));
  if (spanned !== undefined) {
    const text = `another group spans group ${spanned.name}, so logs cannot move from or to it`;
    refuse(text, "groups ls", { kind: "spanned-group", subject: spanned.name });
  }
  const { logMoves = [], logBatches = 0 } = document;
  for (const move of logMoves.filter(continues)) {
    if (move.source === source.id && move.target === target.id) {
      if (JSON.stringify(move.selection) === JSON.stringify(selection)) return document;
    }
    if (competes(move, selection, source.id, target.id)) {
      const other = groupName(document, move.target);
      refuse(
        `${logsText(move.selection)} are still moving to group ${other}`,
        cancelCommand(other, move.selection),
        { kind: "move-in-progress", facts: { logsTo: other } },
      );
    }
  }
  const number = logBatches + 1;
  const move: LogMove = {
    id: number,
    number,
    selection,
    source: source.id,
    target: target.id,
    stage: "copying",
    ...origin,
  };
  return { ...document, logBatches: number, logMoves: [...logMoves, move] };
}

/** Cancels the moves to this group that overlap the selection. `sourceName`: only those from that group. */
export function cancelLogMoves(selection: LogSelection, targetName: string, sourceName?: string): Change {
  return (document) => {
    const target = groupNamed(document, targetName).id;
    const source = sourceName === undefined ? undefined : groupNamed(document, sourceName).id;
    return cancelled(
      document,
      (move) =>
        move.target === target && move.source === (source ?? move.source) &&
        selectionsOverlap(move.selection, selection),
    );
  };
}

/** A batch that has finished copying completes, because its target may have accepted writes. No other follows it. */
export function cancelled(document: ClusterDocument, isMeant: (move: LogMove) => boolean): ClusterDocument {
  return (document.logMoves ?? []).filter((move) => continues(move) && isMeant(move)).reduce(
    (next, move) =>
      replaced(next, move, { ...move, isLast: true, ...move.stage === "copying" && { stage: "cancelled" } }),
    document,
  );
}

/** Advances the batch if it is still in the preceding stage. */
export function advanceBatch({ number }: LogMove, stage: "committed" | "moved" | "reclaimed"): Change {
  return (document) => {
    const move = batchIn(document, number);
    if (stage === "moved") {
      return move?.stage === "committed" && !move.isOver
        ? replaced(document, move, { ...move, isOver: true })
        : document;
    }
    const before = stage === "committed" ? "copying" : "cancelled";
    return move?.stage === before ? replaced(document, move, { ...move, stage }) : document;
  };
}

/** Ends a batch that is still as the driver saw it. `hasMore`: the source has more of the logs. */
export function endBatch(seen: LogMove, hasMore: boolean): Change {
  return (document) => {
    const move = batchIn(document, seen.number);
    if (move === undefined || move.stage !== seen.stage || move.isOver !== seen.isOver) return document;
    if (!hasMore || !continues(move)) return replaced(document, move, null);
    const { isOver: _, ...rest } = move;
    const number = document.logBatches! + 1;
    return { ...replaced(document, move, { ...rest, number, stage: "copying" }), logBatches: number };
  };
}

export function batchIn({ logMoves }: ClusterDocument, number: number): LogMove | undefined {
  return logMoves?.find((move) => move.number === number);
}

/** Whether the move has not begun, because it follows keys that are still moving. */
export function waitsForKeys(document: ClusterDocument, move: LogMove): boolean {
  if (move.stage !== "copying" || move.isOver) return false;
  return movesOf(document).some((keys) => isActive(keys) && follows(move, keys)) ||
    (document.moveJobs ?? []).some(({ id, next }) => id === move.job && next !== undefined);
}

export function follows({ withKeys, selection, target, job }: LogMove, keys: KeyMove): boolean {
  if (job !== undefined) return job === keys.job;
  return withKeys === true && "prefix" in selection && target === keys.target &&
    overlap(keys, prefixRange(selection.prefix));
}

/** Whether the move has not been cancelled. */
function continues({ isLast }: LogMove): boolean {
  return isLast === undefined;
}

function isSpanned({ groups }: ClusterDocument, id: GroupId): boolean {
  return groups.some(({ spans }) => spans.includes(id));
}

function replaced(document: ClusterDocument, move: LogMove, by: LogMove | null): ClusterDocument {
  return {
    ...document,
    logMoves: document.logMoves!.flatMap((one) => one.number === move.number ? by ?? [] : one),
  };
}

/** Describes the logs as the plural subject of a sentence. */
export function logsText(selection: LogSelection): string {
  if ("name" in selection) return `the records of log ${quote(selection.name)}`;
  return selection.prefix === "" ? "all logs" : `the logs with prefix ${quote(selection.prefix)}`;
}

/** Returns the command line, without the leading `carillon`. */
export function cancelCommand(group: string, selection: LogSelection): string {
  if ("name" in selection) {
    return `log cancel ${group} ${selection.name.startsWith("-") ? "-- " : ""}${selection.name}`;
  }
  return `log cancel ${group}${selection.prefix === "" ? "" : ` --prefix=${quoted(selection.prefix)}`}`;
}
