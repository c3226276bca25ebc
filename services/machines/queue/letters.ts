/**
 * Counts a consumer's dead letters, and replays them. It has one row for each of its dead-letter logs, however many letters that
 * holds.
 *
 * Appending a letter to its queue again would deliver it to every consumer, so a replay makes it a waiting job of one, at its old
 * offset. A row for each letter would grow the memory for as long as the letters are not replayed.
 *
 *   replay: 24 · log · consumer · dead-letter log · round, cleared, next 7 bytes each · anchor · jobs u16 · each:
 *             offset 7 bytes · length u32 · record (see kept.ts)
 *
 * Only the journals of 0.4.0 have that op. Its successor:
 *
 *   replay: 36 · as 24. Before the jobs: the range of offsets whose rows in cleared.ts stay, 7 bytes each. After each job: its text in
 *             the table `ids` (length u8), which may be empty
 *
 * Names and the anchor begin with their length, u8.
 */
import type { Reader } from "../../memory/bytes.ts";
import { readRecord, type StoredRecord } from "../log/tail_run.ts";
import { badRequest } from "../machine.ts";
import { keepCleared, type OffsetRange } from "./cleared.ts";
import { beginForLog, opReplayV2 } from "./command.ts";
import { encodeKept, isRecord } from "./kept.ts";
import type { QueueResult, Target } from "./result.ts";
import type { RowsView } from "./rows.ts";
import { consumerKey } from "./state.ts";
import { tableOf } from "./tables.ts";

/** How far the replays have come in one dead-letter log. */
export interface Cursor {
  /** Rises with each change of the cursor, and each cleared letter. A replay applies only in the round that it has read, and thus once. */
  readonly round: number;
  /** How many letters were replayed or discarded. */
  readonly cleared: number;
  /** The first offset that no replay has passed. */
  readonly next: number;
  /** A hash of the record before `next`, or "". Unlike a generation, it tells a restored log from a recreated one. */
  readonly anchor: string;
}

export interface Letters extends Cursor {
  /** How many letters the consumer has written there. */
  readonly total: number;
}

export interface ReplayedJob extends StoredRecord {
  /** See `Jobs.rename`. */
  readonly names?: string;
}

interface ReplayHead {
  readonly name: string;
  readonly failures: string;
  readonly cursor: Cursor;
}

/** `failures`: a plain name, in this whole file. */
export function lettersOf(rows: RowsView, log: string, name: string, failures: string): Letters {
  const row = rows.get(tableOf(log, "letters", name), failures);
  const [total = 0, round = 0, cleared = 0, next = 0] = row?.numbers ?? [];
  return { total, round, cleared, next, anchor: row?.text ?? "" };
}

export function deadLetterLogsOf(rows: RowsView, log: string, name: string): string[] {
  return Array.from(rows.entries(tableOf(log, "letters", name)), ({ key }) => key);
}

/** `offset`: that of the new letter; null if another group has it. */
export function countLetter(target: Target, name: string, failures: string, offset: number | null): void {
  const letters = lettersOf(target.state.rows, target.log, name, failures);
  const { total, round, next } = letters;
  // Earlier letters are gone with a deleted log, or are not counted and may have been handled long ago.
  const isFirst = offset !== null && (offset === 0 || offset < next || total + round === 0);
  const cursor = isFirst ? { round: round + 1, cleared: total, next: offset, anchor: "" } : letters;
  storeLetters(target, name, failures, { ...cursor, total: total + 1 });
}

export function encodeReplay(
  log: string,
  name: string,
  failures: string,
  cursor: Cursor,
  jobs: readonly ReplayedJob[],
  kept: OffsetRange,
): Uint8Array {
  return encodeLettersOp(opReplayV2, log, { name, failures, cursor }, kept, jobs);
}

/** `numbers` precede the jobs. */
export function encodeLettersOp(
  op: number,
  log: string,
  { name, failures, cursor: { round, cleared, next, anchor } }: ReplayHead,
  numbers: readonly number[],
  jobs: readonly ReplayedJob[],
): Uint8Array {
  const records = jobs.map(encodeKept);
  const size = jobs.reduce(
    (sum, { names = "" }, at) => sum + 12 + records[at]!.byteLength + names.length,
    7 * numbers.length,
  );
  const writer = beginForLog(op, log, 26 + name.length + failures.length + anchor.length + size);
  writer.u8(name.length).binary(name).u8(failures.length).binary(failures);
  writer.u53(round).u53(cleared).u53(next).u8(anchor.length).binary(anchor).u16(jobs.length);
  for (const number of numbers) writer.u53(number);
  jobs.forEach(({ offset, names = "" }, at) => {
    writer.u53(offset).u32(records[at]!.byteLength).bytes(records[at]!).u8(names.length).binary(names);
  });
  return writer.out;
}

/** The reader is after the name of the log, and is left after the count of jobs. */
export function readReplayHead(
  reader: Reader,
): ReplayHead & { readonly count: number } {
  const [name, failures] = [reader.binary(reader.u8()), reader.binary(reader.u8())];
  const cursor = {
    round: reader.u53(),
    cleared: reader.u53(),
    next: reader.u53(),
    anchor: reader.binary(reader.u8()),
  };
  return { name, failures, cursor, count: reader.u16() };
}

/** `late` if the cursor has changed, or the consumer is gone. */
export function replayLetters(target: Target, reader: Reader, isV2: boolean): QueueResult {
  const { state, log } = target;
  const { name, failures, cursor, count } = readReplayHead(reader);
  const kept: OffsetRange | null = isV2 ? [reader.u53(), reader.u53()] : null;
  const jobs = readJobs(reader, count, isV2);
  if (jobs === null) return badRequest;
  const { total, round } = lettersOf(state.rows, log, name, failures);
  if (round !== cursor.round || state.consumers.get(consumerKey(log, name)) === undefined) {
    return { kind: "late" };
  }
  giveJobs(target, name, jobs);
  if (kept !== null) keepCleared(state.rows, log, name, failures, kept);
  storeLetters(target, name, failures, {
    ...cursor,
    total,
    round: round + 1,
    cleared: Math.min(total, cursor.cleared),
  });
  return { kind: "applied" };
}

/** Reads to the end. Null if the command is malformed. */
export function readJobs(reader: Reader, count: number, hasNames: boolean): readonly ReplayedJob[] | null {
  const jobs: ReplayedJob[] = [];
  while (jobs.length < count) {
    const [offset, body] = [reader.u53(), reader.slice(reader.u32())];
    if (!reader.ok || !isRecord(body)) return null;
    jobs.push({ ...readRecord(body, 0, offset, true), names: hasNames ? reader.binary(reader.u8()) : "" });
  }
  return reader.done ? jobs : null;
}

export function giveJobs({ jobs, position }: Target, name: string, given: readonly ReplayedJob[]): void {
  for (const job of given) {
    if (jobs.give(name, job, position.major) && job.names) jobs.rename(job.offset, job.names);
  }
}

export function storeLetters({ state, log }: Target, name: string, failures: string, letters: Letters): void {
  const { total, round, cleared, next, anchor } = letters;
  state.rows.set(tableOf(log, "letters", name), failures, [total, round, cleared, next], anchor);
}
