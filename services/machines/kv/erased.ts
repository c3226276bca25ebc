/**
 * The key ranges whose old values a history has erased (docs/design/store.md#erasure). Their records stay until they are
 * evicted, but have no items. A checkpoint has this as JSON.
 */
import { comparePositions, latest, type Position, start } from "../../../core/position.ts";
import { type KeyRange, overlap, within } from "../keys.ts";
import { rangeFrom } from "../sorted_ranges.ts";

export interface ErasedRange extends KeyRange {
  /** The changes up to this position are erased. */
  readonly through: Position;
}

/** Beyond this, the two oldest count as one. That only makes a node rewrite more files. */
export const purgesMax = 256;

export class Erased {
  /** The latest purges and cancelled moves, oldest first. They outlast eviction, because a node that installs a checkpoint has their values too. */
  purges: readonly ErasedRange[] = [];
  /** The latest position through which a tenant's values were evicted ahead of their records; see holders.ts. */
  evictedThrough: Position = start;
  /** Sorted, without overlap. Each has a retained record, or lies next to one that has, so the history's bounds limit them. */
  #ranges: ErasedRange[] = [];

  get isEmpty(): boolean {
    return this.#ranges.length === 0;
  }

  /** No state of these keys before this position can be read. */
  through(range: KeyRange): Position {
    const [first, end] = this.#overlapping(range);
    let through = start;
    for (let at = first; at < end; at++) through = latest(through, this.#ranges[at]!.through);
    return through;
  }

  covers(key: string, position: Position): boolean {
    const range = this.#ranges[rangeFrom(this.#ranges, key)];
    return range !== undefined && range.from <= key && comparePositions(position, range.through) <= 0;
  }

  add(added: ErasedRange): void {
    const [first, end] = this.#overlapping(added);
    const next: ErasedRange[] = [];
    const append = (from: string, to: string | null, through: Position): void => {
      if (from === to) return;
      const last = next.at(-1);
      if (last?.through === through) next[next.length - 1] = { from: last.from, to, through };
      else next.push({ from, to, through });
    };
    let rest: string | null = added.from;
    for (const old of this.#ranges.slice(first, end)) {
      const { from, to } = within(old, added);
      if (old.from < from) append(old.from, from, old.through);
      else append(rest!, from, added.through);
      append(from, to, latest(added.through, old.through));
      if (to !== old.to) append(to!, old.to, old.through);
      rest = to;
    }
    if (rest !== null) append(rest, added.to, added.through);
    this.#ranges.splice(first, end - first, ...next);
  }

  evict(range: ErasedRange): void {
    this.add(range);
    this.evictedThrough = latest(this.evictedThrough, range.through);
  }

  /** Whether a purge or a move, and not the bounds, ends the history of these keys after this position. */
  isPurgedAfter(range: KeyRange, position: Position): boolean {
    return comparePositions(this.through(range), latest(position, this.evictedThrough)) > 0;
  }

  addPurge(purge: ErasedRange): void {
    this.purges = [...this.purges, purge];
    if (this.purges.length <= purgesMax) return;
    const [a, b, ...rest] = this.purges as [ErasedRange, ErasedRange];
    this.purges = [{ ...hullOf([a, b]), through: latest(a.through, b.through) }, ...rest];
  }

  /** Whether a purge at this position would no longer have an entry of its own. */
  hasEvicted({ major }: Position): boolean {
    return this.purges.length === purgesMax && this.purges[0]!.through.major >= major;
  }

  /** Drops the ranges whose erased changes have all been evicted. */
  trim(oldest: Position): void {
    this.#ranges = this.#ranges.filter(({ through }) => comparePositions(through, oldest) >= 0);
  }

  /** Null if there is nothing to store. */
  write(): Uint8Array | null {
    if (this.isEmpty && this.purges.length === 0) return null;
    const { purges, evictedThrough } = this;
    const evicted = comparePositions(evictedThrough, start) > 0 && { evictedThrough };
    return new TextEncoder().encode(JSON.stringify({ ranges: this.#ranges, purges, ...evicted }));
  }

  static read(bytes: Uint8Array): Erased {
    const { ranges, purges, evictedThrough = start } = JSON.parse(new TextDecoder().decode(bytes));
    const erased = new Erased();
    erased.#ranges = ranges;
    erased.purges = purges;
    erased.evictedThrough = evictedThrough;
    return erased;
  }

  /** The index of the first, and of the one after the last. */
  #overlapping(range: KeyRange): [number, number] {
    const first = rangeFrom(this.#ranges, range.from);
    let end = first;
    while (end < this.#ranges.length && overlap(this.#ranges[end]!, range)) end++;
    return [first, end];
  }
}

/** The smallest range that includes these, of which there is at least one. */
export function hullOf(ranges: readonly KeyRange[]): KeyRange {
  return ranges.reduce((a, b) => ({
    from: a.from < b.from ? a.from : b.from,
    to: a.to === null || b.to === null ? null : a.to > b.to ? a.to : b.to,
  }));
}
