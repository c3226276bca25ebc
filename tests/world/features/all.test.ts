/** What seeds draw. These tests run no cluster, and hold for any range of seeds. */
import { expect, test } from "bun:test";
import { slow } from "../../harness/slow.ts";
import { Prng } from "../../sim/prng.ts";
import { drawPlan } from "../plan.ts";
import { choose, featureNames, features, type Wishes } from "./all.ts";
import { withQuota } from "./mixture.ts";

function draws(count: number, wishes: Wishes = {}): string[][] {
  return Array.from({ length: count }, (_, seed) => {
    const { layout, features } = choose(new Prng(seed), withQuota(seed, wishes));
    return [layout, ...features].map(({ name }) => name);
  });
}

slow.test("seeds draw every feature, and cross the main ones", () => {
  const all = draws(3_000);
  const countOf = (...names: string[]): number =>
    all.filter((drawn) => names.every((name) => drawn.includes(name))).length;
  expect(featureNames.filter((name) => countOf(name) === 0)).toEqual([]);
  const main = ["regions", "leases", "key-moves", "watches", "transfers", "backups"];
  for (const a of main) for (const b of main) expect(countOf(a, b), `${a} with ${b}`).toBeGreaterThan(50);
  for (const { name, needs = [], excludes = {} } of features) {
    expect(countOf(name, ...needs), name).toBe(countOf(name));
    for (const other of Object.values(excludes).flat()) {
      expect(featureNames).toContain(other);
      expect(countOf(name, other), `${name} with ${other}`).toBe(0);
    }
  }
}, 30_000);

test("every feature gives a plan by itself", () => {
  for (const name of featureNames) expect(drawPlan(1, { only: [name] }).features).toContain(name);
});

test("`only` adds nothing but what is needed", () => {
  expect(new Set(draws(20, { only: ["watches", "policies"] }).map(String))).toEqual(
    new Set(["regions,registers,watches,policies"]),
  );
});

test("`with` and `without` hold in every seed", () => {
  for (const drawn of draws(50, { with: ["leases"], without: ["registers", "regions"] })) {
    expect(drawn.filter((name) => ["leases", "registers", "watches", "regions"].includes(name))).toEqual([
      "leases",
    ]);
  }
});

test("features that cannot run together are refused with the reason", () => {
  expect(() => draws(1, { with: ["async", "black-out"] })).toThrow("--withdraw unsynced-writes");
  expect(() => draws(1, { with: ["async", "diskless"] })).toThrow("diskless excludes async, because");
  expect(() => draws(1, { with: ["single-node", "cut"] })).toThrow("cut needs peers");
});
