/**
 * Searches and edits the key ranges of a group. They are sorted and merged, and there may be one for each of many
 * tenants. An edit returns a new array in which the other ranges keep their identity, or the same array if nothing changes.
 */

/** `from` inclusive, `to` exclusive (null: no end); UTF-8 text. */
export interface KeyRange {
  readonly from: string;
  readonly to: string | null;
}

/** Orders text by its UTF-8 bytes. `<` compares UTF-16 units, and so puts emoji before U+E000. */
export function compareKeys(a: string, b: string): number {
  const length = Math.min(a.length, b.length);
  for (let at = 0; at < length; at++) {
    if (a.charCodeAt(at) !== b.charCodeAt(at)) return rankOf(a.charCodeAt(at)) - rankOf(b.charCodeAt(at));
  }
  return a.length - b.length;
}

function rankOf(unit: number): number {
  return unit < 0xd800 ? unit : unit < 0xe000 ? unit + 0x2000 : unit - 0x800;
}

/** The index of the first range for which `isPast` holds, or the length. It must hold for all later ranges too. */
export function firstIndex<T>(ranges: readonly T[], isPast: (range: T) => boolean): number {
  let low = 0;
  let high = ranges.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (isPast(ranges[middle]!)) high = middle;
    else low = middle + 1;
  }
  return low;
}

/** The index of the range that contains the key, or else of the next one; the length if there is none. */
export function indexFrom(ranges: readonly KeyRange[], key: string): number {
  return firstIndex(ranges, ({ to }) => to === null || compareKeys(key, to) < 0);
}

/** The indexes from the first range that overlaps `range` to just after the last. */
export function spanOf(ranges: readonly KeyRange[], { from, to }: KeyRange): [start: number, end: number] {
  const start = indexFrom(ranges, from);
  const end = to === null ? ranges.length : firstIndex(ranges, (one) => compareKeys(one.from, to) >= 0);
  return [start, Math.max(start, end)];
}

/** The range that contains the key. */
export function rangeAt<T extends KeyRange>(ranges: readonly T[], key: string): T | undefined {
  const range = ranges[indexFrom(ranges, key)];
  return range !== undefined && compareKeys(range.from, key) <= 0 ? range : undefined;
}

/** The group that owns the key. */
export function ownerOf<T extends { readonly keys: readonly KeyRange[] }>(
  groups: readonly T[],
  key: string,
): T | undefined {
  return groups.find(({ keys }) => rangeAt(keys, key) !== undefined);
}

/** The ranges that share a key with `range`, unclipped. */
export function overlapping<T extends KeyRange>(ranges: readonly T[], range: KeyRange): T[] {
  return ranges.slice(...spanOf(ranges, range));
}

export function overlapsAny(ranges: readonly KeyRange[], range: KeyRange): boolean {
  const [start, end] = spanOf(ranges, range);
  return start < end;
}

/** Whether the ranges have all keys of `range`. */
export function covers(ranges: readonly KeyRange[], { from, to }: KeyRange): boolean {
  const found = rangeAt(ranges, from);
  return found !== undefined && (found.to === null || to !== null && compareKeys(to, found.to) <= 0);
}

/** Adds the keys of a range, and merges it with its neighbours. */
export function withRange(ranges: readonly KeyRange[], range: KeyRange): readonly KeyRange[] {
  if (covers(ranges, range)) return ranges;
  let { from, to } = range;
  let [start, end] = spanOf(ranges, range);
  if (ranges[start - 1]?.to === from) start--;
  if (ranges[end]?.from === to) end++;
  if (start < end) {
    const [first, last] = [ranges[start]!, ranges[end - 1]!];
    if (compareKeys(first.from, from) < 0) from = first.from;
    if (to !== null && (last.to === null || compareKeys(to, last.to) < 0)) to = last.to;
  }
  return ranges.toSpliced(start, end - start, { from, to });
}

/** Removes the keys of a range. */
export function withoutRange(ranges: readonly KeyRange[], range: KeyRange): readonly KeyRange[] {
  const [start, end] = spanOf(ranges, range);
  if (start === end) return ranges;
  const [first, last] = [ranges[start]!, ranges[end - 1]!];
  const rest: KeyRange[] = [];
  if (compareKeys(first.from, range.from) < 0) rest.push({ from: first.from, to: range.from });
  if (range.to !== null && (last.to === null || compareKeys(range.to, last.to) < 0)) {
    rest.push({ from: range.to, to: last.to });
  }
  return ranges.toSpliced(start, end - start, ...rest);
}

/** Sorts ranges, and merges those that are adjacent. Overlapping and empty ones stay, so that validation finds them. */
export function normalized(ranges: readonly KeyRange[]): readonly KeyRange[] {
  const isApart = ({ from }: KeyRange, at: number): boolean => {
    const end = ranges[at - 1]?.to;
    return end === undefined || end !== null && compareKeys(end, from) < 0;
  };
  if (ranges.every(isApart)) return ranges;
  const isEmpty = ({ from, to }: KeyRange): boolean => to !== null && compareKeys(to, from) <= 0;
  const all: KeyRange[] = [];
  for (const range of ranges.toSorted((a, b) => compareKeys(a.from, b.from))) {
    const last = all.at(-1);
    const joins = last?.to === range.from && !isEmpty(last) && !isEmpty(range);
    all.push(joins ? { from: all.pop()!.from, to: range.to } : range);
  }
  return all;
}

export interface RangeDifference {
  readonly removed: readonly KeyRange[];
  readonly added: readonly KeyRange[];
}

/** The ranges that only one of the arrays has, in key order. A range that has kept its identity costs one comparison. */
export function differenceOf(before: readonly KeyRange[], after: readonly KeyRange[]): RangeDifference {
  const removed: KeyRange[] = [];
  const added: KeyRange[] = [];
  if (before === after) return { removed, added };
  let [i, j] = [0, 0];
  while (i < before.length && j < after.length) {
    const old = before[i]!;
    const now = after[j]!;
    if (old === now || old.from === now.from && old.to === now.to) {
      i++;
      j++;
      continue;
    }
    const order = compareKeys(old.from, now.from);
    if (order <= 0) removed.push(before[i++]!);
    if (order >= 0) added.push(after[j++]!);
  }
  return { removed: removed.concat(before.slice(i)), added: added.concat(after.slice(j)) };
}

/** The inverse of `differenceOf`. A removed range is identified by its `from`. */
export function withDifference<T extends KeyRange>(
  ranges: readonly T[],
  { removed, added }: { readonly removed: readonly KeyRange[]; readonly added: readonly T[] },
): readonly T[] {
  if (removed.length + added.length === 0) return ranges;
  if (ranges.length === 0) return added;
  const indexOf = ({ from }: KeyRange): number =>
    firstIndex(ranges, (one) => compareKeys(one.from, from) >= 0);
  // The sort is stable, so at one index the additions come first, in their order.
  const splices = [
    ...added.map((range) => ({ at: indexOf(range), range })),
    ...removed.map((range) => ({ at: indexOf(range), range: null })),
  ].sort((a, b) => a.at - b.at);
  const pieces: T[][] = [];
  let next = 0;
  for (const { at, range } of splices) {
    pieces.push(ranges.slice(next, at), range === null ? [] : [range]);
    next = range === null ? at + 1 : at;
  }
  pieces.push(ranges.slice(next));
  // `concat` is much faster, but the number of arguments is limited.
  return pieces.length < 10_000 ? ([] as T[]).concat(...pieces) : pieces.flat();
}
