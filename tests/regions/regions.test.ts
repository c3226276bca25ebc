/** Regression seeds and determinism of the multi-region simulator. */
import { expect, test } from "bun:test";
import { runSeed } from "./run.ts";
import { sample } from "../harness/exhaustive.ts";

test.each(sample(1, [8743, 452836478, 4667, 5098, 9297]))(
  "the failed checks of a transaction all held at one point in time (seed %i)",
  async (seed) => {
    expect((await runSeed(seed)).failure).toBeNull();
  },
);

test.each(sample(1, [1048, 10188, 10651, 11250]))(
  "a blocked request fails promptly and names the lost group (seed %i)",
  async (seed) => {
    const { failure, counts } = await runSeed(seed, true, false);
    expect([failure, counts["delegated"]! > 0]).toEqual([null, true]);
  },
);

test("a seed always gives the same run", async () => {
  expect(await runSeed(7)).toEqual(await runSeed(7));
});
