/** The index of keys, against a sorted list. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import type { Position } from "../../../../core/position.ts";
import { Prng } from "../../../../core/prng.ts";
import { KeyIndex } from "../../../../services/machines/store/key_index.ts";

type Entry = readonly [key: string, version: Position, address: number];

const entry = (key: string, n: number): Entry => [
  key,
  { major: n * 2 ** 31 + 5, group: n % 65_536, minor: n % 256 },
  (n * 2 ** 29 + n) % 2 ** 48,
];

function set(index: KeyIndex, [key, version, address]: Entry): void {
  index.find(key);
  index.set(version, address);
}

function walked(
  index: KeyIndex,
  from = "",
  to: string | null = null,
  reverse = false,
  most = Infinity,
): Entry[] {
  const found: Entry[] = [];
  index.walk(from, to, reverse, () => {
    found.push([index.key, index.version, index.address]);
    return found.length < most;
  });
  return found;
}

/** Binary strings of 1 to 2 000 bytes, many with long common prefixes. */
function anyKey(random: Prng, lengthMax: number): string {
  const start = ["", "k", "a".repeat(lengthMax / 2), "\xff\xff"][random.below(4)]!;
  const length = Math.max(1, random.below(1 + random.below(lengthMax)) - start.length);
  return (start + Array.from({ length }, () => String.fromCharCode(random.below(256))).join("")).slice(
    0,
    lengthMax,
  );
}

test("an index is a sorted map, whatever is set, moved and removed", async () => {
  await fc.assert(
    fc.property(fc.integer(), fc.constantFrom(4, 40, 2_000), (seed, lengthMax) => {
      const random = new Prng(seed);
      const index = new KeyIndex();
      const model = new Map<string, Entry>();
      const some = (): string => [...model.keys()][random.below(model.size)] ?? "none";
      // It grows and shrinks several times.
      for (let n = 1; n <= 4_000; n++) {
        const isGrowing = n % 1_600 < 1_000;
        const key = random.unit() < (isGrowing ? 0.8 : 0.1) ? anyKey(random, lengthMax) : some();
        const before = model.get(key);
        expect(index.find(key)).toBe(before !== undefined);
        if (before !== undefined) {
          expect([index.key, index.version, index.address]).toEqual([...before]);
          expect([index.isAt(before[1]), index.isAt({ ...before[1], minor: before[1].minor ^ 1 })]).toEqual([
            true,
            false,
          ]);
        }
        if (before !== undefined && random.unit() < (isGrowing ? 0.1 : 0.9)) {
          index.remove();
          model.delete(key);
        } else if (before !== undefined && random.unit() < 0.3) {
          index.move(n);
          model.set(key, [key, before[1], n]);
        } else {
          const one = entry(key, n);
          index.set(one[1], one[2]);
          model.set(key, one);
        }
        expect(index.size).toBe(model.size);
      }
      const sorted = [...model.values()].sort(([a], [b]) => a < b ? -1 : 1);
      expect(walked(index)).toEqual(sorted);
      for (let n = 0; n < 20; n++) {
        const [one, other] = [random.unit() < 0.5 ? some() : anyKey(random, lengthMax), some()].sort();
        const to = n % 5 === 0 ? null : other!;
        const most = n % 2 === 0 ? Infinity : 1 + random.below(50);
        const inside = sorted.filter(([key]) => key >= one! && (to === null || key < to));
        expect(walked(index, one, to, false, most)).toEqual(inside.slice(0, most));
        expect(walked(index, one, to, true, most)).toEqual(inside.reverse().slice(0, most));
      }
    }),
    { numRuns: 15 },
  );
}, 60_000);

const numbered = (n: number): string => `user/${String(n).padStart(8, "0")}`;

test("a key that is looked up again and again follows its page, while the keys before it are removed", () => {
  const index = new KeyIndex();
  const count = 2_000;
  for (let n = 0; n < count; n++) set(index, entry(numbered(n), n));
  for (let n = 0; n < count - 10; n++) {
    const next = entry(numbered(n + 10), count + n);
    index.find(next[0]);
    // The second lookup does not descend, but the removal may join pages.
    for (const key of [numbered(n), next[0], numbered(n)]) expect(index.find(key)).toBe(true);
    index.remove();
    set(index, next);
    expect(walked(index, next[0], null, false, 1)).toEqual([next]);
    expect(index.count("", null)).toBe(count - n - 1);
  }
});

