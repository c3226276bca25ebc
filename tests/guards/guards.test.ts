/** What counts as a guard, how a sample is drawn, and whether the committed lists still fit the source. */
import { expect, test } from "bun:test";
import { filesIn, root } from "../planted/tree.ts";
import { drawPlan } from "../world/plan.ts";
import { checkoutWith } from "./checkout.ts";
import { guardsIn } from "./guard.ts";
import { aims, targetFor } from "./nearest.ts";
import { redundant } from "./redundant.ts";
import { draw, guardsAt } from "./selection.ts";

const source = `class A {
  #run(a: number) {
    if (a === 1) return;
    if (a === 2) a++;
    if (a === 3) return; else a++;
    for (;;) if (a ===
      4) { a++; break; }
    if (a === 1) refuse("no");
  }
}
const b: B = () => { if ([1].some((c) => { if (c) throw c; })) return; };`;

test("a guard leaves early and has no else, and its key stays when lines shift", () => {
  for (const text of [source, `\n\n${source}`]) {
    expect(guardsIn("a.ts", text).map(({ key }) => key)).toEqual([
      "a.ts #run: a === 1",
      "a.ts #run: a === 4",
      "a.ts #run: a === 1 (2)",
      "a.ts b: [1].some((c) => { if (c) throw c; })",
      "a.ts b: c",
    ]);
  }
});

test("folders, files and lines select each guard once", () => {
  using checkout = checkoutWith({ "edge/a/b.ts": source, "edge/ab.ts": source, "tests/a.ts": source });
  const lines = (...places: string[]) => guardsAt(checkout.folder, places).map(({ line }) => line);
  expect(lines("./edge/a/", "edge/a/b.ts")).toEqual([3, 6, 8, 11, 11]);
  expect(lines("edge/ab.ts:6")).toEqual([6]);
  expect(() => lines("edge/ab.ts:4")).toThrow("Use one of the lines 3, 6, 8");
  expect(() => lines("tests")).toThrow('"tests" is no file or folder with guards');
});

test("a sample follows from its seed, and any guard may get either mutation", () => {
  const guards = guardsIn("a.ts", source);
  const drawn = (seed: number) =>
    draw(guards, { size: 2, seed, only: null })
      .map(({ guard, mutation }) => `${mutation} ${guard.key}`);
  expect(drawn(1)).toEqual(drawn(1));
  expect(new Set(Array.from({ length: 100 }, (_, seed) => drawn(seed)).flat()).size).toBe(10);
});

test("every redundant guard still exists", () => {
  const listed = Object.keys(redundant);
  const paths = new Set(listed.map((key) => key.split(" ")[0]!));
  const existing = guardsAt(root, [...paths]).map(({ key }) => key);
  expect(listed.filter((key) => !existing.includes(key))).toEqual([]);
});

test("every aim applies to a file, and has features that fit together", () => {
  const used = new Set(filesIn(root, "").map((path) => targetFor(path).only?.join()));
  for (const [, features] of aims) {
    expect(used).toContain(features);
    expect(() => drawPlan(1, { only: features.split(",") })).not.toThrow();
  }
});
