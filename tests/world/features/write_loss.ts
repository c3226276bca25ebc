/** Power failures that may lose acknowledged writes. */
import type { Prng } from "../../sim/prng.ts";
import { drawFaults, type Fault } from "../fault.ts";
import type { Plan } from "../plan.ts";
import type { Feature } from "./feature.ts";

export const writeLoss: Feature = {
  name: "write-loss",
  chance: 0.025,
  needs: ["async"],
  leastMs: 3_000,
  excludes: {
    "the stored configuration may be rolled back too": [
      ...["global-data", "join", "key-moves", "log-moves", "group-removal", "replicas", "votes"],
      ...["policies", "drains", "placements", "shards"],
    ],
  },
  apply: (plan, prng) => ({
    faults: [...plan.faults, ...powerFailures(plan, prng)].sort((a, b) => a.at - b.at),
  }),
};

/** With `async`, several or all nodes lose power together. Writes that a quorum has lost are rolled back. */
function powerFailures({ topology, safetyMs }: Plan, prng: Prng): Fault[] {
  // Give the restarted nodes time to continue without the one that kept its power.
  let quietUntil = 0;
  const all = (["outage", "black-out"] as const).flatMap((kind) =>
    drawFaults(prng, topology, safetyMs, kind)
  );
  return all.sort((a, b) => a.at - b.at).flatMap((fault): Fault[] => {
    if (fault.at < quietUntil) return [];
    quietUntil = fault.at + (fault.kind === "outage" ? fault.lastsMs + 500 : 1_000);
    return [fault.kind === "outage" ? { ...fault, downMs: 5 } : fault];
  });
}
