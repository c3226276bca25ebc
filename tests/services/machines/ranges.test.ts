/** The ranges that contain a key, against a plain list of them. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import type { KeyRange } from "../../../services/machines/keys.ts";
import { Ranges } from "../../../services/machines/kv/ranges.ts";

const key = fc.stringMatching(/^[a-d]{0,3}$/);
const range = fc.record({ from: key, to: fc.option(key) });
const step = fc.oneof(
  fc.record({ kind: fc.constant("add" as const), ranges: fc.array(range, { maxLength: 40 }) }),
  fc.record({ kind: fc.constant("remove" as const), every: fc.integer({ min: 1, max: 5 }) }),
);

test("finds exactly the ranges that contain a key, whatever was added and removed before", async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 12 }), fc.array(key, { minLength: 1 }), (steps, keys) => {
      const ranges = new Ranges<KeyRange>();
      let plain: KeyRange[] = [];
      for (const each of steps) {
        if (each.kind === "add") {
          each.ranges.forEach((added) => ranges.add(added));
          plain.push(...each.ranges);
        } else {
          plain.filter((_, index) => index % each.every === 0).forEach((gone) => ranges.remove(gone));
          plain = plain.filter((_, index) => index % each.every !== 0);
        }
        for (const wanted of keys) {
          const found = new Set<KeyRange>();
          ranges.find(wanted, (hit) => {
            expect(found.has(hit)).toBe(false);
            found.add(hit);
          });
          const right = plain.filter(({ from, to }) => wanted >= from && (to === null || wanted < to));
          expect(found).toEqual(new Set(right));
        }
        expect(new Set(ranges)).toEqual(new Set(plain));
      }
    }),
  );
});

test("a range may be removed while it is being visited", () => {
  const ranges = new Ranges<KeyRange>();
  const all = Array.from({ length: 100 }, () => ({ from: "a", to: null }));
  all.forEach((each) => ranges.add(each));
  let visited = 0;
  ranges.find("b", (hit) => {
    ranges.remove(hit);
    visited++;
  });
  expect([visited, [...ranges]]).toEqual([100, []]);
});
