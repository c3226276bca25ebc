/**
 * The unfinished jobs of one consumer in each state, read from indexes.
 *
 * Waiting jobs come after the other live ones, so that a job which becomes due between two pages is not missed.
 */
import type { Micros } from "../../../core/ids.ts";
import type { Consumer } from "../../machines/queue/consumer.ts";
import { jobOfOpen, type LiveJob, liveJob, type QueueAt } from "../../machines/queue/one_job.ts";
import { offsetOf, tableOf } from "../../machines/queue/tables.ts";
import { orderedKey } from "../../memory/packed_map.ts";
import { firstPlain } from "../unreached.ts";

/**
 * The parts of a listing. Time moves a job only to a later one, so that none is missed between two pages. Jobs that wait are either
 * `due`, or `unreached` records without a delay.
 */
export const sections = ["running", "backing-off", "delayed", "due", "unreached"] as const;
export type Section = typeof sections[number];

/** Orders the jobs of a section. */
export type Rank = readonly [time: Micros, offset: number];

/** Without `job`, the index had an entry that is not one of this section. The caller counts those too, to bound its work. */
export interface Visit {
  readonly rank: Rank;
  readonly job: LiveJob | undefined;
}

/** From the rank `from` on. The state must not change during the iteration. */
export function visitsOf(
  queue: QueueAt,
  name: string,
  consumer: Consumer,
  section: Section,
  from: Rank,
): Iterable<Visit> {
  if (section === "unreached") return unreached(queue, name, consumer, from[1]);
  const state = section === "due" ? "waiting" : section;
  const open = Array.from(consumer.open, ([offset, one]) => jobOfOpen(offset, one, queue.now))
    .filter((job) => job.state === state && !queue.jobs.isGone(job.offset))
    .map((job): Visit => ({ rank: [state === "running" ? job.lease : job.due, job.offset], job }));
  if (section === "running") return sorted(open, from);
  const start: Rank = section === "due" || from[0] > queue.now ? from : [queue.now + 1, 0];
  const sources = [sorted(open, start)];
  if (section === "due" && from[0] === 0) sources.push(hastened(queue, name, from[1]));
  if (section !== "delayed") sources.push(waiting(queue, name, consumer, start, true));
  if (section !== "backing-off") {
    sources.push(waiting(queue, name, consumer, start, false), ...delays(queue, name, consumer, start));
  }
  return merged(sources, section === "due" ? queue.now : Infinity);
}

function* waiting(
  { state: { rows }, log, jobs, now }: QueueAt,
  name: string,
  consumer: Consumer,
  from: Rank,
  areTried: boolean,
): Generator<Visit, void> {
  for (const { key, numbers } of rows.byDueFrom(tableOf(log, "waiting", name), areTried, ...from)) {
    const offset = offsetOf(key);
    const open = jobs.waiting(name, consumer, offset);
    yield { rank: [numbers[0]!, offset], job: open && jobOfOpen(offset, open, now) };
  }
}

/** The log's delayed records. Those that the consumer has reached have rows of their own, which the merge finds at the same pace. */
function delays(queue: QueueAt, name: string, { next }: Consumer, from: Rank): readonly Iterable<Visit>[] {
  const { state: { rows, delays }, log, jobs } = queue;
  const visit = (offset: number, due: Micros): Visit => ({
    rank: [due, offset],
    job: offset >= next && jobs.exceptionFor(name, offset) === undefined
      ? liveJob(queue, name, offset)
      : undefined,
  });
  function* ofTable(): Generator<Visit, void> {
    for (const { key, numbers } of rows.byDueFrom(tableOf(log, "delays"), false, ...from)) {
      yield visit(offsetOf(key), numbers[0]!);
    }
  }
  const bounded = (delays.get(log)?.entries() ?? []).filter(([offset, due]) =>
    offset >= next && due > queue.now
  );
  return [
    sorted(bounded.map(([offset, due]) => visit(offset, due)), from),
    rows.count(tableOf(log, "delays"), orderedKey(next)) === 0 ? [] : ofTable(),
  ];
}

/** They come first, because a take that reaches one makes it due at that time, and must not move it behind a cursor. */
function* hastened(queue: QueueAt, name: string, from: number): Generator<Visit, void> {
  for (const { key } of queue.state.rows.entries(tableOf(queue.log, "hastened", name), orderedKey(from))) {
    const offset = offsetOf(key);
    yield { rank: [0, offset], job: liveJob(queue, name, offset) };
  }
}

function* unreached(queue: QueueAt, name: string, consumer: Consumer, from: number): Generator<Visit, void> {
  const { first, next } = queue.logs.extent(queue.log);
  const nextPlain = firstPlain(queue, next);
  for (let offset = Math.max(from, consumer.next, first);; offset++) {
    offset = nextPlain(offset);
    if (offset >= next) return;
    // `hastened` has it, even if its delay has ended since.
    const isHastened = queue.jobs.exceptionFor(name, offset) === "hastened";
    yield { rank: [0, offset], job: isHastened ? undefined : liveJob(queue, name, offset) };
  }
}

function compare(a: Rank, b: Rank): number {
  return a[0] - b[0] || a[1] - b[1];
}

function sorted(visits: readonly Visit[], from: Rank): Iterable<Visit> {
  return visits.filter(({ rank }) => compare(rank, from) >= 0).sort((a, b) => compare(a.rank, b.rank));
}

/** Ends after the time `until`. Entries with the same rank are one visit, since a cursor cannot stand between them. */
function* merged(sources: readonly Iterable<Visit>[], until: Micros): Generator<Visit, void> {
  const iterators = sources.map((source) => source[Symbol.iterator]());
  const heads: (Visit | undefined)[] = iterators.map((iterator) => iterator.next().value);
  for (;;) {
    const [rank] = heads.flatMap((head) => head ? [head.rank] : []).sort(compare);
    if (rank === undefined || rank[0] > until) return;
    let job: LiveJob | undefined;
    heads.forEach((head, at) => {
      if (head === undefined || compare(head.rank, rank) !== 0) return;
      job ??= head.job;
      heads[at] = iterators[at]!.next().value;
    });
    yield { rank, job };
  }
}
