/** Describes key and log moves for operators. */
import type { GroupId } from "../../core/ids.ts";
import { groupName } from "../../core/topology.ts";
import { everyGroup, type NodeView } from "../../core/view.ts";
import type { LogMoveStatus, MoveStatus } from "./config_view.ts";
import { type ClusterDocument, type MoveProgress, movesOf } from "./document.ts";
import { groupsNeeded, keysCommand, rangeText } from "./keys.ts";
import { cancelCommand, logsText, waitsForKeys } from "./log_moves.ts";

export function moveStatuses(document: ClusterDocument, view: NodeView): MoveStatus[] {
  return movesOf(document).map((move) => {
    const { number, from, to } = move;
    const cancel = move.stage === "copying"
      ? keysCommand("cancel", groupName(document, move.target), move)
      : null;
    return { number, from, to, ...statusOf(document, view, move, rangeText(move), cancel) };
  });
}

export function logMoveStatuses(document: ClusterDocument, view: NodeView): LogMoveStatus[] {
  return (document.logMoves ?? []).map((move) => {
    const { id, selection, isLast, isOver, ...rest } = move;
    const cancel = isLast ? null : cancelCommand(groupName(document, move.target), selection);
    const subject = `${logsText(selection)}${
      "prefix" in selection ? ` in group ${groupName(document, move.source)}` : ""
    }`;
    // More batches may follow one that has moved.
    const status = statusOf(document, view, { ...rest, ...isLast && isOver && { isOver } }, subject, cancel);
    const description = waitsForKeys(document, move)
      ? `${subject} will follow their keys`
      : status.description;
    return { number: id, ...selection, ...status, description };
  });
}

/** `cancel`: the command that cancels the move; null if none does. */
function statusOf(
  document: ClusterDocument,
  view: NodeView,
  move: MoveProgress,
  subject: string,
  cancel: string | null,
): Omit<MoveStatus, "number" | "from" | "to"> {
  const nameOf = (id: GroupId): string => groupName(document, id);
  const isLost = (id: GroupId): boolean =>
    everyGroup(view).some(({ group, missing }) => group === id && missing.length > 0);
  const { stage, isOver } = move;
  const [source, target] = [nameOf(move.source), nameOf(move.target)];
  const state = isOver ? "moved" : stage === "cancelled" || stage === "reclaimed" ? "cancelled" : "moving";
  const blockedBy = groupsNeeded(move).filter(isLost).map(nameOf);
  const description = [
    `${subject} ${progressOf(move, source, target)}`,
    ...blockedBy.map((name) => `group ${name} has no quorum`),
    ...blockedBy.length > 0 && cancel !== null ? [`to cancel: carillon ${cancel}`] : [],
  ].join("; ");
  return { source, target, state, cancellable: cancel !== null, blockedBy, description };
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
