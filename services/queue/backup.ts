/**
 * The state of queues in a backup. As far as it fits, it has the form that `Log.delay` and `Consumer.seek` accept, which all releases
 * restore. The rest are pages of rows for `JobLog.restoreJobs`, with due times in Unix milliseconds.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Micros } from "../../core/ids.ts";
import { formatPosition } from "../../core/position.ts";
import type { Times } from "../../core/timekeeper.ts";
import type { CallOptions, Delay, JobsRestored } from "../api.ts";
import type { Context } from "../call/context.ts";
import { checkTimed, unixMs } from "../call/time.ts";
import { orderFor, withoutConsistency } from "../log/find.ts";
import { queueService } from "../machines/command.ts";
import { type Due, encodeRestoreRows } from "../machines/queue/command.ts";
import { withoutRuns } from "../machines/queue/schedules.ts";
import { type Consumer, delayedMax } from "../machines/queue/consumer.ts";
import { rowsPerStep } from "../machines/queue/jobs.ts";
import { isRecord } from "../machines/queue/kept.ts";
import type { QueueResult } from "../machines/queue/machine.ts";
import type { ItemSource } from "../machines/queue/rows.ts";
import { consumerKey, consumersOf, delayedIn, type QueuesView } from "../machines/queue/state.ts";
import {
  encodeRows,
  offsetOf,
  readRows,
  type Table,
  tableLayouts,
  tableOf,
  type WholeRow,
} from "../machines/queue/tables.ts";
import { Reader } from "../memory/bytes.ts";
import { orderedKey } from "../memory/packed_map.ts";
import { toBase64 } from "../memory/text.ts";
import { delayOf, stampAt } from "./delays.ts";
import { cursorBodyOf, withAdoptions } from "./letter_backup.ts";
import { restoringOp } from "./schedule/calls.ts";

/** Stands for the log in a page, since a restored log has another generation. */
const anyLog = "-";
/** A page has one record of the largest size, or less. */
export const jobPageBytesMax: number = 3 << 19;

/** The progress of a consumer. */
export interface BackedUpConsumer {
  readonly name: string;
  readonly next: number;
  readonly unfinished: readonly number[];
  /** The unfinished records that are delayed. Absent if there are none. */
  readonly delays?: readonly Delay[];
  /** A page with the counts of its dead letters, in base64. Earlier releases ignore it here, and would refuse a block. */
  readonly letters?: string;
}

export interface BackedUpQueue {
  readonly consumers: readonly BackedUpConsumer[];
  /** The records that were appended with a delay and are not due yet. Absent if there are none. */
  readonly delays?: readonly Delay[];
  /** There is more, in pages. */
  readonly hasJobs?: true;
}

export interface JobPage {
  /** Absent if the rows belong to the log. */
  readonly consumer?: string;
  readonly bytes: Uint8Array;
}

/** `log`: the stored name. `first`: its first offset. */
export function queueOf(
  queue: QueuesView,
  log: string,
  first: number,
  now: Micros,
  times: Times,
): BackedUpQueue {
  const later = (dues: readonly Due[]) =>
    ifAny(dues.filter(([, due]) => due > now).map((due) => delayOf(due, times)));
  const consumers = Array.from(consumersOf(queue, log), ([name, { next, open }]): BackedUpConsumer => {
    const dues = [
      ...Array.from(open, ([offset, { isBack, due }]): Due => [offset, isBack ? due : 0]),
      ...listed(queue, tableOf(log, "waiting", name)).filter(([offset]) => offset < next),
    ].sort(([a], [b]) => a - b);
    return {
      name,
      next,
      unfinished: dues.map(([offset]) => offset),
      ...later(dues),
      ...lettersOf(queue, tableOf(log, "letters", name), now),
    };
  });
  const hasJobs = [...queue.rows.tables(log)].some((table) => isPaged(table) && !isListed(queue, table));
  const delays = [...delayedIn(queue, log, first, now), ...listed(queue, tableOf(log, "delays"))];
  return { consumers, ...later(delays), ...hasJobs && { hasJobs } };
}

/** What `queueOf` lacks, and the jobs before `first`: a seek cannot restore those, since their records come after it. */
export async function* jobPagesOf(
  queue: QueuesView,
  log: string,
  first: number,
  source: ItemSource,
  times: Times,
): AsyncGenerator<JobPage, void> {
  const pageOf = (rows: readonly WholeRow[]): JobPage => ({
    ...rows[0]!.consumer !== "" && { consumer: rows[0]!.consumer },
    bytes: encodeRows(converted(rows.map(withoutRuns), anyLog, (due) => unixMs(due, times))),
  });
  const isWanted = (table: Table): boolean =>
    isPaged(table) && (table.kind === "waiting" || !isListed(queue, table));
  for await (const page of queue.rows.pages(log, source, isWanted)) {
    const rows = isListed(queue, page[0]!) ? page.filter(({ key }) => offsetOf(key) < first) : page;
    if (rows.length > 0) yield pageOf(rows);
  }
  for (const [name, consumer] of consumersOf(queue, log)) {
    for (const rows = openAside(queue, log, name, consumer); rows.length > 0;) {
      yield pageOf(rows.splice(0, rowsPerStep));
    }
  }
}

