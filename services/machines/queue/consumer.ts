/**
 * The state of one consumer of a log: the offset up to which records have been delivered, and which of those are
 * unfinished. All others below that offset are finished.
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
  /** When a worker last set `due`. It is not in checkpoints, so no command may depend on it. */
  readonly settledAt?: Micros;
}

/** The maximum of unfinished records per consumer. At this limit, it gets only redeliveries. */
export const openMax = 10_000;
/** A log may have this many records whose delivery is delayed. They do not count towards `openMax`. */
export const delayedMax = 50_000;

export class Consumer {
  /** The offset of the first record that has never been delivered. */
  next: number;
  /** The creation time if the log was recreated, otherwise 0. Older leases belong to the deleted log's records. */
  since: Micros = 0;
  /** Counts of finished records, redeliveries and dead-lettered records. */
  done = 0;
  retried = 0;
  failed = 0;
  readonly #open: Map<number, Open> = new Map();
  /** Derived indexes. Each open record is in one: by due time until a take finds it due, and then by offset. */
  #timed: OffsetHeap = new OffsetHeap();
  #ready: OffsetHeap = new OffsetHeap();

  constructor(next: number) {
    this.next = next;
  }

  /** By offset, all below `next`. */
  get open(): ReadonlyMap<number, Open> {
    return this.#open;
  }

  set(offset: number, open: Open): void {
    this.#open.set(offset, open);
    this.#ready.delete(offset);
    this.#timed.set(offset, open.due);
  }

  delete(offset: number): void {
    this.#open.delete(offset);
    this.#ready.delete(offset);
    this.#timed.delete(offset);
  }

  clear(): void {
    this.#open.clear();
    this.#timed = new OffsetHeap();
    this.#ready = new OffsetHeap();
  }

  /** The oldest record that is still needed. */
  get needed(): number {
    return this.neededFrom(0);
  }

  /** Like `needed`, for a log that has been trimmed to `first`. */
  neededFrom(first: number): number {
    let needed = Math.max(this.next, first);
    for (const offset of this.#open.keys()) if (offset >= first && offset < needed) needed = offset;
    return needed;
  }

  /** The oldest open record that may be delivered. `now` never decreases from one call to the next. */
  firstDue(now: Micros): number | undefined {
    while (this.#timed.topKey <= now) {
      const offset = this.#timed.top!;
      this.#timed.delete(offset);
      this.#ready.set(offset, offset);
    }
    return this.#ready.top;
  }

  /** How many records a take has found due but not delivered. */
  get ready(): number {
    return this.#ready.size;
  }

  /** When the first of the other open records is due; Infinity if there is none. */
  get soonest(): Micros {
    return this.#timed.topKey;
  }
}
