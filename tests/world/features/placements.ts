/** Tenants move and purge without a break, and erasures take a second or two instead of half an hour. */
import type { Feature } from "./feature.ts";
import { withClients } from "./workloads.ts";

export const placements: Feature = {
  name: "placements",
  chance: 0.05,
  traits: ["timestamps", "independent groups"],
  favours: ["small-files", "short-logs", "votes", "replicas"],
  apply: (plan, prng) => ({
    ...withClients(plan, { placements: prng.between(1, 2) }),
    checkpoints: {
      ...plan.checkpoints,
      eraseAfterMs: prng.pick([600, 1_200]),
      everyMs: Math.min(plan.checkpoints.everyMs, 1_000),
      restMs: Math.min(plan.checkpoints.restMs, 200),
      reclaimMs: 200,
      wantedMs: 200,
    },
  }),
};
