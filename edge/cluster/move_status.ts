/** Describes key moves for operators. */
import type { GroupId } from "../../core/ids.ts";
import { everyGroup, type NodeView } from "../../core/view.ts";
import type { MoveStatus } from "./config_view.ts";
import { type ClusterDocument, type KeyMove, movesOf } from "./document.ts";
import { groupsNeeded, keysCommand, rangeText } from "./keys.ts";

export function moveStatuses(document: ClusterDocument, view: NodeView): MoveStatus[] {
  const nameOf = (id: GroupId): string => document.groups.find((group) => group.id === id)!.name;
  const isLost = (id: GroupId): boolean =>
    everyGroup(view).some(({ group, missing }) => group === id && missing.length > 0);
  return movesOf(document).map((move) => {
    const { number, from, to, stage, isOver } = move;
    const [source, target] = [nameOf(move.source), nameOf(move.target)];
    const state = isOver ? "moved" : stage === "cancelled" || stage === "reclaimed" ? "cancelled" : "moving";
    const cancellable = stage === "copying";
    const blockedBy = groupsNeeded(move).filter(isLost).map(nameOf);
    const description = [
      `${rangeText(move)} ${progressOf(move, source, target)}`,
      ...blockedBy.map((name) => `group ${name} has no quorum`),
      ...blockedBy.length > 0 && cancellable
        ? [`to cancel: carillon ${keysCommand("cancel", target, move)}`]
        : [],
    ].join("; ");
    return { number, from, to, source, target, state, cancellable, blockedBy, description };
  });
}

/** A cleanup that is blocked by a group without a quorum is not worth waiting for. */
export function isPending({ state, blockedBy }: MoveStatus): boolean {
  return state === "moving" || blockedBy.length === 0;
}

function progressOf({ isOver, stage }: KeyMove, source: string, target: string): string {
  if (isOver) return "have moved; the old copies are being deleted";
  if (stage === "cancelled") return `stay in group ${source}, which is reclaiming them`;
  if (stage === "reclaimed") {
    return `stay in group ${source}; their copies in group ${target} are being deleted`;
  }
  return `are moving to group ${target}`;
}
