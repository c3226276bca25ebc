/** Plans in which scans cross groups that are written through different nodes, whose clocks differ. */
import type { Prng } from "../sim/prng.ts";
import { skewed } from "./clock_plans.ts";
import type { Plan } from "./plan.ts";
import { sparse } from "./sparse_plans.ts";

export function sparseScans(plan: Plan, prng: Prng): Plan {
  const base = skewed(sparse(plan, prng), prng);
  const kinds = prng.chance(0.3) ? ["backups", "sequences"] as const : ["sequences"] as const;
  return {
    ...base,
    afterMs: 1_000,
    work: { ...base.work, kinds, sequenceUsers: 3, thinkMs: prng.pick([5, 20, 60]) },
  };
}
