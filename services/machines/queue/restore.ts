/**
 * Gives jobs the state that they have in a backup (docs/reference/backups.md#queues):
 *
 *   begin: 39 · log · mode u8 · end, known 7 bytes each
 *   place: 40 · log · consumer · keeps u8 · from, end 7 bytes each
 *   rows:  42 · as 20
 *
 * `end` is the log's next offset in the backup, and later jobs stay as they are. The consumer `restoreConsumer` owns all that is
 * temporary, so forgetting it ends a restore: the records that are kept aside in case a consumer needs them, and the table `restoring`.
 */
import type { Micros } from "../../../core/ids.ts";
import type { Reader } from "../../memory/bytes.ts";
import { orderedKey } from "../../memory/packed_map.ts";
import { consumerName, restoreConsumer } from "../log/names.ts";
import { readRecord } from "../log/tail_run.ts";
import { badRequest } from "../machine.ts";
import { cancelledIn, countCancelled, setCancelled } from "./cancelled.ts";
import { dropCleared } from "./cleared.ts";
import { beginForLog, opBeginRestore, opPlaceConsumer } from "./command.ts";
import type { Consumer } from "./consumer.ts";
import { forgottenAt, rememberForgotten } from "./forgotten.ts";
import { postponedMark, rowsPerStep } from "./jobs.ts";
import { encodeKept, isRecord } from "./kept.ts";
import { isPausedByRestore, restoringOf } from "./restoring.ts";
import type { QueueResult, Target } from "./result.ts";
import { isMark, restoreMark } from "./schedule_marks.ts";
import { restoreSchedule } from "./schedules.ts";
import { consumerKey } from "./state.ts";
import { offsetOf, readRows, tableLayouts, tableOf, type WholeRow } from "./tables.ts";
import { ensureConsumer } from "./take.ts";

/**
 * Each does what the earlier ones do, and its index is in commands. `hold` suspends retention, and `pause` the takes. `reset` drops the
 * delays and cancellations before `end`.
 */
export const restoreModes = ["hold", "pause", "reset"] as const;
export type RestoreMode = typeof restoreModes[number];

/** The bits of the second number of a timed row, in backups and in op 42. */
export const dueTraits = {
  /** It was given as a time, so a leap of the clock does not extend it. */
  fixed: 1,
  /** It is a retry's or a postponement's, so no new consumer inherits it. */
  own: 2,
  /** The consumer has this job although its record is cancelled: it ran at that time, or was replayed later. */
  uncancelled: 4,
} as const;

/** `known`: the log's next offset before the restore. */
export function encodeBeginRestore(log: string, mode: RestoreMode, end: number, known: number): Uint8Array {
  return beginForLog(opBeginRestore, log, 15).u8(restoreModes.indexOf(mode)).u53(end).u53(known).out;
}

/** `keeps`: a consumer with progress stays as it is. */
export function encodePlace(
  log: string,
  name: string,
  keeps: boolean,
  from: number,
  end: number,
): Uint8Array {
  return beginForLog(opPlaceConsumer, log, 16 + name.length).u8(name.length).binary(name).u8(Number(keeps))
    .u53(from).u53(end).out;
}

/** The result's `next` is the `known` of the first attempt, if that was interrupted. */
export function beginRestore(target: Target, reader: Reader): QueueResult {
  const { state: { rows }, logs, log } = target;
  const [mode, end, known] = [restoreModes[reader.u8()], reader.u53(), reader.u53()];
  if (!reader.done || mode === undefined) return badRequest;
  hold(target).next = logs.extent(log).first;
  if (mode !== "hold") pause(target, known);
  if (mode === "reset" && !resetLog(target, end)) return { kind: "partial" };
  return { kind: "sought", next: rows.get(restoringOf(log), "")?.numbers[0] ?? known };
}

/**
 * Ends the consumer's jobs before `end`; rows then add those of the backup. It moves to `from`, unless it has reached later jobs,
 * which would then run again. `late` if it is kept.
 */
