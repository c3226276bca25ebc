/**
 * Commands about the consumers of a log as bytes, after the header that every command has. The log's group orders them.
 *
 *   take:   1 · names · records u16 · lease in µs 7 bytes · tries u16 (0: any number)
 *   settle: 2 · names · dead-letter log (length u8 · name; may be empty) · dispositions u16 · each:
 *             offset 7 bytes · lease 7 bytes · disposition u8 · (extend, retry: µs 7 bytes) ·
 *             (fail: payload length u32 · type · payload)
 *   forget: 3 · names
 *   seek:   4 · names · is tail u8 · offset, or records before the tail, 7 bytes · unfinished u16 · each: offset 7 bytes
 *   names:  log (length u8 · name) · consumer (length u8 · name)
 *
 * From 0.1.2. The first three replace the ops above, whose effect must stay as it is for old journals:
 *
 *   take:    5 · as 1
 *   settle:  6 · as 2; a `fail` may be followed by a second record, and is disposition 5 then. Without a
 *            dead-letter log, it only counts the failure: the caller has appended the record in another group
 *   seek:    7 · as 4, with a due timestamp of 7 bytes after each offset
 *   create:  8 · names
 *   trim:    9 · log · offset 7 bytes
 *   append: 10 · log · delay in µs 7 bytes · records u16 · the body of a log's append
 *   delay:  11 · log · records u16 · each: offset, due timestamp 7 bytes each
 *
 * From 0.2.0:
 *
 *   take:     12 · names · the last timestamp at which it applies 7 bytes · the rest of 5
 *   postpone: 13 · names (no consumer: the log's delays) · µs 7 bytes · records as in 11, with their old due timestamps
 *
 * From 0.4.0. These keep waiting jobs in tables (tables.ts), where their number has no limit:
 *
 *   append:   14 · log · timing · the body of a log's append
 *   cancel:   15 · log · id
 *   settle:   16 · as 6; a `retry` ends with its reason (length u16 · UTF-8)
 *   delay:    17 · as 11
 *   postpone: 18 · as 13
 *   trim:     19 · as 9 · the rows that keep waiting records aside
 *   restore:  20 · log · rows
 *   seek:     21 · as 7
 *   drop:     22 · as 9. Deletes the kept jobs below the offset, as a step of a large trim
 *   timing:   delay in µs, due timestamp 7 bytes each · id (length u8 · UTF-8)
 *
 * From 0.5.0:
 *
 *   take:   33 · names · the last timestamp at which it applies 7 bytes · flags u8 · the rest of 5
 *   forget: 34 · names. The log remembers the name
 *   settle: 16 with the dispositions 6 (start) and 7 (postpone), each followed by µs 7 bytes
 *
 * Logs are identified by their stored names. Ops 1, 2, 4 to 6, 10 to 12, 20 and 24 occur only in the journals of earlier releases.
 */
import type { Micros } from "../../../core/ids.ts";
import { type Reader, Writer } from "../../memory/bytes.ts";
import { type Content, readType, typeBytes, writeType } from "../../memory/content.ts";
import { headerBytes } from "../command.ts";
import type { OffsetSpec } from "../log/command.ts";

export const opTake = 1;
export const opSettle = 2;
export const opForget = 3;
export const opSeek = 4;
export const opTakeV2 = 5;
export const opSettleV2 = 6;
export const opSeekV2 = 7;
export const opCreateConsumer = 8;
export const opTrimFinished = 9;
export const opAppendDelayed = 10;
export const opDelay = 11;
export const opTakeBy = 12;
export const opPostpone = 13;
export const opAppendJobs = 14;
export const opCancel = 15;
export const opSettleV3 = 16;
export const opDelayJobs = 17;
export const opPostponeJobs = 18;
export const opTrimKeeping = 19;
export const opRestoreRows = 20;
export const opSeekV3 = 21;
export const opDropKept = 22;
/** See letters.ts. */
export const opReplay = 24;
export const opReplayV2 = 36;
/** See clear.ts. */
export const opClearLetter = 37;
/** See schedules.ts. */
export const opSchedule = 28;
export const opUnschedule = 29;
export const opSlot = 30;
export const opSlotWithRuns = 31;
export const opScheduleV2 = 41;
export const opRestoreRowsV2 = 42;
/** See restore.ts. */
export const opBeginRestore = 39;
export const opPlaceConsumer = 40;
export const opTakeFlagged = 33;
/** See forgotten.ts. */
export const opForgetV2 = 34;

/** The flags of a take. Without this one, it creates its consumer. */
export const takeMustExist = 1;
/** See crashes.ts. */
export const takeCountsCrashes = 2;
/** As `takeMustExist`, but only for a name that the log remembers as forgotten. */
export const takeMustNotRevive = 4;
/** See one_job.ts. */
export const opChangeJob = 32;

