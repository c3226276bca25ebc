/** Adds wrong wall clocks to a plan. */
import type { Prng } from "../sim/prng.ts";
import type { Plan } from "./plan.ts";

/** Clocks differ by more than a message takes, and by too little for any node to count as wrong. */
export function skewed(plan: Plan, prng: Prng): Plan {
  return { ...plan, clock: { ...plan.clock, offsetMs: prng.split("skew").pick([100, 250, 450]) } };
}
