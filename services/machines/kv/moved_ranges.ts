/** A list of ranges in a group's move state, indexed by key and by move. It may have one for each tenant. */
import type { GroupId } from "../../../core/ids.ts";
import type { KeyRange } from "../keys.ts";
import { type Indexed, RangeIndex } from "../range_index.ts";

export interface MovedRange extends KeyRange {
  /** The move's number; absent if it used `begin` and `yield`. */
  readonly number?: number;
  /** Absent unless every attempt has named it: entries may have expired silently during one that did not. */
  readonly source?: GroupId;
}

export class MovedRanges<Range extends MovedRange> extends RangeIndex<Range> {
  /** Several, if parts of the move's range have returned. */
  readonly #byNumber = new Map<number, readonly Indexed<Range>[]>();
  /** Null once its move has been removed. */
  #last: number | null = 0;

  constructor(ranges: readonly Range[] = []) {
    super();
    for (const range of ranges) this.add(range);
  }

  override add(range: Range, order?: number): Indexed<Range> {
    const indexed = super.add(range, order);
    const { number } = range;
    if (number === undefined) return indexed;
    this.#byNumber.set(number, this.of(number).concat(indexed));
    if (this.#last !== null && number > this.#last) this.#last = number;
    return indexed;
  }

  override remove(indexed: Indexed<Range>): void {
    super.remove(indexed);
    const { number } = indexed.range;
    if (number === undefined) return;
    const others = this.of(number).filter((one) => one !== indexed);
    if (others.length === 0) this.#byNumber.delete(number);
    else this.#byNumber.set(number, others);
    if (number === this.#last) this.#last = null;
  }

  /** The ranges of one move. */
  of(number: number): readonly Indexed<Range>[] {
    return this.#byNumber.get(number) ?? [];
  }

  /** The highest number; 0 if there is none. */
  get last(): number {
    return this.#last ??= [...this.numbers()].reduce((last, number) => Math.max(last, number), 0);
  }

  numbers(): Iterable<number> {
    return this.#byNumber.keys();
  }

  removeMove(number: number): void {
    for (const indexed of this.of(number)) this.remove(indexed);
  }

  /** Replaces the range of an earlier attempt of the same move. */
  addAttempt(next: Range & { readonly number: number }, source: GroupId | undefined): void {
    const isNamed = source !== undefined &&
      this.of(next.number).every(({ range }) => range.source === source);
    this.removeMove(next.number);
    this.add(isNamed ? { ...next, source } : next);
  }
}
