/** Deadlines against a plain map: what is due, and views that are read while the deadlines change. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { type Deadline, Deadlines, type DeadlinesView } from "../../../services/machines/kv/deadlines.ts";
import { DataFiles } from "../../../services/machines/store/data_files.ts";
import { KeyIndex } from "../../../services/machines/store/key_index.ts";

function indexOf(keys: readonly string[]): KeyIndex {
  const index = new KeyIndex();
  for (const key of keys) if (!index.find(key)) index.set({ major: 1, group: 1, minor: 0 }, 0);
  return index;
}

const step = fc.record({
  key: fc.integer({ min: 0, max: 40 }).map((n) => `k${n}`),
  at: fc.option(fc.integer({ min: 1, max: 2 ** 52 })),
  looks: fc.boolean(),
});

test("the earliest deadline is known, due keys come in order, and a view is unaffected by later changes", async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 150 }), fc.integer({ min: 1, max: 12 }), (steps, limit) => {
      const index = indexOf(steps.map(({ key }) => key));
      const deadlines = new Deadlines(index, new DataFiles());
      const earliest = () => deadlines.firstExcept(() => false);
      const model = new Map<string, number>();
      let firsts = 0;
      deadlines.onFirst = () => firsts++;
      const views: {
        view: DeadlinesView;
        was: Map<string, number>;
        seen: Deadline[];
        next: string | null;
      }[] = [];
      const read = (one: typeof views[number]): void => {
        const page = one.view.page(one.next!, limit);
        expect(page.deadlines.length).toBeLessThanOrEqual(2 * limit);
        one.seen.push(...page.deadlines);
        one.next = page.next;
      };
      for (const { key, at, looks } of steps) {
        const [first, heard] = [earliest(), firsts];
        index.find(key);
        if (at === null) deadlines.deleteFound();
        else deadlines.set(key, at);
        if (at === null) model.delete(key);
        else model.set(key, at);
        const times = [...model.values()].sort((a, b) => a - b);
        expect(earliest()).toBe(times[0] ?? null);
        if (earliest() !== null && (first === null || earliest()! < first)) {
          expect(firsts).toBeGreaterThan(heard);
        }
        expect([deadlines.size, deadlines.of(key)]).toEqual([model.size, at]);
        if (looks && views.length < 3) {
          views.push({ view: deadlines.view(), was: new Map(model), seen: [], next: "" });
        } else for (const one of views) if (one.next !== null && looks) read(one);
      }
      const now = [...model.values()].sort((a, b) => a - b)[5] ?? 2 ** 52;
      const due = [...model].filter(([, at]) => at <= now).sort(([a, x], [b, y]) =>
        x - y || (a < b ? -1 : 1)
      );
      expect(deadlines.due(now, 4)).toEqual(due.slice(0, 4).map(([key]) => key));
      for (const one of views) {
        while (one.next !== null) read(one);
        expect(one.seen).toEqual([...one.was].sort(([a], [b]) => a < b ? -1 : 1));
        for (const { key } of steps) expect(one.view.of(key)).toBe(one.was.get(key) ?? null);
        one.view.close();
      }
    }),
  );
});

test("a key that a parked command holds is not due, and delays no other", () => {
  const deadlines = new Deadlines(indexOf(["held", "free"]), new DataFiles());
  deadlines.set("held", 1);
  deadlines.set("free", 2);
  expect(deadlines.due(5, 1, (key) => key === "held")).toEqual(["free"]);
  expect(deadlines.due(5, 1)).toEqual(["held"]);
});
