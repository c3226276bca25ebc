/**
 * The tables in which a queue keeps whatever may grow without a fixed limit. Each row is an item of
 * the data files, and has the same bytes in a move:
 *
 * Each consumer has a table of its own. One table with a cursor for each consumer would not work, because retries belong to one
 * consumer, and a postponed job would cross the cursors.
 *
 *   item: head length u16 · service u8 · log · consumer · kind u8 · key · numbers (count u8 · 7 bytes each) · text · body
 *
 * Log, consumer, key and text each begin with their length, u8. Only the body is not kept in memory.
 */
import { type Reader, Writer } from "../../memory/bytes.ts";
import { orderedKey, type Row } from "../../memory/packed_map.ts";
import { queueService } from "../command.ts";
import { consumerName, isStoredName } from "../log/command.ts";

interface Layout {
  /** Stored, so it never changes. */
  readonly code: number;
  /** Each consumer has such a table. Otherwise the log has one. */
  readonly isOfConsumer?: true;
  /** Its keys are offsets, as `orderedKey` writes them. */
  readonly isByOffset?: true;
  /** How many numbers a row has, if that is fixed. */
  readonly numbers?: number;
  /** Its rows begin with the timestamps at which they are due and at which that was set (0 for a fixed time). They are indexed by the first. */
  readonly isTimed?: true;
}

const layouts = {
  /** Delayed records, for the consumers that have yet to reach them. */
  delays: { code: 1, isByOffset: true, numbers: 2, isTimed: true },
  /** Records that are still in the log, and that no consumer gets any more; see cancelled.ts. */
  cancelled: { code: 2, isByOffset: true, numbers: 16 },
  /** Unfinished records before the log's first offset. The body is the record; see kept.ts. */
  kept: { code: 3, isByOffset: true, numbers: 0 },
  /** By id: the offset of its job. */
  offsets: { code: 4, numbers: 1 },
  /** The text is the job's id, or the name of its schedule; see `Jobs.namesOf`. */
  ids: { code: 5, isByOffset: true, numbers: 0 },
  /** By name. The first number is the next slot, by which those of all logs are indexed. */
  schedules: { code: 6 },
  /** By the name of a consumer: when it was forgotten. It is the log's only table that says nothing about jobs. */
  forgotten: { code: 7, numbers: 1 },
  /** Jobs that the consumer has reached, and that were not due. The last two numbers are `lease` and `tries` of `Open`. */
  waiting: { code: 16, isOfConsumer: true, isByOffset: true, numbers: 4, isTimed: true },
  /** The body is the last error of an unfinished job, in UTF-8. */
  reasons: { code: 17, isOfConsumer: true, isByOffset: true, numbers: 0 },
  /** See endings.ts. The last two numbers are the lease that ended the job, and 1 if it failed. */
  endings: { code: 18, isOfConsumer: true, isByOffset: true, numbers: 4, isTimed: true },
  /** By the name of a dead-letter log; see letters.ts. */
  letters: { code: 19, isOfConsumer: true, numbers: 4 },
  /** One row, while the consumer takes over kept jobs: the first offset, the next one and the end. See `Jobs.inherit`. */
  inherits: { code: 20, isOfConsumer: true, numbers: 3 },
  /** Records that the consumer has yet to reach, and that were cancelled for it alone. The due time is that of their delay. */
  skipped: { code: 21, isOfConsumer: true, isByOffset: true, numbers: 2, isTimed: true },
  /** As `skipped`, for records whose delay does not apply to the consumer. */
  hastened: { code: 22, isOfConsumer: true, isByOffset: true, numbers: 2, isTimed: true },
  /** Dead letters ahead of the cursor that were replayed or discarded; see cleared.ts. */
  cleared: { code: 23, isOfConsumer: true, numbers: 1 },
  /** By dead-letter log: up to this timestamp, letters from before the consumer's creation are its own; see queue/letter_backup.ts. */
  adopted: { code: 24, isOfConsumer: true, numbers: 1 },
  /** See restoring.ts. */
  restoring: { code: 38, isOfConsumer: true, numbers: 1 },
} as const satisfies Record<string, Layout>;

