/** What only earlier releases wrote. It can still be in a journal or in the stored configuration after an upgrade. */
import type { Change } from "../../edge/cluster/document/change.ts";
import { startMove } from "../../edge/cluster/changes/keys.ts";
import { headerBytes } from "../../services/machines/command.ts";
import type { OffsetSpec } from "../../services/machines/log/command.ts";
import {
  beginForLog,
  type Disposition,
  encodeSeek,
  encodeSettle,
  type encodeTake,
  opSeek,
  opSettle,
  opTake,
} from "../../services/machines/queue/command.ts";
import { ttlBytes } from "../../services/machines/kv/command.ts";
import { type Copy, encodeStep, type Move, opAdopt } from "../../services/machines/kv/moves.ts";
import { positionBytes, Writer } from "../../services/memory/bytes.ts";
import { typeBytes, writeType } from "../../services/memory/content.ts";

/** A key move without stages, of which a cluster has at most one. */
export function startOlderMove(from: string, to: string | null, target: string): Change {
  return (document) => {
    const started = startMove(from, to, target)(document);
    if (started === document) return document;
    const { stage: _, ...move } = started.openMoves!.at(-1)!;
    return { ...document, moves: move.number, move };
  };
}

/** Op 1 or 5. */
export function encodeOlderTake(
  log: string,
  consumer: string,
  { limit, leaseMicros, triesMax }: Parameters<typeof encodeTake>[2],
  op: number = opTake,
): Uint8Array {
  return beginForLog(op, log, 12 + consumer.length).u8(consumer.length).binary(consumer)
    .u16(limit).u53(leaseMicros).u16(triesMax).out;
}

/** Op 2 or 6, in which a retry has no reason. */
export function encodeOlderSettle(
  log: string,
  consumer: string,
  failures: string,
  all: readonly Disposition[],
  op: number = opSettle,
): Uint8Array {
  const head = encodeSettle(log, consumer, failures, []);
  new Writer(0).reset(head, head.length - 2).u16(all.length);
  const bodies = all.map((one) =>
    encodeSettle(log, consumer, failures, [one]).subarray(head.length, one.kind === "retry" ? -2 : undefined)
  );
  return withOp(op, new Uint8Array(Buffer.concat([head, ...bodies])));
}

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

/** The command that copies one entry, or its deletion (`content` is null) at `version`. */
export function encodeAdopt(
  { number, attempt }: Move,
  { key, version, content, deadline }: Copy,
): Uint8Array {
  const step = encodeStep(opAdopt, { from: key, to: null, number, attempt });
  const more = positionBytes + 1 +
    (content === null ? 0 : typeBytes(content.type) + content.bytes.byteLength) +
    (deadline === null ? 0 : ttlBytes);
  const writer = new Writer(step.byteLength + more);
  writer.bytes(step).position(version).u8(content === null ? 0 : deadline === null ? 1 : 2);
  if (content !== null) {
    writeType(writer, content.type);
    writer.bytes(content.bytes);
  }
  if (deadline !== null) writer.u53(deadline);
  return writer.out;
}

export function withOp(op: number, command: Uint8Array): Uint8Array {
  command[headerBytes] = op;
  return command;
}
