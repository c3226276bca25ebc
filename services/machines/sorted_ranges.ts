/** Searches key ranges that are sorted and do not overlap. There may be thousands, as with one for each tenant. */
import type { KeyRange } from "./keys.ts";

/** The index of the range that contains the key, or else of the next one; the length if there is none. */
export function rangeFrom(ranges: readonly KeyRange[], key: string): number {
  let low = 0;
  let high = ranges.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    const { to } = ranges[middle]!;
    if (to !== null && to <= key) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** The keys of any number of ranges, which may overlap. */
export class RangeSet {
  readonly #ranges: { readonly from: string; to: string | null }[] = [];

  constructor(ranges: readonly KeyRange[]) {
    for (const { from, to } of ranges.toSorted((a, b) => a.from < b.from ? -1 : a.from > b.from ? 1 : 0)) {
      const last = this.#ranges.at(-1);
      if (last === undefined || last.to !== null && last.to < from) this.#ranges.push({ from, to });
      else if (last.to !== null && (to === null || to > last.to)) last.to = to;
    }
  }

  has(key: string): boolean {
    const next = this.#ranges[rangeFrom(this.#ranges, key)];
    return next !== undefined && next.from <= key;
  }

  /** Sorted, and merged. */
  get ranges(): readonly KeyRange[] {
    return this.#ranges;
  }

  covers({ from, to }: KeyRange): boolean {
    const next = this.#ranges[rangeFrom(this.#ranges, from)];
    return next !== undefined && next.from <= from && (next.to === null || to !== null && to <= next.to);
  }

  overlaps({ from, to }: KeyRange): boolean {
    const next = this.#ranges[rangeFrom(this.#ranges, from)];
    return next !== undefined && (to === null || next.from < to);
  }
}
