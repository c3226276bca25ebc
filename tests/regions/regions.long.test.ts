/** The multi-region simulator is deterministic. */
import { expect, test } from "bun:test";
import { runLeasedSeed, runSeed } from "./run.ts";

test("a seed always gives the same run", async () => {
  expect(await runSeed(7)).toEqual({ ...await runSeed(7), failure: null });
});

test("a seed with read leases always gives the same run", async () => {
  expect(await runLeasedSeed(7)).toEqual({ ...await runLeasedSeed(7), failure: null });
});
