/** A bounded map from ranges of keys to values. A new range replaces whatever it overlaps. */
import type { KeyRange } from "../../services/machines/keys.ts";
import { rangeFrom } from "../../services/machines/sorted_ranges.ts";

export interface Cached<T> extends KeyRange {
  readonly value: T;
}

/** What a range counts for, besides its two keys. */
const rangeBytes = 96;

export class RangeCache<T> {
  readonly #bytesMax: number;
  readonly #random: () => number;
  /** Ascending, without overlap. */
  readonly #ranges: Cached<T>[] = [];
  #bytes = 0;

  /** `random` returns a fraction. Evicting at random needs no bookkeeping in `get`. */
  constructor(bytesMax: number, random: () => number) {
    this.#bytesMax = bytesMax;
    this.#random = random;
  }

  get size(): number {
    return this.#ranges.length;
  }

  get(key: string): T | undefined {
    const range = this.#ranges[rangeFrom(this.#ranges, key)];
    return range !== undefined && range.from <= key ? range.value : undefined;
  }

  set({ from, to }: KeyRange, value: T): void {
    const ranges = this.#ranges;
    const start = rangeFrom(ranges, from);
    let end = start;
    while (end < ranges.length && (to === null || ranges[end]!.from < to)) end++;
    const added: Cached<T>[] = [{ from, to, value }];
    if (end > start) {
      const [first, last] = [ranges[start]!, ranges[end - 1]!];
      if (first.from < from) added.unshift({ ...first, to: from });
      if (to !== null && (last.to === null || last.to > to)) added.push({ ...last, from: to });
    }
    this.#replace(start, end - start, added);
    while (this.#bytes > this.#bytesMax) this.#replace(Math.floor(this.#random() * ranges.length), 1, []);
  }

  #replace(at: number, count: number, added: readonly Cached<T>[]): void {
    for (const range of this.#ranges.splice(at, count, ...added)) this.#bytes -= bytesOf(range);
    for (const range of added) this.#bytes += bytesOf(range);
  }
}

function bytesOf({ from, to }: KeyRange): number {
  return rangeBytes + from.length + (to?.length ?? 0);
}
