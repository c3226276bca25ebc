/** The interval tree against a list. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { contains, type KeyRange, overlap } from "../../../services/machines/keys.ts";
import { type Indexed, RangeIndex } from "../../../services/machines/range_index.ts";

const letters = [..."abcdefghijklmnop\xff"];
const range = fc.tuple(fc.nat(letters.length - 1), fc.integer({ min: 1, max: 4 })).map(([at, length]) => ({
  from: letters[at]!,
  to: letters[at + length] ?? null,
}));

test("an index finds what a search of all its ranges finds", async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(fc.oneof(range, fc.nat()), range), { size: "medium" }), (steps) => {
      const index = new RangeIndex<KeyRange>();
      const all: Indexed<KeyRange>[] = [];
      for (const [change, asked] of steps) {
        if (typeof change !== "number") all.push(index.add(change));
        else if (all.length > 0 && change % 2 === 0) index.remove(all.splice(change % all.length, 1)[0]!);
        const ranges = all.map(({ range }) => range);
        expect(index.list()).toEqual(ranges);
        expect(index.has(asked.from)).toBe(ranges.some((one) => contains(one, asked.from)));
        expect(index.overlapping(asked).map(({ range }) => range)).toEqual(
          ranges.filter((one) => overlap(one, asked)).sort((a, b) =>
            a.from.charCodeAt(0) - b.from.charCodeAt(0)
          ),
        );
      }
    }),
  );
});
