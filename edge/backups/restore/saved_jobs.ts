/** What the blocks of one log in a backup say about its jobs, as far as they have been read. Due times are in Unix milliseconds. */
import { cancelledIn } from "../../../services/machines/queue/cancelled.ts";
import { dueTraits } from "../../../services/machines/queue/restore.ts";
import { offsetOf, type WholeRow } from "../../../services/machines/queue/tables.ts";
import type { SavedConsumer, SavedLog } from "../file/content.ts";

/** `dueMs` is 0 if it is due. For `traits`, see `dueTraits`. */
export type DueJob = readonly [offset: number, dueMs: number, traits: number];

interface ConsumerJobs {
  readonly next: number;
  /** Those of its `C` block that no page has, by offset. */
  readonly listed: Map<number, DueJob>;
  /** The offsets of those in pages. */
  readonly paged: Set<number>;
  /** Records from `next` on that are cancelled for it alone (Infinity), or due in spite of their delay (0). */
  readonly exceptions: Map<number, number>;
}

export class SavedJobs {
  readonly #log: SavedLog;
  /** By offset. A `dueMs` of Infinity: it is cancelled. */
  readonly #dues: Map<number, DueJob>;
  readonly #consumers = new Map<string, ConsumerJobs>();

  constructor(log: SavedLog) {
    this.#log = log;
    this.#dues = byOffset(delaysIn(log));
  }

  addConsumer(saved: SavedConsumer): void {
    const [{ first }, { name, next, unfinished }] = [this.#log, saved];
    const all = [...unfinished.map((offset): DueJob => [offset, 0, 0]), ...delaysIn(saved)];
    // A job before the first offset is in a page, unless a trim has dropped it.
    const listed = byOffset(all.filter(([offset]) => offset >= first && offset < next));
    this.#consumers.set(name, {
      next: Math.max(first, next),
      listed,
      paged: new Set(),
      exceptions: new Map(),
    });
  }

  /** Returns the rows to write, without the waiting ones that are no jobs. */
  addPage(rows: readonly WholeRow[]): readonly WholeRow[] {
    return rows.flatMap((row) => {
      const [offset, consumer] = [offsetOf(row.key), this.#consumers.get(row.consumer)];
      const [dueMs = 0, traits = 0] = row.numbers;
      if (row.kind === "delays") this.#dues.set(offset, [offset, dueMs, traits]);
      else if (row.kind === "cancelled") {
        for (const one of cancelledIn(row)) this.#dues.set(one, [one, Infinity, 0]);
      } else if (row.kind === "skipped") consumer?.exceptions.set(offset, Infinity);
      else if (row.kind === "hastened") consumer?.exceptions.set(offset, 0);
      if (row.kind !== "waiting") return row;
      if (consumer === undefined || offset >= consumer.next) return [];
      consumer.listed.delete(offset);
      consumer.paged.add(offset);
      return { ...row, numbers: row.numbers.with(1, this.#traitsOfReached(offset, traits)) };
    });
  }

  /** The consumer's jobs before `end` that no page has. */
  *unpaged(name: string, end: number): Generator<DueJob, void> {
    const { listed, next, exceptions } = this.#consumers.get(name)!;
    for (const [offset, dueMs, traits] of listed.values()) {
      yield [offset, dueMs, this.#traitsOfReached(offset, traits)];
    }
    for (let offset = next; offset < Math.min(end, this.#log.next); offset++) {
      const exception = exceptions.get(offset);
      const job: DueJob = exception === undefined && this.#dues.get(offset) || [offset, exception ?? 0, 0];
      if (job[1] < Infinity) yield job;
    }
  }

  /** The records from `from` on that the consumer has finished, each with the log's delay. */
  *finished(name: string, from: number): Generator<DueJob, void> {
    const { listed, paged, next } = this.#consumers.get(name)!;
    for (let offset = Math.max(from, this.#log.first); offset < next; offset++) {
      const dueMs = this.#dues.get(offset)?.[1] ?? 0;
      if (!listed.has(offset) && !paged.has(offset) && dueMs < Infinity) yield [offset, dueMs, 0];
    }
  }

  /** The number of the consumer's unfinished jobs before `end`. */
  count(name: string, end: number = Infinity): number {
    let count = 0;
    for (const offset of this.#consumers.get(name)!.paged) if (offset < end) count++;
    for (const [offset] of this.unpaged(name, end)) if (offset < end) count++;
    return count;
  }

  /** The number of cancelled records in this range. */
  cancelled(from: number, end: number): number {
    return [...this.#dues.values()].filter(([at, dueMs]) => dueMs === Infinity && at >= from && at < end)
      .length;
  }

  /** A row of cancellations also has the bits of trimmed records, which mean nothing. */
  #traitsOfReached(offset: number, traits: number): number {
    const isCancelled = offset >= this.#log.first && this.#dues.get(offset)?.[1] === Infinity;
    return isCancelled ? traits | dueTraits.uncancelled : traits;
  }
}

export function delaysIn({ delays = [], traits = "" }: SavedLog | SavedConsumer): readonly DueJob[] {
  return delays.map(({ offset, untilMs }, at) => [offset, untilMs, Number(traits[at] ?? 0)]);
}

function byOffset(jobs: readonly DueJob[]): Map<number, DueJob> {
  return new Map(jobs.map((job) => [job[0], job]));
}
