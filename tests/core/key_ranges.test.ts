/** Searches and edits of sorted key ranges, compared with a set of keys. */
import { expect, test } from "bun:test";
import {
  compareKeys,
  covers,
  differenceOf,
  type KeyRange,
  normalized,
  overlapsAny,
  rangeAt,
  withoutRange,
  withRange,
} from "../../core/key_ranges.ts";

const keys = ["", "a", "a\0", "b", "é", "\ue000", "😀"];
const rangeOf = (start: number, end: number): KeyRange => ({ from: keys[start]!, to: keys[end] ?? null });
const rangesOf = (bits: number) =>
  normalized(keys.flatMap((_, at) => bits >> at & 1 ? [rangeOf(at, at + 1)] : []).reverse());

test("keys are ordered by their UTF-8 bytes", () => {
  expect(keys.toReversed().sort(compareKeys)).toEqual(keys);
});

test("every edit of every set of ranges gives the sorted and merged ranges of the resulting keys", () => {
  for (let bits = 0; bits < 1 << keys.length; bits++) {
    const ranges = rangesOf(bits);
    for (let start = 0; start < keys.length; start++) {
      expect(rangeAt(ranges, keys[start]!) !== undefined).toBe((bits >> start & 1) === 1);
      for (let end = start + 1; end <= keys.length; end++) {
        const [range, mask] = [rangeOf(start, end), (1 << end) - (1 << start)];
        expect([covers(ranges, range), overlapsAny(ranges, range)])
          .toEqual([(bits & mask) === mask, (bits & mask) !== 0]);
        const edits = [withRange(ranges, range), withoutRange(ranges, range)];
        expect(edits).toEqual([rangesOf(bits | mask), rangesOf(bits & ~mask)]);
        for (const after of edits) {
          expect(differenceOf(ranges, after)).toEqual({
            removed: ranges.filter((one) => !after.includes(one)),
            added: after.filter((one) => !ranges.includes(one)),
          });
        }
      }
    }
  }
});