export function placeConsumer(target: Target, reader: Reader): QueueResult {
  const { state: { rows, consumers }, logs, log, jobs } = target;
  const [name, keeps, from, end] = [
    reader.binary(reader.u8()),
    reader.u8() === 1,
    reader.u53(),
    reader.u53(),
  ];
  if (!reader.done || !consumerName.test(name) || name === restoreConsumer || from > end) return badRequest;
  const { first, next } = logs.extent(log);
  if (end > next) return { kind: "past-tail", next };
  const existing = consumers.get(consumerKey(log, name));
  // What an interrupted restore has done is no progress.
  const isBegun = rows.get(restoringOf(log), name) !== undefined;
  // Retention passes records only after every consumer has, so a seek may have left no other trace.
  const isAhead = from < first && (rows.get(restoringOf(log), "")?.numbers[0] ?? end) >= end;
  if (keeps && existing && !isBegun && (isAhead || hasProgress(target, name, existing))) {
    return { kind: "late" };
  }
  pause(target, next);
  rows.set(restoringOf(log), name, [0]);
  const consumer = ensureConsumer(target, name, target.position.major);
  if (rows.size(tableOf(log, "inherits", name)) > 0) jobs.beginInheriting(name, end);
  if (!jobs.inherit(name, consumer) || !endJobs(target, name, consumer, end)) return { kind: "partial" };
  consumer.next = Math.max(first, consumer.next > end ? consumer.next : from);
  return { kind: "sought", next: consumer.next };
}

/** Adds rows of a backup. They come from a client, so those that would break an invariant of `Jobs` are skipped. */
export function restoreRows(target: Target, reader: Reader, isV2: boolean): QueueResult {
  const rows = readRows(reader, target.log);
  if (rows === null || rows.some(({ kind, body }) => kind === "kept" && !isRecord(body))) return badRequest;
  const { next } = target.logs.extent(target.log);
  if (
    rows.some(({ kind, key }) =>
      tableLayouts[kind].isByOffset && kind !== "cancelled" && offsetOf(key) >= next
    )
  ) {
    return { kind: "past-tail", next };
  }
  for (const row of rows) (isV2 ? restoreRowV2 : restoreRow)(target, row);
  return { kind: "applied" };
}

function restoreRowV2(target: Target, row: WholeRow): void {
  const { state: { consumers }, logs, log, jobs, position: { major: now } } = target;
  const [offset, { first }] = [offsetOf(row.key), logs.extent(log)];
  const consumerOf = (name: string): Consumer | undefined => consumers.get(consumerKey(log, name));
  const [due = 0, traits = 0] = row.numbers;
  const begun = (traits & dueTraits.fixed) === 0 ? now : 0;
  if (row.consumer === restoreConsumer) return;
  if (isMark(row)) return restoreMark(target, row);
  switch (row.kind) {
    case "schedules":
      return restoreSchedule(target.state.rows, row, true);
    case "forgotten":
      if (!consumerName.test(row.key) || consumerOf(row.key) || forgottenAt(target, row.key)) return;
      return rememberForgotten(target, row.key);
    case "kept":
      restoreRow(target, row);
      if (offset >= first || !consumerOf(restoreConsumer)) return;
      hold(target).next = first;
      return jobs.wait(restoreConsumer, offset, { due: now, lease: 0, tries: 0 }, now);
    case "skipped":
    case "hastened":
      if (offset < Math.max(first, consumerOf(row.consumer)?.next ?? Infinity)) return;
      if (jobs.dueOf(offset) === Infinity) return;
      break;
    case "delays":
      if (offset >= first) jobs.delay(offset, due, begun);
      return;
    case "waiting":
      if (jobs.dueOf(offset) === Infinity && (traits & dueTraits.uncancelled) === 0) return;
      return restoreWaiting(target, row.consumer, offset, {
        due: due || now,
        begun,
        mark: (traits & dueTraits.own) === 0 ? "" : postponedMark,
      });
  }
  restoreRow(target, row);
}

