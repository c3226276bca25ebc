/**
 * Makes a plan long: a few seconds of calls and faults are split into bursts that are far apart. The cluster is idle
 * most of the time, and some faults occur then.
 */
import type { Millis } from "../../core/ids.ts";
import type { Prng } from "../sim/prng.ts";
import type { Plan } from "./plan.ts";

/** Clients call from `from` to `until`. */
export interface Burst {
  readonly from: Millis;
  readonly until: Millis;
}

/** Share of the faults that occur while clients are idle. */
const quietFaults = 0.2;
/** Lower bounds for background intervals, which dominate the cost of a simulated idle hour. Short plans have none. */
const heartbeatIdleMsMin = 500;
const checkpointLookMsMin = 1_000;
const checkpointEveryMsMin = 5_000;
/** Each skip keeps heartbeats frequent for a while, and gives every replica a reason for a checkpoint. */
const skipIntervalMsMin = 1_000;

export function stretched(plan: Plan, prng: Prng, totalMs: Millis): Plan {
  const { limits, topology } = plan;
  const busyMs = plan.safetyMs;
  const cuts = Array.from({ length: prng.between(2, 7) }, () => prng.range(0, busyMs)).sort((a, b) => a - b);
  const weights = [...cuts, busyMs].map(() => prng.range(0.2, 1));
  const weight = weights.reduce((sum, one) => sum + one, 0);
  let beforeMs = 0;
  // Each burst is followed by a pause. The first starts at time 0.
  const bursts = [...cuts, busyMs].map((end, index, ends) => {
    const from = (ends[index - 1] ?? 0) + beforeMs;
    const until = end + beforeMs;
    beforeMs += weights[index]! / weight * (totalMs - busyMs);
    return { busyUntil: end, from, until };
  });
  const moved = <T extends { readonly at: Millis }>(fault: T): T => {
    if (prng.chance(quietFaults)) return { ...fault, at: prng.range(0, totalMs) };
    const { busyUntil, until } = bursts.find(({ busyUntil }) => fault.at < busyUntil) ?? bursts.at(-1)!;
    return { ...fault, at: until - (busyUntil - fault.at) };
  };
  const heartbeatIdleMs = Math.max(limits.heartbeatIdleMs, heartbeatIdleMsMin);
  const leaseMs = limits.leaseMs + 3 * (heartbeatIdleMs - limits.heartbeatIdleMs);
  return {
    ...plan,
    safetyMs: totalMs,
    bursts: bursts.map(({ from, until }) => ({ from, until })),
    faults: plan.faults.map(moved).sort((a, b) => a.at - b.at),
    orders: plan.orders.map(moved),
    limits: { ...limits, heartbeatIdleMs, leaseMs },
    checkpoints: {
      ...plan.checkpoints,
      lookMs: Math.max(plan.checkpoints.lookMs, checkpointLookMsMin),
      everyMs: Math.max(plan.checkpoints.everyMs, checkpointEveryMsMin),
    },
    topology: { ...plan.topology, skipIntervalMs: Math.max(topology.skipIntervalMs, skipIntervalMsMin) },
  };
}