test("a removal that follows a lookup in another page changes no other key", () => {
  const index = new KeyIndex();
  const all = Array.from({ length: 20_000 }, (_, n) => entry(numbered(n).padEnd(400), n));
  for (const one of all) set(index, one);
  const random = new Prng(1);
  while (all.length > 100) {
    const [key] = all.splice(random.below(all.length), 1)[0]!;
    for (const one of [key, all[random.below(all.length)]![0], key]) expect(index.find(one)).toBe(true);
    index.remove();
  }
  expect(walked(index)).toEqual(all);
});

test.each(["ascending", "descending"])(
  "%s keys are all there, until they are removed in any order",
  (order) => {
    const count = 20_000;
    const index = new KeyIndex();
    for (let n = 0; n < count; n++) set(index, entry(numbered(order === "ascending" ? n : count - 1 - n), n));
    expect(walked(index).map(([key]) => key)).toEqual(Array.from({ length: count }, (_, n) => numbered(n)));
    for (let n = 0; n < count; n++) {
      expect(index.find(numbered(n * 7_919 % count))).toBe(true);
      index.remove();
      if (n % 1_000 === 0) expect(walked(index).length).toBe(count - 1 - n);
    }
    expect([index.size, walked(index)]).toEqual([0, []]);
    set(index, entry("again", 1));
    expect(walked(index)).toEqual([entry("again", 1)]);
  },
);

test("a new key is inserted correctly after a walk that ended on another page", () => {
  const index = new KeyIndex();
  const keys = Array.from({ length: 1_000 }, (_, n) => String(2 * n + 10_000));
  for (const key of keys) {
    set(index, entry(key, 1));
    index.walk("", null, false, () => false);
  }
  // After the walk, the first page is the last that was seen.
  set(index, entry("10999", 1));
  set(index, entry("99999", 1));
  const found: string[] = [];
  index.walk("", null, false, () => found.push(index.key) > 0);
  expect(found).toEqual([...keys, "10999", "99999"].sort());
});

test("an empty range has nothing, whichever way it is walked", () => {
  const index = new KeyIndex();
  expect(walked(index)).toEqual([]);
  for (let n = 0; n < 1_000; n++) set(index, entry(numbered(n), n));
  for (const reverse of [false, true]) {
    for (
      const [from, to] of [["x", null], ["", "a"], [numbered(5), numbered(5)], [
        numbered(9),
        numbered(3),
      ]] as const
    ) {
      expect(walked(index, from, to, reverse)).toEqual([]);
    }
  }
});

test("a deletion at the end of ascending keys, with a full page beside it, loses none", () => {
  const index = new KeyIndex();
  const key = (n: number): string => String(n).padStart(6, "0");
  for (let n = 0; n < 16_258; n++) set(index, entry(key(n), n));
  index.find(key(16_257));
  index.remove();
  for (let n = 16_257; n < 17_000; n++) set(index, entry(key(n), n));
  expect(index.size).toBe(17_000);
  expect(walked(index).map(([key]) => key)).toEqual(Array.from({ length: 17_000 }, (_, n) => key(n)));
});

test("tens of thousands of keys are added and removed in long sequences, as in a list", () => {
  const random = new Prng(7);
  const index = new KeyIndex();
  const present = new Set<number>();
  const key = (n: number): string => String(n).padStart(6, "0");
  for (let round = 0; round < 60; round++) {
    const from = random.below(50_000);
    const to = from + random.below(20_000);
    const removes = random.unit() < 0.45;
    const step = random.unit() < 0.5 ? 1 : -1;
    for (let left = to - from, n = step === 1 ? from : to - 1; left > 0; left--, n += step) {
      const found = index.find(key(n));
      if (found !== present.has(n)) throw new Error(`round ${round}: ${n} is ${found ? "" : "not "}there`);
      if (!removes) {
        index.set(entry("", n)[1], n);
        present.add(n);
      } else if (found) {
        index.remove();
        present.delete(n);
      }
    }
    expect(index.size).toBe(present.size);
  }
  expect(walked(index).map(([key]) => Number(key))).toEqual([...present].sort((a, b) => a - b));
});
