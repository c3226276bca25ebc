/** The shrinker, with a rule in place of the simulator. */
import { expect, test } from "bun:test";
import { drawPlan, type Plan, withFeatures } from "./plan.ts";
import { shrink } from "./shrink.ts";

const whole = drawPlan(3, {
  only: [
    "regions",
    "logs",
    "registers",
    "tight-limits",
    "closed-restore",
    "key-moves",
    "crash",
    "pause",
    "skew",
  ],
});
const shrunk = (plan: Plan, fails: (plan: Plan) => boolean) =>
  shrink(plan, (plans) => Promise.resolve(plans.findIndex(fails)));

test("it removes every feature, workload, fault, order and setting that the failure does not need", async () => {
  const plain = withFeatures(whole, ["regions"]);
  const [limit, value] = Object.entries(whole.limits).findLast(([name, one]) =>
    one !== Reflect.get(plain.limits, name)
  )!;
  const plan = await shrunk(
    whole,
    ({ features, work, faults, limits }) =>
      features.includes("closed-restore") && "logs" in work.clients && Reflect.get(limits, limit) === value &&
      faults.some(({ kind }) => kind === "pause"),
  );
  expect(plan.features).toEqual([
    "regions",
    "logs",
    "tight-limits",
    "region-loss",
    "closed-restore",
    "pause",
  ]);
  expect([Object.keys(plan.work.clients), plan.faults.map(({ kind }) => kind), plan.orders])
    .toEqual([["logs"], ["pause"], []]);
  expect(plan.limits).toEqual({ ...plain.limits, [limit]: value });
});

test("an edited plan keeps its edits", async () => {
  const fault = { at: 5, kind: "failed-sync", target: 1 } as const;
  const plan = await shrunk(
    { ...whole, faults: [...whole.faults, fault] },
    ({ faults }) => faults.includes(fault),
  );
  expect([plan.faults, plan.orders, plan.work.clients]).toEqual([[fault], [], {}]);
});
