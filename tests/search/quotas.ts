/** How much CI searches: a little over ten minutes on two cores. */
import type { Quota } from "./verdict.ts";

const each = (count: number, names: readonly string[]): Record<string, number> =>
  Object.fromEntries(names.map((name) => [name, count]));

export const quotas: readonly Quota[] = [
  { simulator: "world", seeds: 600, repeated: 20, least: { calls: 30_000, faults: 600, statesMet: 12_000 } },
  { simulator: "sim", seeds: 400, repeated: 20, least: { deliveries: 80_000, crashes: 40 } },
  {
    simulator: "regions",
    seeds: 1_000,
    repeated: 20,
    least: each(1_000, [
      "applied",
      "misses",
      "delegated",
      "probes",
      "restores",
      "watched",
      "cuts",
      "bounded",
    ]),
  },
  {
    simulator: "leases",
    seeds: 400,
    repeated: 20,
    least: {
      leased: 16_000,
      transactions: 1_200,
      ...each(160, ["staleReads", "expired"]),
      ...each(40, ["moves", "policies", "silences"]),
    },
  },
];
