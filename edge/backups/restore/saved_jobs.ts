/** What the blocks of one log in a backup say about its jobs, as far as they have been read. Due times are in Unix milliseconds. */
import { cancelledIn } from "../../../services/machines/queue/cancelled.ts";
import { offsetOf, type WholeRow } from "../../../services/machines/queue/tables.ts";
import type { SavedConsumer, SavedLog } from "../file/content.ts";

/** 0: it is due. */
export type DueJob = readonly [offset: number, dueMs: number];

interface ConsumerJobs {
  readonly next: number;
  /** Those of its `C` block that no page has. */
  readonly listed: Map<number, number>;
  /** The number of those in pages. */
  paged: number;
  /** Records from `next` on that are cancelled for it alone (Infinity), or due in spite of their delay (0). */
  readonly exceptions: Map<number, number>;
}

export class SavedJobs {
  readonly #log: SavedLog;
  /** Infinity: it is cancelled. */
  readonly #dues: Map<number, number>;
  readonly #consumers = new Map<string, ConsumerJobs>();

  constructor(log: SavedLog) {
    this.#log = log;
    this.#dues = new Map(log.delays?.map(({ offset, untilMs }) => [offset, untilMs]));
  }

  addConsumer({ name, next, unfinished, delays = [] }: SavedConsumer): void {
    const { first } = this.#log;
    const all = [
      ...unfinished.map((offset) => [offset, 0] as const),
      ...delays.map((one) => [one.offset, one.untilMs] as const),
    ];
    // A job before the first offset is in a page, unless a trim has dropped it.
    const listed = new Map(all.filter(([offset]) => offset >= first && offset < next));
    this.#consumers.set(name, { next: Math.max(first, next), listed, paged: 0, exceptions: new Map() });
  }

  /** Returns the rows, without the waiting ones that are no jobs. */
  addPage(rows: readonly WholeRow[]): readonly WholeRow[] {
    return rows.filter((row) => {
      const [offset, consumer] = [offsetOf(row.key), this.#consumers.get(row.consumer)];
      if (row.kind === "delays") this.#dues.set(offset, row.numbers[0]!);
      else if (row.kind === "cancelled") {
        for (const one of cancelledIn(row)) this.#dues.set(one, Infinity);
      } else if (row.kind === "skipped") consumer?.exceptions.set(offset, Infinity);
      else if (row.kind === "hastened") consumer?.exceptions.set(offset, 0);
      if (row.kind !== "waiting") return true;
      if (consumer === undefined || offset >= consumer.next || this.#isCancelled(offset)) return false;
      consumer.listed.delete(offset);
      consumer.paged++;
      return true;
    });
  }

  /** The consumer's jobs before `end` that no page has. */
  *unpaged(name: string, end: number): Generator<DueJob, void> {
    const { listed, next, exceptions } = this.#consumers.get(name)!;
    for (const job of listed) if (!this.#isCancelled(job[0])) yield job;
    for (let offset = next; offset < Math.min(end, this.#log.next); offset++) {
      const dueMs = exceptions.get(offset) ?? this.#dues.get(offset) ?? 0;
      if (dueMs < Infinity) yield [offset, dueMs];
    }
  }

  /** The number of the consumer's unfinished jobs. */
  count(name: string): number {
    let count = this.#consumers.get(name)!.paged;
    for (const _ of this.unpaged(name, Infinity)) count++;
    return count;
  }

  /** A row of cancellations also has the bits of trimmed records, which mean nothing. */
  #isCancelled(offset: number): boolean {
    return offset >= this.#log.first && this.#dues.get(offset) === Infinity;
  }
}
