/**
 * Counts a consumer's dead letters, and replays them. It has one row for each of its dead-letter logs, however many letters
 * that holds (docs/design/services.md#replay).
 *
 *   replay: 24 · log · consumer · dead-letter log · round, cleared, next 7 bytes each · anchor · jobs u16 · each:
 *             offset 7 bytes · length u32 · record (see kept.ts)
 *
 * Names and the anchor begin with their length, u8.
 */
import type { Reader } from "../../memory/bytes.ts";
import { readRecord, type StoredRecord } from "../log/tail_run.ts";
import { badRequest } from "../machine.ts";
import { beginForLog, opReplay } from "./command.ts";
import { encodeKept, isRecord } from "./kept.ts";
import type { QueueResult, Target } from "./result.ts";
import type { RowsView } from "./rows.ts";
import { consumerKey } from "./state.ts";
import { tableOf } from "./tables.ts";

/** How far the replays have come in one dead-letter log. */
export interface Cursor {
  /** Rises with each change of the cursor. A replay applies only in the round that it has read, and thus once. */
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
  store(target, name, failures, { ...cursor, total: total + 1 });
}

export function encodeReplay(
  log: string,
  name: string,
  failures: string,
  { round, cleared, next, anchor }: Cursor,
  jobs: readonly StoredRecord[],
): Uint8Array {
  const records = jobs.map(encodeKept);
  const size = records.reduce((sum, { byteLength }) => sum + 11 + byteLength, 0);
  const writer = beginForLog(opReplay, log, 26 + name.length + failures.length + anchor.length + size);
  writer.u8(name.length).binary(name).u8(failures.length).binary(failures);
  writer.u53(round).u53(cleared).u53(next).u8(anchor.length).binary(anchor).u16(jobs.length);
  records.forEach((record, at) => writer.u53(jobs[at]!.offset).u32(record.byteLength).bytes(record));
  return writer.out;
}

/** The reader is after the name of the log, and is left at the first job. */
export function readReplayHead(
  reader: Reader,
): { name: string; failures: string; cursor: Cursor; count: number } {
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
export function replayLetters(target: Target, reader: Reader): QueueResult {
  const { state, log, jobs, position } = target;
  const { name, failures, cursor, count } = readReplayHead(reader);
  const records: StoredRecord[] = [];
  while (records.length < count) {
    const [offset, body] = [reader.u53(), reader.slice(reader.u32())];
    if (!reader.ok || !isRecord(body)) return badRequest;
    records.push(readRecord(body, 0, offset, true));
  }
  if (!reader.done) return badRequest;
  const { total, round } = lettersOf(state.rows, log, name, failures);
  if (round !== cursor.round || state.consumers.get(consumerKey(log, name)) === undefined) {
    return { kind: "late" };
  }
  for (const record of records) jobs.give(name, record, position.major);
  store(target, name, failures, {
    ...cursor,
    total,
    round: round + 1,
    cleared: Math.min(total, cursor.cleared),
  });
  return { kind: "applied" };
}

function store({ state, log }: Target, name: string, failures: string, letters: Letters): void {
  const { total, round, cleared, next, anchor } = letters;
  state.rows.set(tableOf(log, "letters", name), failures, [total, round, cleared, next], anchor);
}
