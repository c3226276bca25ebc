/**
 * The state of queues in a backup. As far as it fits, it has the form that `Log.delay` and `Consumer.seek` accept, which all releases
 * restore. The rest are pages of rows for `JobLog.restoreJobs`, with due times in Unix milliseconds.
 */
import type { Micros } from "../../core/ids.ts";
import type { Times } from "../../core/timekeeper.ts";
import type { Delay } from "../api.ts";
import { unixMs } from "../call/time.ts";
import { restoreConsumer } from "../machines/log/names.ts";
import { forgottenOf } from "../machines/queue/forgotten.ts";
import { withoutRuns } from "../machines/queue/schedules.ts";
import type { Consumer } from "../machines/queue/consumer.ts";
import { postponedMark, rowsPerStep } from "../machines/queue/jobs.ts";
import { dueTraits } from "../machines/queue/restore.ts";
import type { ItemSource } from "../machines/queue/rows.ts";
import { consumerKey, consumersOf, delayedIn, type QueuesView } from "../machines/queue/state.ts";
import {
  encodeRows,
  offsetOf,
  type QueueRow,
  type Table,
  tableLayouts,
  tableOf,
  type WholeRow,
} from "../machines/queue/tables.ts";
import { orderedKey } from "../memory/packed_map.ts";
import { toBase64 } from "../memory/text.ts";
import { delayOf } from "./delays.ts";
import { cursorBodyOf } from "./letter_backup.ts";

/** Stands for the log in a page, since a restored log has another generation. */
export const anyLog = "-";
/** A page has one record of the largest size, or less. */
export const jobPageBytesMax: number = 3 << 19;
/** A block of a backup has at most 100 000 CBOR items. A delay or a `needed` takes five, and an offset in `unfinished` one. */
export const listedMax = { delays: 19_000, waiting: 16_660 } as const;
const neededMax = 900;

/** With its `dueTraits`. */
type Due = readonly [offset: number, due: Micros, traits?: number];

/** The progress of a consumer. */
export interface BackedUpConsumer {
  readonly name: string;
  readonly next: number;
  readonly unfinished: readonly number[];
  /** The unfinished records that are delayed. Absent if there are none. */
  readonly delays?: readonly Delay[];
  /** A digit for each of `delays`, with its `dueTraits`. Absent if all are 0. */
  readonly traits?: string;
  /** A page with the counts of its dead letters, in base64. */
  readonly letters?: string;
}

export interface BackedUpQueue {
  readonly consumers: readonly BackedUpConsumer[];
  /** The records that were appended with a delay and are not due yet. Absent if there are none. */
  readonly delays?: readonly Delay[];
  /** As those of a consumer. */
  readonly traits?: string;
  /** There is more, in pages. */
  readonly hasJobs?: true;
  /** Where each consumer's unfinished jobs begin. A restore needs that before the records. Absent without consumers, or with very many. */
  readonly needed?: readonly { readonly name: string; readonly offset: number }[];
  /** The names of forgotten consumers. Absent if there are none. */
  readonly forgotten?: readonly string[];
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
  const later = (dues: readonly Due[]) => delaysOf(dues.filter(([, due]) => due > now), times);
  const consumers = Array.from(consumersOf(queue, log), ([name, { next, open }]): BackedUpConsumer => {
    const dues = [
      ...Array.from(
        open,
        ([offset, { isBack, due, tries }]): Due => [offset, isBack ? due : 0, tries > 0 ? dueTraits.own : 0],
      ),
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
  const needed = consumers.length > neededMax ? [] : consumers.map(({ name, next, unfinished }) => {
    const [paged] = queue.rows.entries(tableOf(log, "waiting", name), orderedKey(first));
    const listed = unfinished.find((offset) => offset >= first) ?? next;
    return { name, offset: Math.min(listed, paged === undefined ? next : offsetOf(paged.key)) };
  });
  const forgotten = forgottenOf(queue.rows, log).map(({ name }) => name);
  return {
    consumers,
    ...later(delays),
    ...hasJobs && { hasJobs },
    ...needed.length > 0 && { needed },
    ...forgotten.length > 0 && { forgotten },
  };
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
    bytes: encodeRows(converted(rows.map(withoutRuns).map(withTraits), anyLog, (due) => unixMs(due, times))),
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

/** The ids give the offsets, and attempts start anew after a restore. */
function isPaged({ kind, consumer }: Table): boolean {
  if (consumer === restoreConsumer) return false;
  return kind !== "offsets" && kind !== "reasons" && kind !== "endings" && kind !== "adopted" &&
    kind !== "forgotten";
}

/** Whether `queueOf` lists the table. */
function isListed({ rows, delays, consumers }: QueuesView, table: Table): boolean {
  const { log, consumer, kind } = table;
  if (kind === "letters") return rows.size(table) <= rowsPerStep;
  if (kind !== "delays" && kind !== "waiting") return false;
  const others = kind === "delays" ? delays.get(log) : consumers.get(consumerKey(log, consumer))?.open;
  return rows.size(table) + (others?.size ?? 0) <= listedMax[kind];
}

function listed(queue: QueuesView, table: Table): readonly Due[] {
  if (queue.rows.size(table) === 0 || !isListed(queue, table)) return [];
  return Array.from(queue.rows.entries(table), (row) => [offsetOf(row.key), row.numbers[0]!, traitsOf(row)]);
}

/** For a row of the table `delays` or `waiting`. */
function traitsOf({ numbers: [, begun, , tries = 0], text }: QueueRow): number {
  if (tries > 0 || text === postponedMark) return dueTraits.own;
  return begun === 0 ? dueTraits.fixed : 0;
}

function withTraits(row: WholeRow): WholeRow {
  if (row.kind !== "delays" && row.kind !== "waiting") return row;
  return { ...row, numbers: row.numbers.with(1, traitsOf(row)) };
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
  return [...open].sort(([a], [b]) => a - b).flatMap(([offset, { isBack, due, lease, tries }]) => {
    const key = orderedKey(offset);
    if (rows.get(tableOf(log, "kept"), key) === undefined) return [];
    return {
      ...tableOf(log, "waiting", name),
      key,
      numbers: [isBack ? due : lease, lease, 0, tries],
      text: "",
      body: new Uint8Array(0),
    };
  });
}

/** Of the numbers of a timed row, only the due time and its traits mean something in another cluster. */
export function converted(
  rows: readonly WholeRow[],
  log: string,
  dueOf: (due: number) => number,
): readonly WholeRow[] {
  return rows.map((row) => ({
    ...row,
    log,
    numbers: tableLayouts[row.kind].isTimed
      ? row.numbers.map((due, at) => at === 0 ? dueOf(due) : at === 1 ? due : 0)
      : row.numbers,
  }));
}

function delaysOf(dues: readonly Due[], times: Times): Pick<BackedUpQueue, "delays" | "traits"> {
  const traits = dues.map(([, , traits = 0]) => traits);
  return {
    ...dues.length > 0 && { delays: dues.map(([offset, due]) => delayOf([offset, due], times)) },
    ...traits.some((one) => one !== 0) && { traits: traits.join("") },
  };
}
