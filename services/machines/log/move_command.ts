/**
 * The steps of a log move as bytes, after the header that every command has. moves.ts describes their effects.
 *
 *   step:  op u8 · move u32 · settled u32 · epoch u32 · other group u16 · after 10 bytes · logs · (copy: items) ·
 *          (remember: idempotency records)
 *   logs:  count u16 · each: name length u8 · stored name · earlier moves u32
 *   item:  kind u8 · name length u8 · stored name · size u32 · what the kind needs
 *
 *   records 1:   first offset 7 bytes · offset of these records 7 bytes · records as in tail_run.ts
 *   deleted 2
 *   retention 3: as in catalog_items.ts
 *   queue 4:     a piece of the queue's state; see queue/transfer.ts
 *   rows 5:      a piece of its tables; see queue/row_copy.ts
 *   draft 6:     the same, from before the hand-over
 */
import type { GroupId } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import type { Retention } from "../../api.ts";
import { positionBytes, type Reader, Writer } from "../../memory/bytes.ts";
import { typeBytes, writeType } from "../../memory/content.ts";
import { headerBytes } from "../command.ts";
import { retentionBytes, writeRetention } from "./catalog_items.ts";
import { isStoredName } from "./command.ts";
import { recordHeaderBytes, type StoredRecord } from "./tail_run.ts";
import { dateBytes, timeOfMajor, writeDate } from "./time.ts";

export const opSelect = 1;
export const opOpen = 2;
export const opCopy = 3;
export const opRemember = 4;
export const opHandOver = 5;
export const opOwn = 6;
export const opClear = 7;
export const opCancel = 8;
export const opReclaim = 9;
export const opDiscard = 10;
/** `remember` for records that may have a scope. */
export const opRememberScoped = 11;
export const opAssign = 12;

export const itemKinds = { records: 1, deleted: 2, retention: 3, queue: 4, rows: 5, draft: 6 } as const;

export interface MovingLog {
  /** The stored name. */
  readonly name: string;
  /** How often it has moved before. */
  readonly moves: number;
}

export interface Step {
  /** The move's sequence number in the cluster. */
  readonly number: number;
  /** No move up to this number has steps left in any group. */
  readonly settled: number;
  /** The source's epoch. A forced recovery begins a new one, and may replace records that were already copied. */
  readonly epoch: number;
  /** The target for a step in the source, and the source for one in the target. */
  readonly other: GroupId;
  /** The step has no effect unless its position is later than this. */
  readonly after: Position;
  readonly logs: readonly MovingLog[];
}

/** Room for the header is left in front. */
export function encodeStep(op: number, step: Step, items: readonly Uint8Array[] = []): Uint8Array {
  const { number, settled, epoch, other, after, logs } = step;
  const size = logs.reduce((sum, { name }) => sum + 5 + name.length, 17 + positionBytes) +
    items.reduce((sum, { byteLength }) => sum + byteLength, 0);
  const writer = new Writer(headerBytes + size);
  writer.at = headerBytes;
  writer.u8(op).u32(number).u32(settled).u32(epoch).u16(other).position(after).u16(logs.length);
  for (const { name, moves } of logs) writer.u8(name.length).binary(name).u32(moves);
  for (const item of items) writer.bytes(item);
  return writer.out;
}

/** Reads what follows the op. Null if it is malformed. */
export function readStep(reader: Reader): Step | null {
  const head = { number: reader.u32(), settled: reader.u32(), epoch: reader.u32(), other: reader.u16() };
  const after = reader.position();
  const logs: MovingLog[] = [];
  for (let left = reader.u16(); left > 0 && reader.ok; left--) {
    logs.push({ name: reader.binary(reader.u8()), moves: reader.u32() });
  }
  return reader.ok && logs.every(({ name }) => isStoredName(name)) ? { ...head, after, logs } : null;
}

function item(kind: number, name: string, size: number): Writer {
  return new Writer(6 + name.length + size).u8(kind).u8(name.length).binary(name).u32(size);
}

/** `first`: the log's oldest retained offset. Without records, the item only trims the copy. */
export function recordsItem(name: string, first: number, records: readonly StoredRecord[]): Uint8Array {
  const isDated = ({ position, appendedAtMs }: StoredRecord): boolean =>
    appendedAtMs !== timeOfMajor(position.major);
  const size = records.reduce(
    (sum, record) =>
      sum + recordHeaderBytes + (isDated(record) ? dateBytes : 0) + typeBytes(record.type) +
      record.bytes.byteLength,
    14,
  );
  const writer = item(itemKinds.records, name, size).u53(first).u53(records[0]?.offset ?? first);
  for (const record of records) {
    writer.u32(record.bytes.byteLength).position(record.position);
    if (isDated(record)) writeDate(writer, record.appendedAtMs!);
    writeType(writer, record.type);
    writer.bytes(record.bytes);
  }
  return writer.out;
}

export function deletedItem(name: string): Uint8Array {
  return item(itemKinds.deleted, name, 0).out;
}

export function retentionItem(name: string, retention: Retention | null): Uint8Array {
  return writeRetention(item(itemKinds.retention, name, retentionBytes), retention ?? {}).out;
}

export function queueItem(
  name: string,
  piece: Uint8Array,
  kind: "queue" | "rows" | "draft" = "queue",
): Uint8Array {
  return item(itemKinds[kind], name, piece.byteLength).bytes(piece).out;
}
