/** Plans as JSON. These tests run no cluster. */
import { expect, test } from "bun:test";
import { defaultLimits } from "../../core/limits.ts";
import { slow } from "../harness/slow.ts";
import { drawPlan, withFeatures } from "./plan.ts";
import { formatPlan, parsePlan } from "./saved_plan.ts";

const drawn = drawPlan(1, { only: ["one-region", "registers", "crash", "key-moves"] });

type Edit = (fields: ReturnType<typeof JSON.parse>) => unknown;

function edited(edit: Edit) {
  const fields = JSON.parse(formatPlan(drawn));
  edit(fields);
  return JSON.stringify(fields);
}

slow.test("every plan is read back as it was drawn", () => {
  for (let seed = 0; seed < 100; seed++) {
    const plan = drawPlan(seed, seed % 10 === 0 ? { longSeconds: 20 } : {});
    expect(parsePlan(formatPlan(plan)), `seed ${seed}`).toEqual(plan);
  }
});

slow.test("its features draw a plan again, so that the shrinker can remove them", () => {
  for (let seed = 0; seed < 100; seed++) {
    const plan = drawPlan(seed);
    expect(withFeatures(plan, plan.features), `seed ${seed}`).toEqual(plan);
  }
});

test("a setting that a plan lacks gets its default", () => {
  const plan = parsePlan(edited((plan) => {
    plan.limits = { leaseMs: 700 };
    delete plan.network.loss;
    delete plan.permanentFault;
  }));
  expect(plan).toEqual({ ...drawn, limits: { ...defaultLimits, leaseMs: 700 } });
});

test.each<[Edit, string]>([
  [(plan) => plan.limits.leaseMS = 1, '"limits.leaseMS" is no field; did you mean "limits.leaseMs"?'],
  [(plan) => plan.limits.leaseMs = "600", '"limits.leaseMs" must be a number, but is a string'],
  [(plan) => plan.features.push("legacy-modes"), '"legacy-modes" is no feature. Correct it, or remove it'],
  [(plan) => plan.work.clients = { register: 1 }, 'did you mean "registers"?'],
  [(plan) => plan.faults = [{ at: 1, kind: "pause", target: 1 }], 'fault 1 has no "lastsMs"'],
  [
    (plan) => plan.faults = [{ at: "1s", kind: "failed-sync", target: 1 }],
    '"at" of fault 1 must be a number',
  ],
  [(plan) => plan.faults = [{ at: 1, kind: "failed-sync", target: "n1" }], "must be 0 or one of 1, 2, 3"],
  [(plan) => plan.orders[0].kind = "move-key", 'did you mean "move-keys"?'],
  [(plan) => plan.durability = "asnc", '"durability" must be one of sync, async, memory'],
  [(plan) => plan.faults[0].how = "powr", '"how" must be one of power, kill, stop'],
  [(plan) => plan.faults[0].downMs = -5, '"downMs" of fault 1 must not be negative'],
  [(plan) => delete plan.topology, 'it has no "topology"'],
])("a mistake in a plan is named (%#)", (edit, message) => {
  expect(() => parsePlan(edited(edit))).toThrow(message);
});