/** A new job is due after `micros`, but not before the timestamp `due`. */
export interface Timing {
  readonly micros: Micros;
  readonly due: Micros;
  /** A binary string; "" if the job has none. */
  readonly id: string;
}

/** A record, and the timestamp before which it is not delivered. */
export type Due = readonly [offset: number, due: Micros];

/** How a consumer settles a leased record. */
export type Disposition =
  | { readonly kind: "done"; readonly offset: number; readonly lease: number }
  /** Extends the lease by this long. `start` also reports that a handler is about to run. */
  | {
    readonly kind: "extend" | "start";
    readonly offset: number;
    readonly lease: number;
    readonly micros: number;
  }
  /** Redelivers the record after this delay, without counting this attempt. */
  | { readonly kind: "postpone"; readonly offset: number; readonly lease: number; readonly micros: number }
  /** Redelivers the record after this delay. Ops 2 and 6 have no reason. */
  | {
    readonly kind: "retry";
    readonly offset: number;
    readonly lease: number;
    readonly micros: number;
    readonly reason?: Uint8Array;
  }
  /** No handler has seen the record, so it is redelivered without counting this attempt. */
  | { readonly kind: "release"; readonly offset: number; readonly lease: number }
  /** It goes to the dead-letter log as `record`, followed by `original` if that is too large to be a part of it. */
  | {
    readonly kind: "fail";
    readonly offset: number;
    readonly lease: number;
    readonly record: Content;
    readonly original?: Content;
  };

/** Their indices are in commands, so only append to this list. */
const dispositions = [
  "done",
  "extend",
  "retry",
  "release",
  "fail",
  "fail-with-original",
  "start",
  "postpone",
] as const;

export function beginForLog(op: number, log: string, more: number): Writer {
  const writer = new Writer(headerBytes + 2 + log.length + more);
  writer.at = headerBytes;
  return writer.u8(op).u8(log.length).binary(log);
}

function begin(op: number, log: string, consumer: string, more: number): Writer {
  return beginForLog(op, log, 1 + consumer.length + more).u8(consumer.length).binary(consumer);
}

/** Room for the header is left in front. `by`: the last timestamp at which it applies. */
export function encodeTake(
  log: string,
  consumer: string,
  { limit, leaseMicros, triesMax }: {
    readonly limit: number;
    readonly leaseMicros: number;
    readonly triesMax: number;
  },
  by: Micros | null = null,
  flags = 0,
): Uint8Array {
  const writer = begin(opTakeFlagged, log, consumer, 19).u53(by ?? Number.MAX_SAFE_INTEGER).u8(flags);
  return writer.u16(limit).u53(leaseMicros).u16(triesMax).out;
}

/** `reader` is after the names. For `opTakeFlagged`, it is left after the flags. */
export function mayCreateConsumer(op: number, reader: Reader): boolean {
  if (op !== opTakeFlagged) return true;
  reader.skip(7);
  return (reader.u8() & takeMustExist) === 0;
}

export function encodeSettle(
  log: string,
  consumer: string,
  deadLetterLog: string,
  all: readonly Disposition[],
): Uint8Array {
  const size = all.reduce((sum, disposition) => sum + 15 + extraBytes(disposition), 0);
  const writer = begin(opSettleV3, log, consumer, 3 + deadLetterLog.length + size);
  writer.u8(deadLetterLog.length).binary(deadLetterLog).u16(all.length);
  for (const disposition of all) {
    const records = deadLettersOf(disposition);
    const kind = records.length > 1 ? "fail-with-original" : disposition.kind;
    writer.u53(disposition.offset).u53(disposition.lease).u8(dispositions.indexOf(kind));
    if ("micros" in disposition) writer.u53(disposition.micros);
    if (disposition.kind === "retry") {
      writer.u16(disposition.reason?.byteLength ?? 0);
      if (disposition.reason !== undefined) writer.bytes(disposition.reason);
    }
    for (const { type, bytes } of records) {
      writeType(writer.u32(bytes.byteLength), type);
      writer.bytes(bytes);
    }
  }
  return writer.out;
}

/** What a disposition appends to the dead-letter log. */
export function deadLettersOf(disposition: Disposition): readonly Content[] {
  if (disposition.kind !== "fail") return [];
  return disposition.original === undefined
    ? [disposition.record]
    : [disposition.record, disposition.original];
}

function extraBytes(disposition: Disposition): number {
  if (disposition.kind === "retry") return 9 + (disposition.reason?.byteLength ?? 0);
  if ("micros" in disposition) return 7;
  return deadLettersOf(disposition).reduce(
    (sum, { type, bytes }) => sum + 4 + typeBytes(type) + bytes.byteLength,
    0,
  );
}

export function encodeForget(log: string, consumer: string, op: number = opForget): Uint8Array {
  return begin(op, log, consumer, 0).out;
}

