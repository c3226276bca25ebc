/**
 * Groups of four to seven acceptors that merge nothing: most members are told later what is decided, by the
 * coordinator. The simulator's usual plans seldom have such a group.
 */
import { expect, test } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { drawPlan, type Plan } from "../sim/plan.ts";
import type { Prng } from "../sim/prng.ts";
import { runPlan } from "../sim/run.ts";
import { testSeed } from "../harness/seed.ts";

/** `SEEDS=1 FROM=… bun test …` runs one seed again. */
const seeds = Number(process.env["SEEDS"] ?? 15);
const from = Number(process.env["FROM"] ?? testSeed);

function aim(plan: Plan, prng: Prng): Plan {
  const names = Array.from({ length: prng.between(4, 7) }, (_, index) => `n${index + 1}`);
  const topology = parseTopology({
    cluster: "sim",
    merge: plan.topology.order.merge,
    nodes: names.map((name) => ({ name })),
    groups: [{ name: "g1", acceptors: prng.shuffle(names) }],
  });
  return { ...plan, topology };
}

test(`${seeds} random seeds with many acceptors violate nothing`, () => {
  console.log(`simulator: ${seeds} seeds with many acceptors from ${from}`);
  for (let seed = from; seed < from + seeds; seed++) {
    const { failure } = runPlan(drawPlan(seed, { aim }));
    expect([seed, failure?.oracle, failure?.message]).toEqual([seed, undefined, undefined]);
  }
}, 600_000);
