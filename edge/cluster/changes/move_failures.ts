/** Cancels a move whose copy differs from its source or does not fit, and records why, for the command that waits for it. */
import { groupName } from "../../../core/topology.ts";
import type { Change } from "../document/change.ts";
import type { FailedMove } from "../document/config_view.ts";
import type { ClusterDocument, KeyMove, LogMove, MoveProgress } from "../document/document.ts";
import { moveIn, rangeText, withCancelled } from "./keys.ts";
import { batchIn, cancelled, logsText } from "./log_moves.ts";

const failuresKept = 8;

/** This and the next do nothing if the move has been committed or cancelled meanwhile. */
export function failMove({ number }: KeyMove, reason: string): Change {
  return (document) => {
    const move = moveIn(document, number);
    if (move?.stage !== "copying") return document;
    const described = describe(document, move, rangeText(move), reason, "the keys");
    return withFailure(withCancelled(document, [move]), {
      kind: "keys",
      number,
      ...move.job !== undefined && { job: move.job },
      ...described,
    });
  };
}

export function failBatch({ number }: LogMove, reason: string): Change {
  return (document) => {
    const move = batchIn(document, number);
    if (move?.stage !== "copying") return document;
    const described = describe(
      document,
      move,
      logsText(move.selection),
      reason,
      "the logs that had yet to move",
    );
    return withFailure(cancelled(document, (one) => one === move), {
      kind: "logs",
      number: move.id,
      ...move.job !== undefined && { job: move.job },
      ...described,
    });
  };
}

function describe(
  document: ClusterDocument,
  move: MoveProgress,
  what: string,
  reason: string,
  kept: string,
): Pick<FailedMove, "message" | "attempt"> {
  const [source, target] = [move.source, move.target].map((id) => groupName(document, id));
  const action = `move ${what} to group ${target}`;
  const message = `Cannot ${action}: ${reason}. The move was cancelled, and group ${source} keeps ${kept}. ` +
    "Before you repeat it, try: carillon doctor";
  return { message, attempt: { action, cause: reason } };
}

function withFailure(document: ClusterDocument, failure: FailedMove): ClusterDocument {
  return { ...document, failedMoves: [...document.failedMoves ?? [], failure].slice(-failuresKept) };
}