export type TableKind = keyof typeof layouts;
export const tableLayouts: Readonly<Record<TableKind, Layout>> = layouts;
const kinds = new Map(Object.entries(tableLayouts).map(([kind, { code }]) => [code, kind as TableKind]));

export interface Table {
  /** The stored name. */
  readonly log: string;
  /** "" for a table of the log. */
  readonly consumer: string;
  readonly kind: TableKind;
}

export interface QueueRow {
  /** Like `text`, a binary string. */
  readonly key: string;
  readonly numbers: Row;
  readonly text: string;
}

export interface WholeRow extends Table, QueueRow {
  readonly body: Uint8Array;
}

/** With these, a row fits into an entry of a `PackedMap`. */
const stringMax = 255;
const numbersMax = 16;

export function tableOf(log: string, kind: TableKind, consumer = ""): Table {
  return { log, consumer, kind };
}

/** Sorts by log, and then by consumer. */
export function tableKey({ log, consumer, kind }: Table): string {
  return `${log}\0${consumer}\0${String.fromCharCode(layouts[kind].code)}`;
}

export function tableOfKey(key: string): Table {
  const [log, consumer, code] = key.split("\0");
  return tableOf(log!, kinds.get(code!.charCodeAt(0))!, consumer);
}

/** The inverse of `orderedKey`. It ignores what follows the number. */
export function offsetOf(key: string): number {
  let offset = 0;
  for (let at = 1; at <= key.charCodeAt(0); at++) offset = offset * 256 + key.charCodeAt(at);
  return offset;
}

export function isValidRow({ log, consumer, kind, key, numbers, text }: Table & QueueRow): boolean {
  const layout = tableLayouts[kind];
  return isStoredName(log) && (layout.isOfConsumer ? consumerName.test(consumer) : consumer === "") &&
    key.length <= stringMax && text.length <= stringMax &&
    numbers.length === (layout.numbers ?? Math.min(numbers.length, numbersMax)) &&
    (!layout.isByOffset || Number.isSafeInteger(offsetOf(key)) && orderedKey(offsetOf(key)) === key);
}

/** Including the length in front. */
export function rowHeadBytes({ log, consumer }: Table, { key, numbers, text }: QueueRow): number {
  return 9 + log.length + consumer.length + key.length + 7 * numbers.length + text.length;
}

export function writeRowHead(writer: Writer, table: Table, row: QueueRow): Writer {
  const [{ log, consumer, kind }, { key, numbers, text }] = [table, row];
  writer.u16(rowHeadBytes(table, row) - 2).u8(queueService).u8(log.length).binary(log)
    .u8(consumer.length).binary(consumer).u8(layouts[kind].code).u8(key.length).binary(key).u8(
      numbers.length,
    );
  for (const number of numbers) writer.u53(number);
  return writer.u8(text.length).binary(text);
}

/** `head` is after the service number. Null if it is malformed. */
export function readRowHead(head: Reader): Table & QueueRow | null {
  const [log, consumer, kind] = [head.binary(head.u8()), head.binary(head.u8()), kinds.get(head.u8())];
  const key = head.binary(head.u8());
  const numbers: number[] = [];
  for (let left = head.u8(); left > 0; left--) numbers.push(head.u53());
  const row = kind && { log, consumer, kind, key, numbers, text: head.binary(head.u8()) };
  return head.ok && row !== undefined && isValidRow(row) ? row : null;
}

/** For commands. Each item follows the length of its body, u32. */
export function encodeRows(rows: readonly WholeRow[]): Uint8Array {
  const writer = new Writer(rows.reduce((sum, row) => sum + 4 + rowHeadBytes(row, row) + row.body.length, 0));
  for (const row of rows) writeRowHead(writer.u32(row.body.length), row, row).bytes(row.body);
  return writer.out;
}

/** Reads to the end. Null if a row is malformed, or belongs to another log. */
export function readRows(reader: Reader, log: string): readonly WholeRow[] | null {
  const rows: WholeRow[] = [];
  while (reader.ok && !reader.done) {
    const size = reader.u32();
    reader.skip(3);
    const row = readRowHead(reader);
    if (row?.log !== log) return null;
    rows.push(Object.assign(row, { body: reader.slice(size) }));
  }
  return reader.ok ? rows : null;
}
