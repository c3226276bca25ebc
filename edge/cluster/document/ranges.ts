/** Compares key ranges whose bounds are text. To search or edit those of a group, see core/key_ranges.ts. */
import { compareKeys, overlapping, spanOf } from "../../../core/key_ranges.ts";
import type { KeyRange } from "../../../core/topology.ts";
import { textBinary } from "../../../services/memory/text.ts";

/** Keys are ordered by their bytes. */
export function isBefore(a: string, b: string, orEqual = false): boolean {
  const order = compareKeys(a, b);
  return order < 0 || orEqual && order === 0;
}

/** The same range with binary strings as bounds, which `<` compares correctly. */
export function binaryRange({ from, to }: KeyRange): KeyRange {
  return { from: textBinary(from), to: to === null ? null : textBinary(to) };
}

export function contains(outer: KeyRange, inner: KeyRange): boolean {
  return isBefore(outer.from, inner.from, true) &&
    (outer.to === null || inner.to !== null && isBefore(inner.to, outer.to, true));
}

export function overlap(a: KeyRange, b: KeyRange): boolean {
  return (a.to === null || isBefore(b.from, a.to)) && (b.to === null || isBefore(a.from, b.to));
}

/** The parts of `range` that are among a group's keys. */
export function allWithin(keys: readonly KeyRange[], range: KeyRange): KeyRange[] {
  return overlapping(keys, range).map((one) => clipped(one, range));
}

export function firstWithin(keys: readonly KeyRange[], range: KeyRange): KeyRange | undefined {
  const [start, end] = spanOf(keys, range);
  return start < end ? clipped(keys[start]!, range) : undefined;
}

export function countWithin(keys: readonly KeyRange[], range: KeyRange): number {
  const [start, end] = spanOf(keys, range);
  return end - start;
}

function clipped(a: KeyRange, b: KeyRange): KeyRange {
  const endsFirst = a.to !== null && (b.to === null || isBefore(a.to, b.to));
  return { from: isBefore(a.from, b.from) ? b.from : a.from, to: endsFirst ? a.to : b.to };
}