/** See `JobLog.restoreJobs`. */
export async function restoreJobs(
  context: Context,
  name: string,
  page: Uint8Array,
  options: CallOptions | undefined,
): Promise<JobsRestored> {
  const what = (): string => `restore the jobs of log "${name}"`;
  const refusal = (why: string): CarillonError =>
    new CarillonError("bad-request", `Cannot ${what()}: ${why}`);
  checkTimed(context, what());
  const isPage = page instanceof Uint8Array && page.byteLength <= jobPageBytesMax;
  const rows = isPage ? readRows(new Reader().reset(page), anyLog) : null;
  if (
    rows === null || rows.length > rowsPerStep ||
    rows.some(({ kind, body }) => kind === "kept" && !isRecord(body))
  ) {
    throw refusal("these are not the bytes of a backup's J block");
  }
  const dueOf = (ms: number): Micros => stampAt(ms, context.times());
  const restored = await withAdoptions(context, rows, options);
  const op = await restoringOp(context, rows, what, options);
  const { log, reply: { result, position } } = await orderFor<QueueResult>(context, name, {
    service: queueService,
    encode: (log) => encodeRestoreRows(log.name, encodeRows(converted(restored, log.name, dueOf)), op),
    what,
    options: withoutConsistency(options),
  });
  if (result.kind === "past-tail") {
    throw refusal(`it ends at offset ${result.next}; restore its records first`);
  }
  const jobs = context.replicas.queues.get(log.home)?.machine.jobs(log.name);
  const missing = rows.filter(({ kind, key }) => kind === "waiting" && jobs?.isGone(offsetOf(key))).length;
  return { missing, position: formatPosition(position) };
}

/** The ids give the offsets, and attempts start anew after a restore. */
function isPaged({ kind }: Table): boolean {
  return kind !== "offsets" && kind !== "reasons" && kind !== "endings" && kind !== "adopted" &&
    kind !== "forgotten";
}

/** Whether `queueOf` lists the table. */
function isListed({ rows, delays, consumers }: QueuesView, table: Table): boolean {
  const { log, consumer, kind } = table;
  if (kind === "letters") return rows.size(table) <= rowsPerStep;
  if (kind !== "delays" && kind !== "waiting") return false;
  const others = kind === "delays" ? delays.get(log) : consumers.get(consumerKey(log, consumer))?.open;
  return rows.size(table) + (others?.size ?? 0) <= delayedMax;
}

function listed(queue: QueuesView, table: Table): readonly Due[] {
  if (queue.rows.size(table) === 0 || !isListed(queue, table)) return [];
  return Array.from(queue.rows.entries(table), ({ key, numbers }) => [offsetOf(key), numbers[0]!]);
}

function lettersOf(queue: QueuesView, table: Table, now: Micros): Pick<BackedUpConsumer, "letters"> {
  if (queue.rows.size(table) === 0 || !isListed(queue, table)) return {};
  const rows = Array.from(
    queue.rows.entries(table),
    (row) => ({ ...table, ...row, log: anyLog, body: cursorBodyOf(now) }),
  );
  return { letters: toBase64(encodeRows(rows)) };
}

/** The open jobs whose records are kept aside, as waiting ones. */
function openAside({ rows }: QueuesView, log: string, name: string, { open }: Consumer): WholeRow[] {
  return [...open].sort(([a], [b]) => a - b).flatMap(([offset, { isBack, due, lease }]) => {
    const key = orderedKey(offset);
    if (rows.get(tableOf(log, "kept"), key) === undefined) return [];
    return {
      ...tableOf(log, "waiting", name),
      key,
      numbers: [isBack ? due : lease, 0, 0, 0],
      text: "",
      body: new Uint8Array(0),
    };
  });
}

/** Of the numbers of a timed row, only the due time means something in another cluster. */
function converted(
  rows: readonly WholeRow[],
  log: string,
  dueOf: (due: number) => number,
): readonly WholeRow[] {
  return rows.map((row) => ({
    ...row,
    log,
    numbers: tableLayouts[row.kind].isTimed
      ? row.numbers.map((due, at) => at === 0 ? dueOf(due) : 0)
      : row.numbers,
  }));
}

function ifAny(delays: readonly Delay[]): { readonly delays?: readonly Delay[] } {
  return delays.length === 0 ? {} : { delays };
}