export function encodeSeek(
  log: string,
  consumer: string,
  from: OffsetSpec,
  unfinished: readonly Due[],
  op: number = opSeekV2,
): Uint8Array {
  const writer = writeFrom(begin(op, log, consumer, 8 + 2 + 14 * unfinished.length), from);
  return writeDues(writer, unfinished).out;
}

export function encodeCreateConsumer(log: string, consumer: string): Uint8Array {
  return begin(opCreateConsumer, log, consumer, 0).out;
}

export function encodeTrimFinished(log: string, offset: number): Uint8Array {
  return beginForLog(opTrimFinished, log, 7).u53(offset).out;
}

/** Only for the fingerprints of requests, which are stored. `append`: the log's command for these `records`, with room for its header. */
export function encodeAppendDelayed(
  log: string,
  micros: number,
  records: number,
  append: Uint8Array,
): Uint8Array {
  const body = append.subarray(headerBytes);
  return beginForLog(opAppendDelayed, log, 9 + body.byteLength).u53(micros).u16(records).bytes(body).out;
}

/** `append`: as in `encodeAppendDelayed`. */
export function encodeAppendJobs(log: string, timing: Timing, append: Uint8Array): Uint8Array {
  const body = append.subarray(headerBytes);
  return writeTiming(beginForLog(opAppendJobs, log, timingBytes(timing) + body.byteLength), timing).bytes(
    body,
  ).out;
}

export function timingBytes({ id }: Timing): number {
  return 15 + id.length;
}

export function writeTiming(writer: Writer, { micros, due, id }: Timing): Writer {
  return writer.u53(micros).u53(due).u8(id.length).binary(id);
}

export function readTiming(reader: Reader): Timing {
  return { micros: reader.u53(), due: reader.u53(), id: reader.binary(reader.u8()) };
}

export function encodeDropKept(log: string, offset: number): Uint8Array {
  return beginForLog(opDropKept, log, 7).u53(offset).out;
}

export function encodeCancel(log: string, id: string): Uint8Array {
  return beginForLog(opCancel, log, 1 + id.length).u8(id.length).binary(id).out;
}

/** `rows`: from `encodeRows`, here and in the next function. */
export function encodeTrimKeeping(log: string, offset: number, rows: Uint8Array): Uint8Array {
  return beginForLog(opTrimKeeping, log, 7 + rows.byteLength).u53(offset).bytes(rows).out;
}

export function encodeRestoreRows(log: string, rows: Uint8Array): Uint8Array {
  return beginForLog(opRestoreRowsV2, log, rows.byteLength).bytes(rows).out;
}

export function encodeDelay(log: string, dues: readonly Due[]): Uint8Array {
  return writeDues(beginForLog(opDelayJobs, log, 2 + 14 * dues.length), dues).out;
}

export function encodePostpone(
  log: string,
  consumer: string,
  micros: Micros,
  dues: readonly Due[],
  op: number = opPostpone,
): Uint8Array {
  return writeDues(begin(op, log, consumer, 9 + 14 * dues.length).u53(micros), dues).out;
}

function writeFrom(writer: Writer, from: OffsetSpec): Writer {
  return "last" in from ? writer.u8(1).u53(from.last) : writer.u8(0).u53(from.offset);
}

function writeDues(writer: Writer, dues: readonly Due[]): Writer {
  writer.u16(dues.length);
  for (const [offset, due] of dues) writer.u53(offset).u53(due);
  return writer;
}

/** `hasStamps`: false for op 4, whose records are all due immediately. */
export function readDues(reader: Reader, hasStamps: boolean): Due[] {
  const dues: Due[] = [];
  for (let left = reader.u16(); left > 0 && reader.ok; left--) {
    dues.push([reader.u53(), hasStamps ? reader.u53() : 0]);
  }
  return dues;
}

/** Null for an unknown kind. The caller must also check the reader. */
export function readDisposition(reader: Reader, op: number): Disposition | null {
  const [offset, lease] = [reader.u53(), reader.u53()];
  const kind = dispositions[reader.u8()];
  switch (kind) {
    case "done":
    case "release":
      return { kind, offset, lease };
    case "extend":
      return { kind, offset, lease, micros: reader.u53() };
    case "start":
    case "postpone":
      return op === opSettleV3 ? { kind, offset, lease, micros: reader.u53() } : null;
    case "retry": {
      const [micros, length] = [reader.u53(), op === opSettleV3 ? reader.u16() : 0];
      return { kind, offset, lease, micros, ...length > 0 && { reason: reader.slice(length) } };
    }
    case "fail":
      return { kind, offset, lease, record: readContent(reader) };
    case "fail-with-original":
      if (op === opSettle) return null;
      return { kind: "fail", offset, lease, record: readContent(reader), original: readContent(reader) };
    default:
      return null;
  }
}

function readContent(reader: Reader): Content {
  const length = reader.u32();
  const type = readType(reader);
  return { type, bytes: reader.slice(length) };
}
