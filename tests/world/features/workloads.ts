/** The kinds of clients in work/, each with its own checks. */
import type { Plan } from "../plan.ts";
import type { Kind } from "../work/workload.ts";
import type { Feature } from "./feature.ts";

const timed = { traits: ["timestamps"] } as const;
const appendsInTransactions = { traits: ["timestamps", "independent groups"] } as const;

const kinds: readonly Feature[] = [
  workload("registers", 0.25, [2, 6]),
  workload("pipelines", 0.75, [2, 3]),
  workload("logs", 0.25, [1, 4]),
  workload("routed", 0.05, [2, 3], { traits: ["timestamps", "peers"], favours: ["skew", "batching"] }),
  workload("write-once", 0.1, [1, 1]),
  workload("lists", 0.12, [1, 2]),
  workload("watches", 0.35, [1, 2], { needs: ["registers"] }),
  workload("sinks", 0.08, [2, 3], { ...timed, favours: ["key-moves", "short-history"] }),
  workload("messages", 0.15, [1, 3]),
  workload("readers", 0.06, [3, 5], {
    favours: ["key-moves", "log-moves"],
    excludes: { "its listeners must know every message": ["messages"] },
  }),
  workload("transfers", 0.3, [3, 6], timed),
  workload("sales", 0.03, [1, 1], {
    traits: ["timestamps", "region policies"],
    favours: ["region-outage", "region-cuts", "hold"],
    excludes: {
      "their listeners must know every message": ["messages", "readers"],
      "it needs a node and one group in each region": ["growth", "shards"],
    },
  }),
  workload("bank", 0.05, [2, 4], { ...appendsInTransactions, favours: ["log-moves", "skew"] }),
  workload("counts", 0.12, [1, 3], timed),
  workload("ranges", 0.1, [2, 3], timed),
  workload("sequences", 0.1, [2, 3], { ...timed, favours: ["skew"] }),
  workload("history", 0.12, [2, 3], {
    ...timed,
    favours: ["short-logs", "frequent-checkpoints", "small-files"],
  }),
  workload("relaxed-reads", 0.12, [3, 5], { favours: ["drift", "skew"] }),
  workload("eager-reads", 0.05, [2, 3], appendsInTransactions),
  workload("outcomes", 0.1, [1, 4], { ...appendsInTransactions, favours: ["full-disk"] }),
  workload("catalog", 0.08, [3, 6]),
  workload("backups", 0.25, [1, 2], appendsInTransactions),
  workload("queues", 0.1, [2, 4], timed),
  workload("jobs", 0.06, [2, 3], { ...appendsInTransactions, favours: ["log-moves", "skew"] }),
  workload("job-listings", 0.06, [2, 3], { ...appendsInTransactions, favours: ["log-moves", "skew"] }),
  workload("job-restores", 0.04, [1, 1], { ...appendsInTransactions, favours: ["log-moves"] }),
  workload("log-deletions", 0.08, [2, 3]),
  workload("expiry", 0.1, [2, 3], timed),
  workload("durations", 0.03, [1, 1], {
    ...timed,
    excludes: {
      "many-wrong-clocks": ["clock-step", "clocks-back", "far-skew", "drift"],
    },
  }),
  workload("etcd", 0.12, [2, 2], timed),
  workload("deno-kv", 0.12, [2, 2]),
  workload("tenants", 0.1, [1, 1], { needs: ["tokens"] }),
];

/** A seed that draws none gets the first. */
export const workloads: readonly Feature[] = [...kinds, {
  // Checks that a short history keeps all that fits it.
  name: "history-bound",
  chance: 0.025,
  needs: ["history", "short-history"],
  excludes: {
    "it must know all changes, to tell which fit the history": [
      ...kinds.map(({ name }) => name).filter((name) => name !== "history"),
      "region-loss",
      "restore",
    ],
  },
  apply: () => ({}),
}];

export function withClients({ work }: Plan, clients: Plan["work"]["clients"]): Pick<Plan, "work"> {
  return { work: { ...work, clients: { ...work.clients, ...clients } } };
}

function workload(
  name: Kind,
  chance: number,
  [least, most]: readonly [number, number],
  rest: Partial<Feature> = {},
): Feature {
  return {
    name,
    chance,
    ...rest,
    apply: (plan, prng) => withClients(plan, { [name]: prng.between(least, most) }),
  };
}
