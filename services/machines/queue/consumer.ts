/**
 * The state of one consumer of a log: the offset up to which records have been delivered, and which of those are
 * unfinished. All others below that offset are finished, or wait in a table (jobs.ts).
 */
import type { Micros } from "../../../core/ids.ts";
import { OffsetHeap } from "./heap.ts";

/** An unfinished record that was delivered, or skipped because it is delayed. */
export interface Open {
  /** The timestamp of the command that last delivered it. Older leases are stale. */
  readonly lease: Micros;
  /** It may be redelivered from this timestamp on. */
  readonly due: Micros;
  /** The number of delivery attempts. */
  readonly tries: number;
  /** No worker holds it: it was given back, or has not been delivered yet. */
  readonly isBack: boolean;
  /** How many leases in a row have expired while it ran; see crashes.ts. Absent if none has. */
  readonly crashes?: number;
  /** Its worker has yet to report that it starts the job. */
  readonly isUnstarted?: true;
  /** When its worker reported that. Like the next, it is not in checkpoints. */
  readonly startedAt?: Micros;
  /** When a worker last set `due`. It is not in checkpoints, so no command may depend on it. */
  readonly settledAt?: Micros;
}

/** The maximum of open records per consumer. At this limit, it gets only redeliveries. */
export const openMax = 10_000;
/** A log may have this many delays of legacy/bounded_delays.ts, and one call may set as many. They do not count towards `openMax`. */
export const delayedMax = 50_000;

export interface QueueStats {
  readonly consumers: number;
  /** Records that wait for a consumer or are being worked on, counted once for each consumer that needs them. */
  readonly unfinished: number;
  /** The number of redeliveries. */
  readonly retried: number;
  /** The number of dead-lettered records. */
  readonly failed: number;
}

/** The open records of a consumer. */
interface Unfinished {
  readonly open: Map<number, Open>;
  /** Derived indexes. Each open record is in one: by due time until a take finds it due, and then by offset. */
  readonly timed: OffsetHeap;
  readonly ready: OffsetHeap;
  /** At or below every offset. */
  lowest: number;
}

/** Shared by all idle consumers, which thus take little memory. */
const none: Unfinished = noRecords();
/** Measured sizes, with the slack of growing arrays and maps. */
const consumerBytes = 200;
const unfinishedBytes = 800;
const openBytes = 220;

export class Consumer {
  /** The offset of the first record that has never been delivered. */
  next: number;
  /** The creation time if the log was recreated, otherwise 0. Older leases belong to the deleted log's records. */
  since: Micros = 0;
  /** Counts of finished records, redeliveries and dead-lettered records. */
  done = 0;
  retried = 0;
  failed = 0;
  /** Its share of `QueueState.totals`. */
  counted: QueueStats | null = null;
  /** See `QueueState.reservedFor`. */
  reservedBytes = 0;
  #records: Unfinished = none;

  constructor(next: number) {
    this.next = next;
  }

  /** By offset, all below `next`. */
  get open(): ReadonlyMap<number, Open> {
    return this.#records.open;
  }

  set(offset: number, open: Open): void {
    if (this.#records === none) this.#records = noRecords();
    this.#records.lowest = Math.min(this.#records.lowest, offset);
    this.#records.open.set(offset, open);
    this.#records.ready.delete(offset);
    this.#records.timed.set(offset, open.due);
  }

  delete(offset: number): void {
    this.#records.open.delete(offset);
    this.#records.ready.delete(offset);
    this.#records.timed.delete(offset);
    if (this.open.size === 0) this.clear();
  }

  clear(): void {
    this.#records = none;
  }

  get heldBytes(): number {
    return consumerBytes + (this.#records === none ? 0 : unfinishedBytes + openBytes * this.open.size);
  }

  /** See `Member`. It takes over the indexes. */
  successor(): Consumer {
    const next: Consumer = Object.assign(new Consumer(0), this);
    if (this.#records !== none) next.#records = { ...this.#records, open: new Map(this.open) };
    return next;
  }

  /** The open records that a log with this first offset no longer has. */
  openBefore(first: number): readonly number[] {
    if (this.#records.lowest >= first) return [];
    this.#records.lowest = this.needed;
    return [...this.open.keys()].filter((offset) => offset < first);
  }

  /** The oldest record that is still needed. */
  get needed(): number {
    return this.neededFrom(0);
  }

  /** Like `needed`, for a log that has been trimmed to `first`. */
  neededFrom(first: number): number {
    let needed = Math.max(this.next, first);
    for (const offset of this.#records.open.keys()) if (offset >= first && offset < needed) needed = offset;
    return needed;
  }

  /** The oldest open record that may be delivered. `now` never decreases from one call to the next. */
  firstDue(now: Micros): number | undefined {
    while (this.#records.timed.topKey <= now) {
      const offset = this.#records.timed.top!;
      this.#records.timed.delete(offset);
      this.#records.ready.set(offset, offset);
    }
    return this.#records.ready.top;
  }

  /** How many records a take has found due but not delivered. */
  get ready(): number {
    return this.#records.ready.size;
  }

  /** When the first of the other open records is due; Infinity if there is none. */
  get soonest(): Micros {
    return this.#records.timed.topKey;
  }
}

function noRecords(): Unfinished {
  return { open: new Map(), timed: new OffsetHeap(), ready: new OffsetHeap(), lowest: Infinity };
}
