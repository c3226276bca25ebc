/** The consumers and delays of one group's logs, with totals that are kept up to date instead of being summed for each status. */
import type { Micros } from "../../../core/ids.ts";
import { sortedUnion } from "../../memory/sorted_union.ts";
import type { Extent } from "../log/outcome.ts";
import { orderedKey } from "../../memory/packed_map.ts";
import type { DataFiles } from "../store/data_files.ts";
import { countCancelled } from "./cancelled.ts";
import type { Due } from "./command.ts";
import type { Consumer, QueueStats } from "./consumer.ts";
import type { OffsetHeap } from "./heap.ts";
import { ObjectMap, type ObjectView } from "./object_map.ts";
import { QueueRows, type RowsView } from "./rows.ts";
import { tableOf } from "./tables.ts";

/** The memory of a row of the table `waiting`. */
const waitingBytes = 112;

export interface QueuesView {
  /** By `consumerKey`. */
  readonly consumers: ObjectView<Consumer>;
  /** Each log's delays of legacy/bounded_delays.ts, keyed by their due time. No heap is empty. */
  readonly delays: ObjectView<OffsetHeap>;
  readonly rows: RowsView;
  /** The timestamp of the last command that granted a lease, or that added a consumer or a delay. */
  readonly lastLease: number;
}

/** The state itself, whose rows have indexes. */
export interface CurrentQueues extends QueuesView {
  readonly rows: QueueRows;
}

export class QueueState implements QueuesView {
  readonly consumers: ObjectMap<Consumer> = new ObjectMap();
  readonly delays: ObjectMap<OffsetHeap> = new ObjectMap();
  readonly rows: QueueRows;
  lastLease = 0;
  /** The sum of `Consumer.reservedBytes`. */
  reservedBytes = 0;
  /** The sum of `Consumer.counted`. */
  readonly totals = { consumers: 0, unfinished: 0, retried: 0, failed: 0 };

  constructor(files: DataFiles) {
    this.rows = new QueueRows(files);
  }

  view(): QueuesView {
    return {
      consumers: this.consumers.view(),
      delays: this.delays.view(),
      rows: this.rows.view(),
      lastLease: this.lastLease,
    };
  }

  /** Returns whether the consumer existed. */
  forget(log: string, name: string): boolean {
    const consumer = this.consumers.delete(consumerKey(log, name));
    if (consumer !== undefined) this.count(log, name, consumer, null);
    return consumer !== undefined;
  }

  /** Updates a consumer's share of the totals. Without the extent of its log, it has none. */
  count(log: string, name: string, consumer: Consumer, extent: Extent | null): void {
    const { retried, failed } = consumer;
    this.#add(consumer.counted, -1);
    consumer.counted = extent &&
      { consumers: 1, unfinished: this.unfinished(log, name, consumer, extent), retried, failed };
    this.#add(consumer.counted, 1);
    this.reservedBytes -= consumer.reservedBytes;
    consumer.reservedBytes = extent === null ? 0 : this.reservedFor(log, consumer);
    this.reservedBytes += consumer.reservedBytes;
  }

  /** The number of a consumer's jobs, whether they wait or run. */
  unfinished(log: string, name: string, consumer: Consumer, { first, next }: Extent): number {
    const [{ rows }, from] = [this, Math.max(consumer.next, first)];
    const gone = consumer.openBefore(first).filter((offset) =>
      !rows.get(tableOf(log, "kept"), orderedKey(offset))
    );
    const plain = next - from + consumer.open.size - gone.length;
    if (!rows.hasJobs(log)) return plain;
    const waiting = tableOf(log, "waiting", name);
    return plain + rows.size(waiting) - rows.count(waiting, orderedKey(from)) -
      rows.size(tableOf(log, "skipped", name)) -
      countCancelled(rows, log, from, next);
  }

  /** The memory that the delayed records ahead of a consumer will take. It counts from their append, so that no take is refused for it. */
  reservedFor(log: string, { next }: Consumer): number {
    return waitingBytes * this.rows.count(tableOf(log, "delays"), orderedKey(next));
  }

  #add(stats: QueueStats | null, sign: 1 | -1): void {
    if (stats === null) return;
    this.totals.consumers += sign;
    this.totals.unfinished += sign * stats.unfinished;
    this.totals.retried += sign * stats.retried;
    this.totals.failed += sign * stats.failed;
  }
}

/** Sorts by log, and then by name. */
export function consumerKey(log: string, name: string): string {
  return `${log}\0${name}`;
}

export function logOfKey(key: string): string {
  return key.slice(0, key.lastIndexOf("\0"));
}

/** Sorted by name. */
export function* consumersOf(
  { consumers }: QueuesView,
  log: string,
): Generator<readonly [string, Consumer], void> {
  if (consumers.size === 0) return;
  for (const [key, consumer] of consumers.entries(`${log}\0`, `${log}\x01`)) {
    yield [key.slice(log.length + 1), consumer];
  }
}

/** The records of a log from `first` on that were appended with a delay and are not due at `now`, by offset. */
export function delayedIn({ delays }: QueuesView, log: string, first: number, now: Micros): readonly Due[] {
  return delays.get(log)?.entries().filter(([offset, due]) => offset >= first && due > now) ?? [];
}

/** The logs that have consumers, delays or rows, sorted. */
export function queueNames(view: QueuesView, from?: string): Iterable<string> {
  return sortedUnion([withConsumers(view, from), view.delays.keys(from), view.rows.logs(from)]);
}

function* withConsumers({ consumers }: QueuesView, from?: string): Generator<string, void> {
  let last = "";
  for (const key of consumers.keys(from)) if (logOfKey(key) !== last) yield last = logOfKey(key);
}
