/** Random seeds of the multi-region simulator with read leases. */
import { expect, test } from "bun:test";
import { runLeasedSeed } from "./run.ts";

test("no read under a lease is stale, and no bound is exceeded", async () => {
  const from = Math.floor(Math.random() * 1_000_000_000);
  // Guards against runs that pass because nothing happened, or because every read asked a quorum.
  const least = {
    leased: 2_000,
    staleReads: 20,
    expired: 20,
    transactions: 150,
    moves: 5,
    policies: 15,
    silences: 10,
  };
  const totals = new Map<string, number>();
  for (let seed = from; seed < from + 50; seed++) {
    const { failure, counts } = await runLeasedSeed(seed);
    expect(failure, `bun tests/regions/cli.ts --leases --from ${seed} --seeds 1`).toBeNull();
    for (const [name, count] of Object.entries(counts)) totals.set(name, (totals.get(name) ?? 0) + count);
  }
  expect(Object.entries(least).filter(([name, count]) => (totals.get(name) ?? 0) < count)).toEqual([]);
}, 240_000);

test("a seed always gives the same run", async () => {
  expect(await runLeasedSeed(7)).toEqual(await runLeasedSeed(7));
});
