/** Adds wrong wall clocks to a plan. */
import type { Prng } from "../sim/prng.ts";
import type { Fault } from "./fault.ts";
import type { Plan } from "./plan.ts";

/** Clocks differ by more than a message takes, and by too little for any node to count as wrong. */
export function skewed(plan: Plan, prng: Prng): Plan {
  return { ...plan, clock: { ...plan.clock, offsetMs: prng.split("skew").pick([100, 250, 450]) } };
}

const hourMs = 3_600_000;

/**
 * The clock of one node, or those of one of several regions, are far ahead or behind: from the start, after a restart, or
 * by a jump. Some are corrected later. Clients measure durations meanwhile.
 */
export function withWrongClocks(plan: Plan, prng: Prng): Plan {
  const { nodes } = plan.topology;
  const safetyMs = plan.safetyMs + 1_500;
  const victim = prng.pick(nodes);
  // The last node is invited without a region, so it counts as one of its own.
  const founders = nodes.slice(0, -1);
  const region = founders.filter(({ region }) => region === victim.region);
  const isRegional = region.length < founders.length && prng.chance(0.5) && region.includes(victim);
  const victims = isRegional ? region : [victim];
  const byMs = prng.pick([1, 1, -1]) * prng.pick([1, 24, 24 * 3_650]) * hourMs;
  const at = prng.chance(0.2) ? 0 : prng.range(500, safetyMs * 0.8);
  const restarts = at > 0 && prng.chance(0.5);
  const correctedAt = prng.range(at, 2 * safetyMs);
  const wrong = victims.flatMap(({ id: target }): Fault[] => [
    ...restarts ? [{ at, kind: "crash", how: "kill", target, downMs: prng.range(10, 300) } as const] : [],
    { at, kind: "clock-step", target, byMs },
    { at: correctedAt, kind: "clock-step", target, byMs: -byMs },
  ]);
  return {
    ...skewed({ ...plan, clock: { ...plan.clock, drift: 0.0001 } }, prng),
    safetyMs,
    faults: [...plan.faults.filter(({ kind }) => kind !== "clock-step"), ...wrong].sort((a, b) =>
      a.at - b.at
    ),
    work: { ...plan.work, kinds: [...plan.work.kinds ?? [], "durations"] },
  };
}
