/**
 * The schedules of a log (docs/design/services.md#schedules). Each is a row, whose text is its rule and whose body is the type and
 * payload of its jobs. Replicas never evaluate a rule, since their time zone data may differ: the commands carry all times.
 *
 *   schedule:   28 · log · name · rule · first slot, the same as a timestamp, the proposer's time, 7 bytes each · body
 *   unschedule: 29 · log · name
 *   slot:       30 · log · name · the expected progress · the new progress · body
 *   progress:   the fields of `Progress` in their order, 7 bytes each
 *   slot:       31 · as 30, with `Recorded` before the body: runs (count u8 · each: first and last slot, 7 bytes each) · marksMax u32
 *   schedule:   41 · as 28; the name may contain ":" and "/"
 *   restore:    42 · as 20; it also takes such names, and the marks of schedule_marks.ts
 */
import type { Micros } from "../../../core/ids.ts";
import { Reader, Writer } from "../../memory/bytes.ts";
import { type Content, readType, typeBytes, writeType } from "../../memory/content.ts";
import { Hash } from "../../memory/hash.ts";
import { consumerName, scheduleName } from "../log/names.ts";
import { badRequest } from "../machine.ts";
import { beginForLog, opSchedule, opScheduleV2, opSlot, opSlotWithRuns, opUnschedule } from "./command.ts";
import type { QueueResult, Target } from "./result.ts";
import type { QueueRows } from "./rows.ts";
import { evictMarks } from "./schedule_marks.ts";
import { type QueueRow, tableOf, type WholeRow } from "./tables.ts";

export const schedulesMax = 1_000;
/** Every slot rewrites the value. */
export const scheduledBytesMax = 64 << 10;

/** The first numbers of a row. Times are Unix milliseconds, and 0 means none. */
export interface Progress {
  /** The next slot. Invariant: nextMs > passedMs. */
  readonly nextMs: number;
  /** No slot up to this time makes a job any more. */
  readonly passedMs: number;
  /** The slot of the latest job. */
  readonly lastMs: number;
  /** What `lastMs` was when the clocks were set back. That slot is skipped when its time returns. */
  readonly earlyMs: number;
  /** Of the rule and the body. */
  readonly hash: number;
}

const progressFields = 5;

/** The slots from the first to the last have made jobs, or may have. A row has its runs after the progress, in ascending order. */
export type Run = readonly [firstMs: number, lastMs: number];

/** As many as fit in a row. */
export const runsMax = 5;

/** What a slot that makes a job records. */
export interface Recorded {
  readonly runs: readonly Run[];
  /** How many jobs of the log may show their schedule afterwards. */
  readonly marksMax: number;
}

/** Whether ops 20 and 28 refuse the name. */
export function isWideName(name: string): boolean {
  return !consumerName.test(name);
}

export function runsOf({ numbers }: Pick<QueueRow, "numbers">): Run[] {
  const runs: Run[] = [];
  for (let at = progressFields; at + 1 < numbers.length; at += 2) runs.push([numbers[at]!, numbers[at + 1]!]);
  return runs;
}

/** A backup has no runs. */
export function withoutRuns(row: WholeRow): WholeRow {
  return row.kind === "schedules" ? { ...row, numbers: row.numbers.slice(0, progressFields) } : row;
}

export function progressOf({ numbers }: Pick<QueueRow, "numbers">): Progress {
  const [nextMs = 0, passedMs = 0, lastMs = 0, earlyMs = 0, hash = 0] = numbers;
  return { nextMs, passedMs, lastMs, earlyMs, hash };
}

export function hashOf(rule: string, body: Uint8Array): number {
  return new Hash().text(rule).bytes(body).integer();
}

export function encodeScheduled({ type, bytes }: Content): Uint8Array {
  const writer = new Writer(typeBytes(type) + bytes.byteLength);
  writeType(writer, type);
  return writer.bytes(bytes).out;
}

export function encodeSchedule(
  log: string,
  name: string,
  { rule, body, nextMs, next, nowMs }: {
    readonly rule: string;
    readonly body: Uint8Array;
    readonly nextMs: number;
    readonly next: Micros;
    readonly nowMs: number;
  },
): Uint8Array {
  return begin(
    isWideName(name) ? opScheduleV2 : opSchedule,
    log,
    name,
    1 + rule.length + 3 * 7 + body.byteLength,
  )
    .u8(rule.length).binary(rule).u53(nextMs).u53(next).u53(nowMs).bytes(body).out;
}

export function encodeUnschedule(log: string, name: string): Uint8Array {
  return begin(opUnschedule, log, name, 0).out;
}

