/** What only c2bd5cb wrote. It can still be in a journal or in the stored configuration after an upgrade. */
import type { Change } from "../../edge/cluster/document/change.ts";
import { startMove } from "../../edge/cluster/changes/keys.ts";
import { headerBytes } from "../../services/machines/command.ts";
import type { OffsetSpec } from "../../services/machines/log/command.ts";
import {
  encodeSeek,
  encodeSettle,
  encodeTake,
  opSeek,
  opSettle,
  opTake,
} from "../../services/machines/queue/command.ts";
import { Writer } from "../../services/memory/bytes.ts";

/** A key move without stages, of which a cluster has at most one. */
export function startOlderMove(from: string, to: string | null, target: string): Change {
  return (document) => {
    const started = startMove(from, to, target)(document);
    if (started === document) return document;
    const { stage: _, ...move } = started.openMoves!.at(-1)!;
    return { ...document, moves: move.number, move };
  };
}

export const encodeOlderTake: typeof encodeTake = (...args) => withOp(opTake, encodeTake(...args));
export const encodeOlderSettle: typeof encodeSettle = (...args) => withOp(opSettle, encodeSettle(...args));

/** Its unfinished records have no due timestamps. */
export function encodeOlderSeek(
  log: string,
  consumer: string,
  from: OffsetSpec,
  unfinished: readonly number[],
): Uint8Array {
  const head = encodeSeek(log, consumer, from, []).subarray(0, -2);
  const writer = new Writer(head.byteLength + 2 + 7 * unfinished.length).bytes(head).u16(unfinished.length);
  for (const offset of unfinished) writer.u53(offset);
  return withOp(opSeek, writer.out);
}

function withOp(op: number, command: Uint8Array): Uint8Array {
  command[headerBytes] = op;
  return command;
}
