/** Runs a few seeds in which a region is lost and recovered. Each is the first whose plan has the case. */
import { expect, test } from "bun:test";
import { aims } from "./aims.ts";
import { expectClean, expectCovered } from "./expectations.ts";
import { drawPlan, type Plan } from "./plan.ts";
import { runSeed } from "./run.ts";
import type { Wipe } from "./wipes.ts";

const options = { aim: aims.recoveries };

const cases: [string, (wipe: Wipe, plan: Plan) => unknown, readonly string[]][] = [
  [
    "the first node of a grown cluster loses its disk, and its group is given up and restored",
    ({ nodes, fate, policy, prelude }, { growth }) =>
      growth && nodes.join() === "1" && fate === "wiped" && Object.keys(policy).length === 0 &&
      prelude!.takesBackup,
    ["grown clusters", "restored groups", "watches that begin again"],
  ],
  [
    "a group continues from a copy that has missed a move",
    ({ nodes, policy, prelude }) =>
      nodes.length === 1 && Array.isArray(policy.replicas) && prelude!.move?.leadMs === 0 &&
      (prelude!.lag?.beforeMs ?? 0) > 2_000,
    ["survivors that lag", "losses after a move", "scans that miss lost keys"],
  ],
  [
    "an old directory returns between two outages",
    ({ nodes, fate }) => nodes.length === 1 && fate === "misplaced",
    ["old directories that return"],
  ],
];

test.each(cases)("%s", async (_, isFit, covered) => {
  const plans = Array.from({ length: 300 }, (_, seed) => drawPlan(seed + 1, options));
  const outcome = await runSeed(plans.find((plan) => isFit(plan.wipe!, plan))!.seed, options);
  expectClean(outcome);
  expect(covered.filter((name) => !(`recoveries: ${name}` in outcome.counts))).toEqual([]);
  expect(outcome.counts["cluster checks: complete"]).toBe(1);
}, 120_000);

test("the backup of a recovered cluster is restored into a new one", async () => {
  await expectCovered(["recovered-backups"], 1, { "recoveries: restored clusters": 1 });
}, 120_000);