/** It appends a job if `lastMs` changes. It carries the body, because `apply` cannot wait for the disk. */
export function encodeSlot(
  log: string,
  name: string,
  from: Progress,
  to: Progress,
  body: Uint8Array,
  recorded?: Recorded,
): Uint8Array {
  const bytes = 2 * 7 * progressFields + (recorded ? 5 + 2 * 7 * recorded.runs.length : 0) + body.byteLength;
  const writer = begin(recorded ? opSlotWithRuns : opSlot, log, name, bytes);
  for (const number of [from, to].flatMap(numbersOf)) writer.u53(number);
  if (recorded) {
    writer.u8(recorded.runs.length);
    for (const number of recorded.runs.flat()) writer.u53(number);
    writer.u32(recorded.marksMax);
  }
  return writer.bytes(body).out;
}

/** The reader is after the log's name in op 31, and is left at the body. */
export function readMarksMax(reader: Reader): number {
  reader.skip(reader.u8() + 2 * 7 * progressFields);
  reader.skip(2 * 7 * reader.u8());
  return reader.u32();
}

/** With the same rule, only the value changes. */
export function schedule(
  { state: { rows }, log, position }: Target,
  reader: Reader,
  isV2: boolean,
): QueueResult {
  const [name, rule] = [reader.binary(reader.u8()), reader.binary(reader.u8())];
  const [nextMs, next, nowMs, body] = [reader.u53(), reader.u53(), reader.u53(), reader.slice(reader.left)];
  if (!reader.ok || !isValidName(name, isV2) || contentOf(body) === null) return badRequest;
  const table = tableOf(log, "schedules");
  const row = rows.get(table, name);
  if (row === undefined && rows.size(table) >= schedulesMax) return { kind: "too-many-schedules" };
  let progress = { ...progressOf(row ?? { numbers: [] }), hash: hashOf(rule, body) };
  if (row?.text !== rule) {
    // The slot may have made a job under an earlier rule, or before the schedule was deleted.
    if (next <= position.major || nextMs <= progress.passedMs) return { kind: "late" };
    progress = { ...progress, nextMs, passedMs: Math.max(progress.passedMs, nowMs) };
  }
  rows.set(table, name, [...numbersOf(progress), ...row ? runsOf(row).flat() : []], rule, body);
  return { kind: "scheduled", numbers: numbersOf(progress) };
}

export function unschedule({ state: { rows }, log }: Target, reader: Reader): QueueResult {
  const name = reader.binary(reader.u8());
  if (!reader.done) return badRequest;
  return { kind: "deleted", existed: rows.delete(tableOf(log, "schedules"), name) !== undefined };
}

/** Any number of nodes may propose a slot, and only the first command finds the progress that it expects. */
export function appendSlot(
  { state: { rows }, logs, log, jobs, position }: Target,
  reader: Reader,
  isRecorded: boolean,
): QueueResult {
  const read = (length: number): number[] => Array.from({ length }, () => reader.u53());
  const [name, expected, numbers, runs, marksMax, body] = [
    reader.binary(reader.u8()),
    read(progressFields),
    read(progressFields),
    isRecorded ? read(2 * reader.u8()) : null,
    isRecorded ? reader.u32() : 0,
    reader.slice(reader.left),
  ];
  const content = contentOf(body);
  if (!reader.ok || content === null || runs !== null && runs.length > 2 * runsMax) return badRequest;
  const table = tableOf(log, "schedules");
  const row = rows.get(table, name);
  if (row === undefined) return { kind: "late" };
  if (expected.some((number, at) => number !== row.numbers[at])) return { kind: "late" };
  rows.set(table, name, [...numbers, ...runs ?? runsOf(row).flat()], row.text, body);
  const { lastMs } = progressOf({ numbers });
  if (lastMs === progressOf(row).lastMs) return { kind: "applied" };
  const appended = logs.appendAt(position, log, [content], lastMs);
  if (isRecorded && appended !== null) {
    jobs.markScheduled(appended.first, name);
    evictMarks(rows, log, appended.first, marksMax);
  }
  return { kind: "applied" };
}

/** An existing schedule stays, so that a repeated restore repeats no slot. */
export function restoreSchedule(rows: QueueRows, row: WholeRow, isV2: boolean): void {
  const { key, numbers, text, body } = row;
  if (rows.get(row, key) !== undefined || rows.size(row) >= schedulesMax) return;
  if (!isValidName(key, isV2) || numbers.length !== progressFields || contentOf(body) === null) return;
  rows.set(row, key, numbers, text, body);
}

function isValidName(name: string, isV2: boolean): boolean {
  return (isV2 ? scheduleName : consumerName).test(name);
}

function numbersOf({ nextMs, passedMs, lastMs, earlyMs, hash }: Progress): number[] {
  return [nextMs, passedMs, lastMs, earlyMs, hash];
}

function contentOf(body: Uint8Array): Content | null {
  const reader = new Reader().reset(body);
  const type = readType(reader);
  return reader.ok && reader.left <= scheduledBytesMax ? { type, bytes: body.subarray(reader.at) } : null;
}

function begin(op: number, log: string, name: string, more: number): Writer {
  return beginForLog(op, log, 1 + name.length + more).u8(name.length).binary(name);
}
