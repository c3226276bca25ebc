/**
 * Repeats the hand-overs of committed moves, which a survivor's copy may lack. Their targets may own the data already, and would
 * never get what the source acknowledged after the recovery.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis } from "../../../core/ids.ts";
import { start } from "../../../core/position.ts";
import type { Context } from "../../../services/call/context.ts";
import { kvService, logMoveService, stamp } from "../../../services/machines/command.ts";
import * as keyCommand from "../../../services/machines/kv/moves.ts";
import * as logCommand from "../../../services/machines/log/move_command.ts";
import { textBinary } from "../../../services/memory/text.ts";
import { nextBatch } from "../../../services/move/logs/mover.ts";
import { type ClusterDocument, isActive, type KeyMove, type LogMove, movesOf } from "../document/document.ts";

const readMs: Millis = 1_000;

/** The commands that this node logs as it forces the group. Repeating a step does not change the owner. */
export async function handOversOf(
  context: Context,
  group: GroupId,
  document: ClusterDocument,
): Promise<Uint8Array[]> {
  const isCommitted = (move: KeyMove | LogMove): boolean =>
    move.source === group && move.stage === "committed" && isActive(move);
  const batches = (document.logMoves ?? []).filter(isCommitted);
  return [
    ...movesOf(document).filter(isCommitted).flatMap((move) => keySteps(context, move)),
    ...(await Promise.all(batches.map((move) => logSteps(context, move)))).flat(),
  ];
}

function keySteps({ replicas }: Context, { from, to, number, source, isSourceLost }: KeyMove): Uint8Array[] {
  const move = { from: textBinary(from), to: to === null ? null : textBinary(to), number, attempt: 1 };
  if (isSourceLost || replicas.kvs.get(source)?.machine.moves.hasHandedOver(move)) return [];
  // It names no source, so watches cannot follow it: the target may have entries that they have never seen.
  return [stamp(keyCommand.encodeConcurrentStep(keyCommand.opHandOver, move, 0), kvService, 0)];
}

async function logSteps(context: Context, move: LogMove): Promise<Uint8Array[]> {
  const { number, source, target } = move;
  const logs = context.replicas.logMoves.get(source)?.machine.state.batches.get(number)?.logs ??
    await nextBatch(context, move, { consistency: "local", timeoutMs: readMs }).catch((error: unknown) => {
      // The catalog may need this recovery itself.
      if (error instanceof CarillonError) return [];
      throw error;
    });
  if (logs.length === 0) return [];
  const step = { number, settled: 0, epoch: 0, other: target, after: start, logs };
  return [logCommand.opSelect, logCommand.opHandOver].map((op) =>
    stamp(logCommand.encodeStep(op, step), logMoveService, 0)
  );
}
