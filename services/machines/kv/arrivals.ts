/**
 * When key ranges moved into a group, and from where. Their earlier changes are in the history of that other group. This is
 * part of the history, so it is not replicated state. It outlasts eviction, because a quiet watch may be older than every
 * retained change.
 */
import type { GroupId } from "../../../core/ids.ts";
import { comparePositions, type Position } from "../../../core/position.ts";
import { type KeyRange, overlap } from "../keys.ts";
import { type Indexed, RangeIndex } from "../range_index.ts";

export interface Arrival extends KeyRange {
  /** The group has owned the keys since this position. */
  readonly at: Position;
  /** Null if the earlier changes cannot be followed, as after a recovery, or a move of a release before 0.2.0. */
  readonly source: GroupId | null;
}

/** Arrivals of exactly the same range. So the record grows with the number of tenants, not with that of their moves. */
export const returnsMax = 16;
/** Beyond this, arrivals of different ranges are merged, which also ends the history of the keys between them. */
export const arrivalsMax = 1 << 17;
const comparedMax = 32;

export class Arrivals {
  readonly #countMax: number;
  #index = new RangeIndex<Arrival>();
  /** In ascending order of `at`. */
  #all: Indexed<Arrival>[] = [];
  /** The result of `write`, until the next change. */
  #written: Uint8Array | null = null;

  constructor(countMax: number = arrivalsMax) {
    this.#countMax = countMax;
  }

  get heldBytes(): number {
    return this.#index.heldBytes;
  }

  /** If there are too many, the two oldest become one without a source. */
  add(arrival: Arrival): void {
    this.#insert(arrival);
    const same = this.#index.overlapping({ from: arrival.from, to: `${arrival.from}\0` })
      .filter(({ range }) => range.from === arrival.from && range.to === arrival.to);
    if (same.length > returnsMax) this.#mergeOldest(same.sort((a, b) => byTime(a.range, b.range)));
    else if (this.#all.length > this.#countMax) this.#mergeOldest(this.#all);
  }

  /** The arrivals of keys in the ranges after the position, oldest first. */
  after(position: Position, ranges: readonly KeyRange[]): readonly Arrival[] {
    const older = this.#countUpTo(position);
    if (older === this.#all.length) return [];
    // A wide range has many arrivals, of which few are recent.
    if ((this.#all.length - older) * ranges.length <= comparedMax) {
      return this.#all.slice(older).map(({ range }) => range).filter((one) =>
        ranges.some((range) => overlap(range, one))
      );
    }
    const found = new Set<Arrival>();
    for (const range of ranges) {
      for (const one of this.#index.overlapping(range)) {
        if (comparePositions(one.range.at, position) > 0) found.add(one.range);
      }
    }
    return [...found].sort(byTime);
  }

  /** For a checkpoint, as JSON. Null if there are none. */
  write(): Uint8Array | null {
    if (this.#all.length === 0) return null;
    return this.#written ??= new TextEncoder().encode(JSON.stringify(this.#all.map(({ range }) => range)));
  }

  restore(bytes: Uint8Array | null): void {
    const all = bytes === null ? [] : JSON.parse(new TextDecoder().decode(bytes)) as Arrival[];
    this.#index = new RangeIndex();
    this.#all = all.map((arrival) => this.#index.add(arrival));
    this.#written = null;
  }

  #insert(arrival: Arrival): void {
    // A parked step is executed after later ones.
    this.#all.splice(this.#countUpTo(arrival.at), 0, this.#index.add(arrival));
    this.#written = null;
  }

  #mergeOldest(sorted: readonly Indexed<Arrival>[]): void {
    const oldest = sorted.slice(0, 2);
    for (const one of oldest) {
      this.#index.remove(one);
      this.#all.splice(this.#all.lastIndexOf(one, this.#countUpTo(one.range.at) - 1), 1);
    }
    const [a, b] = oldest.map(({ range }) => range) as [Arrival, Arrival];
    const from = a.from < b.from ? a.from : b.from;
    const to = a.to === null || b.to === null ? null : a.to > b.to ? a.to : b.to;
    this.#insert({ from, to, at: b.at, source: null });
  }

  #countUpTo(position: Position): number {
    let [low, high] = [0, this.#all.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (comparePositions(this.#all[middle]!.range.at, position) <= 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

function byTime(a: Arrival, b: Arrival): number {
  return comparePositions(a.at, b.at);
}
