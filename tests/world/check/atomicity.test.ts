/** The oracle of atomicity fails a run as soon as one group ends a command differently from another. */
import { expect, spyOn } from "bun:test";
import { Proposals } from "../../../services/commit/proposals.ts";
import { Decider } from "../../../services/replica/legacy/decider.ts";
import { slow } from "../../harness/slow.ts";
import { drawPlan } from "../plan.ts";
import { runPlan } from "../run.ts";

const split = { check: "atomicity", message: expect.stringContaining("has ended it without effect") };

slow.test("a group that aborts a voted command alone is a violation", async () => {
  const { add } = Proposals.prototype;
  using _ = spyOn(Proposals.prototype, "add").mockImplementation(
    function (this: Proposals, replica, parked, isPaced) {
      const hasFirstKeys = parked.claims.some(({ from }) => from < "km");
      if (parked.action?.kind === "end" && !hasFirstKeys) parked.action = { kind: "end", ending: "abort" };
      add.call(this, replica, parked, isPaced);
    },
  );
  const { failure } = await runPlan(drawPlan(1, { only: ["groups", "transfers"] }));
  expect(failure).toMatchObject(split);
});

slow.test("a group that rejects an unvoted transaction alone is a violation", async () => {
  const { of } = Decider.prototype;
  using _ = spyOn(Decider.prototype, "of").mockImplementation(
    function (this: Decider, position, operations, home) {
      const decision = of.call(this, position, operations, home);
      return operations.some(({ group }) => group < home) ? { kind: "stale" } : decision;
    },
  );
  const { failure } = await runPlan(drawPlan(1, { only: ["groups", "transfers", "legacy-commit"] }));
  expect(failure).toMatchObject(split);
});
