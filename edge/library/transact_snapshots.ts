/**
 * Lets a function of `transact` that only reads finish although its keys keep changing: after a conflict, it runs on a
 * snapshot of what it has read (docs/design/transactions.md).
 */
import type { SnapshotRequest, TakenSnapshot } from "../../services/dispatch/gather/snapshot.ts";
import { CarillonError } from "../../core/errors.ts";
import type { Version } from "../../services/api.ts";
import { encloses, type KeyRange, prefixEnd } from "../../services/machines/keys.ts";

/** Reads at the position are together one linearizable read, but only within the ranges. */
export interface Snapshot {
  readonly position: Version;
  readonly ranges: readonly KeyRange[];
}

/** As many as one run may read. */
const rangesMax = 1_000;

/** What the runs of one call have read. */
export class ReadSet {
  #ranges: readonly KeyRange[] = [];
  #guesses: KeyRange[] = [];

  /** Null if it cannot be taken. The next run then reads the current state, and reports any error that persists. */
  async snapshotAfter(
    read: readonly KeyRange[],
    take: (request: SnapshotRequest) => Promise<TakenSnapshot>,
  ): Promise<Snapshot | null> {
    const earlier = this.#ranges;
    // A key that depends on the data will be another one next time, but probably a similar one.
    for (const range of earlier.length === 0 ? [] : read) {
      if (!covers(earlier, range) && !covers(this.#guesses, range)) {
        this.#guesses.push(around(range, earlier));
      }
    }
    const ranges = this.#ranges = [...earlier.filter((one) => !covers(read, one)), ...read].slice(-rangesMax);
    try {
      const { position, included } = await take({ ranges, optional: this.#guesses.slice(-rangesMax) });
      return { position, ranges: [...ranges, ...included] };
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
      // A guess may exceed the caller's rights, or include a blocked key.
      this.#guesses = [];
      return null;
    }
  }
}

export function covers(ranges: readonly KeyRange[], range: KeyRange): boolean {
  return ranges.some((one) => encloses(one, range));
}

/** The longest prefix that the range shares with another, up to a separator: `item/` for `item/17` and `item/18`. */
function around(range: KeyRange, others: readonly KeyRange[]): KeyRange {
  const { from: key } = range;
  let shared = 0;
  for (const { from } of others) {
    while (shared < key.length && from.startsWith(key.slice(0, shared + 1))) shared++;
  }
  for (;; shared--) {
    const from = key.slice(0, shared);
    const guess = { from, to: prefixEnd(from) };
    if (/(^|[/:|#_.-])$/.test(from) && encloses(guess, range)) return guess;
  }
}
