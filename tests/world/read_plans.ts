/** Plans for reads without a quorum, under drifting and jumping clocks. */
import { defaultServiceLimits } from "../../services/limits.ts";
import type { Prng } from "../sim/prng.ts";
import { drawFaults } from "./fault.ts";
import type { Plan } from "./plan.ts";

/** Replaces the clients of a plan with those of work/relaxed_reads.ts, and adds faults that leave replicas behind. */
export function withRelaxedReads(plan: Plan, prng: Prng): Plan {
  const often = ["cut", "pause", "clock-step", "slow-path"] as const;
  const more = drawFaults(prng, plan.topology, "sync", plan.safetyMs, often).filter(({ at }) =>
    at > 500 && prng.chance(0.4)
  );
  return {
    ...plan,
    durability: "sync",
    // The library's own idempotency keys must not be evicted while it repeats a commit.
    serviceLimits: { ...plan.serviceLimits, idempotencyKeys: defaultServiceLimits.idempotencyKeys },
    clock: { ...plan.clock, offsetMs: prng.pick([0, 150, 450, 3_000]), drift: prng.pick([0.003, 0.05, 0.1]) },
    faults: [...plan.faults.filter(() => prng.chance(0.5)), ...more].sort((a, b) => a.at - b.at),
    work: { ...plan.work, kinds: ["relaxed reads"], relaxedUsers: 5, thinkMs: prng.pick([10, 30]) },
  };
}
