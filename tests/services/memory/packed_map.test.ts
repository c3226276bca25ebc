/** The packed map against a model. */
import { expect, test } from "bun:test";
import { Prng } from "../../../core/prng.ts";
import { orderedKey, PackedMap, type PackedView, type Row } from "../../../services/memory/packed_map.ts";

const sorted = (model: Map<string, Row>) => [...model].sort(([a], [b]) => a < b ? -1 : 1);

test.each([1, 40, 500])(
  "it agrees with a Map, and its views do not change: keys of up to %d bytes",
  (length) => {
    const random = new Prng(length);
    const [map, model] = [new PackedMap(), new Map<string, Row>()];
    const views: [PackedView, [string, Row][]][] = [];
    for (let step = 0; step < 8_000; step++) {
      const n = random.below(1_500);
      const key = `${n}`.padEnd(n % length, "\xff");
      if (step % 500 === 0) views.push([map.view(), sorted(model)]);
      if (step % 700 === 0) {
        const to = `${random.below(10)}`;
        const [removed, within] = [[] as Row[], sorted(model).filter(([one]) => one >= key && one < to)];
        expect(map.first(key, to)).toEqual(within[0]?.[1]);
        map.deleteRange(key, to, (row) => removed.push(row));
        expect(removed).toEqual(within.map(([, row]) => row));
        for (const [one] of within) model.delete(one);
      } else if (random.unit() < (step < 5_000 ? 0.8 : 0.1)) {
        const row = Array.from({ length: random.below(8) }, () => 2 ** random.below(54) - 1);
        expect(map.set(key, row)).toEqual(model.get(key));
        model.set(key, row);
      } else {
        expect(map.delete(key)).toEqual(model.get(key));
        model.delete(key);
      }
    }
    const visited = Array.from(map.keys(), (key) => [key, map.delete(key)]);
    expect([visited, map.size, map.heldBytes, map.lastKey]).toEqual([sorted(model), 0, 0, ""]);
    for (const [view, entries] of views) expect([...view.entries()]).toEqual(entries);
  },
);

test("ordered keys sort like their numbers", () => {
  const keys = [0, 1, 255, 256, 2 ** 32 - 1, 2 ** 32, 2 ** 53 - 1].map(orderedKey);
  expect([...new Set(keys)].sort()).toEqual(keys);
});
