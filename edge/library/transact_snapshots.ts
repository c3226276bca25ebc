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
    limited: readonly KeyRange[],
    take: (request: SnapshotRequest) => Promise<TakenSnapshot>,
  ): Promise<Snapshot | null> {
    const earlier = this.#ranges;
    // A scan with a limit may reach further next time.
    this.#guesses.push(...limited.filter((range) => !covers(this.#guesses, range)));
    // A key that depends on the data will be another one next time, but probably a similar one.
    for (const range of earlier.length === 0 ? [] : read) {
      if (!covers(earlier, range) && !covers(this.#guesses, range)) {
        this.#guesses.push(around(range, earlier));
      }
    }
    const ranges = this.#ranges = [...earlier.filter((one) => !covers(read, one)), ...read].slice(-rangesMax);
    try {
      const { position, included } = await take({ ranges, optional: this.#guesses.slice(-rangesMax) });
      return { position, ranges: joined([...ranges, ...included]) };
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

/** The same keys, in ranges that do not touch each other. */
function joined(ranges: readonly KeyRange[]): KeyRange[] {
  const all: { from: string; to: string | null }[] = [];
  for (const { from, to } of ranges.toSorted((a, b) => a.from < b.from ? -1 : 1)) {
    const last = all.at(-1);
    if (last === undefined || last.to !== null && last.to < from) all.push({ from, to });
    else if (last.to !== null && (to === null || last.to < to)) last.to = to;
  }
  return all;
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