function restoreRow(target: Target, row: WholeRow): void {
  const { state: { rows, consumers }, logs, log, jobs, position } = target;
  const [offset, now, { first, next }] = [offsetOf(row.key), position.major, logs.extent(log)];
  const consumer = consumers.edit(consumerKey(log, row.consumer));
  if (row.consumer !== "" && consumer === undefined) return;
  switch (row.kind) {
    case "delays":
      if (offset >= first) jobs.delay(offset, row.numbers[0]!, now);
      return;
    case "waiting":
      return restoreWaiting(target, row.consumer, offset, { due: row.numbers[0]!, begun: now, mark: "" });
    case "ids": {
      // In the cluster that was backed up, a later job may have the id by now.
      const isUsed = rows.get(row, row.key) ?? rows.get(tableOf(log, "offsets"), row.text);
      if (!isUsed && !jobs.isGone(offset) && jobs.dueOf(offset) < Infinity) {
        jobs.identify(offset, row.text, now);
      }
      return;
    }
    // The first follows from the ids, and attempts start anew after a restore.
    case "offsets":
    case "reasons":
    case "endings":
      return;
    // Op 20 cannot add these.
    case "forgotten":
    case "restoring":
      return;
    case "letters":
      // The backup's own rows follow its cursor.
      dropCleared(rows, log, row.consumer, row.key);
      break;
    case "schedules":
      return restoreSchedule(rows, row, false);
    case "cancelled":
      return setCancelled(rows, log, cancelledIn(row).filter((one) => one >= first && one < next));
    case "kept":
      if (!jobs.isGone(offset)) return;
      // Like every restored record, it gets a position of this cluster.
      return rows.set(
        row,
        row.key,
        [],
        "",
        encodeKept({ ...readRecord(row.body, 0, offset, true), position }),
      );
  }
  rows.set(row, row.key, row.numbers, row.text, row.body);
}

function restoreWaiting(
  { state: { consumers }, logs, log, jobs }: Target,
  name: string,
  offset: number,
  { due, begun, mark }: { readonly due: Micros; readonly begun: Micros; readonly mark: string },
): void {
  const consumer = consumers.edit(consumerKey(log, name));
  if (consumer === undefined) return;
  // The program may have created the consumer before the restore.
  consumer.next = Math.max(consumer.next, logs.extent(log).first);
  if (offset >= consumer.next || consumer.open.has(offset) || jobs.isGone(offset)) return;
  jobs.wait(name, offset, { due, lease: 0, tries: 0 }, begun, mark);
}

function hold(target: Target): Consumer {
  const consumer = ensureConsumer(target, restoreConsumer, 0);
  target.state.rows.delete(tableOf(target.log, "inherits", restoreConsumer), "");
  // A checkpoint omits queues while this is 0.
  target.state.lastLease = target.position.major;
  return consumer;
}

function pause(target: Target, known: number): void {
  const { state: { rows }, log } = target;
  hold(target);
  if (!isPausedByRestore(rows, log)) rows.set(restoringOf(log), "", [known]);
}

/** Returns false if it has to be repeated. */
function resetLog({ state: { rows }, log }: Target, end: number): boolean {
  let steps = rowsPerStep;
  for (const { key } of rows.entries(tableOf(log, "delays"), "", orderedKey(end))) {
    if (steps-- === 0) return false;
    rows.delete(tableOf(log, "delays"), key);
  }
  for (const row of rows.entries(tableOf(log, "cancelled"))) {
    const offsets = cancelledIn(row);
    if (offsets[0]! >= end) break;
    if (steps-- === 0) return false;
    rows.delete(tableOf(log, "cancelled"), row.key);
    setCancelled(rows, log, offsets.filter((offset) => offset >= end));
  }
  return true;
}

/** Whether a worker has tried one of its jobs, or a seek or a cancellation has ended one. An idle worker only passes delayed records. */
function hasProgress({ state: { rows }, logs, log }: Target, name: string, consumer: Consumer): boolean {
  const { done, failed, retried, open } = consumer;
  if (done + failed + retried + rows.size(tableOf(log, "reasons", name)) > 0) return true;
  if (rows.size(tableOf(log, "skipped", name)) > 0) return true;
  const { first } = logs.extent(log);
  const next = Math.max(first, consumer.next);
  let left = rows.count(tableOf(log, "waiting", name), orderedKey(first), orderedKey(next)) +
    countCancelled(rows, log, first, next);
  for (const [offset, { tries }] of open) {
    if (tries > 0) return true;
    if (offset >= first) left++;
  }
  return left < next - first;
}

/** Returns false if it has to be repeated. */
function endJobs(
  { state: { rows }, log, jobs }: Target,
  name: string,
  consumer: Consumer,
  end: number,
): boolean {
  for (const offset of [...consumer.open.keys()].sort((a, b) => a - b)) {
    if (offset < end) jobs.end(name, consumer, offset);
  }
  let steps = rowsPerStep;
  for (const kind of ["waiting", "skipped", "hastened"] as const) {
    const table = tableOf(log, kind, name);
    for (const { key } of rows.entries(table, "", orderedKey(end))) {
      if (steps-- === 0) return false;
      if (kind === "waiting") jobs.end(name, consumer, offsetOf(key));
      else rows.delete(table, key);
    }
  }
  return true;
}
