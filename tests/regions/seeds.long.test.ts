/** Random seeds of the multi-region simulator. */
import { expect, test } from "bun:test";
import { runSeed } from "./run.ts";

test("random seeds violate nothing", async () => {
  const from = Math.floor(Math.random() * 1_000_000_000);
  const totals = {
    applied: 0,
    misses: 0,
    delegated: 0,
    probes: 0,
    restores: 0,
    watched: 0,
    cuts: 0,
    bounded: 0,
  };
  for (let seed = from; seed < from + 200; seed++) {
    const { failure, counts } = await runSeed(seed);
    expect(failure, `bun tests/regions/cli.ts --from ${seed} --seeds 1`).toBeNull();
    for (const name of Object.keys(totals) as (keyof typeof totals)[]) totals[name] += counts[name]!;
  }
  // Guards against runs that pass because nothing happened.
  expect(Math.min(...Object.values(totals))).toBeGreaterThan(200);
}, 240_000);

test("a delayed copy of a probe or a part delays no command", async () => {
  for (const seed of [1001, 3234, 6804, 8006]) expect((await runSeed(seed)).failure).toBeNull();
});
