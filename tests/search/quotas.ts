/** How many seeds the gate and the search run, and what they must cover. */
import type { Quota } from "./verdict.ts";

const each = (count: number, names: readonly string[]): Record<string, number> =>
  Object.fromEntries(names.map((name) => [name, count]));

const under = (topic: string, names: readonly string[]): string[] => names.map((name) => `${topic}: ${name}`);

const ofBank = under("bank", ["switches forward", "switches back", "mends", "losses of all old replicas"]);

/** Each occurs in more than 2 % of the seeds, so only a feature that has stopped working misses one. */
const ofWorld: readonly string[] = [
  ...["promises", "stateChecks", "trims", "peerRequests", "residentValues", "restrictedValues"],
  ...["records", "changes", "resumed", "delivered", "restarted", "repeated", "crossGroupCommits"],
  ...["worked", "workedAgain", "deletions", "ended", "renewed", "longLeases", "toldNone"],
  ...["rangeCommits", "rangeConflicts", "logsCreated", "deletionsRepeated", "transacted"],
  ...["leased", "eagerReads", "boundedReads", "staleReads", "sessionReads", "expired"],
  ...["backups", "partialBackups", "backupsInParts", "restoresBegun"],
  ...["keyMovesCompleted", "logMovesCompleted", "members: joined"],
  ...["orderedWrites", "shardsCreated", "shardKeysMoved", "shard steps: repair drop"],
  ...["recoveries", "wipedDisks", "callsInOutage", "cluster checks: complete"],
  ...under("sales", ["spared calls", "spared deliveries", "audits"]),
  ...["sinkRestartsInCall", "bank: switches forward", "bank: mends"],
  ...under("job listings", ["listed as dead", "listings of kept jobs", "comparisons with counts"]),
  ...under("job restores", ["reused offsets", "in place"]),
  ...under("calls by front", ["embedded", "client", "batching client", "etcd", "deno"]),
  ...under("calls by client", ["register", "pipeline", "lister", "transferrer", "counter", "tenant"]),
  ...under("calls by client", ["sequence reader", "writer of a-once-"]),
  ...under("HTTP requests", ["POST /v1/batch", "GET /v1/watch"]),
  ...under("orders", ["cancel-keys", "cancel-logs", "learners", "votes", "drain", "retire", "policy"]),
  ...under("orders", ["add-global", "remove-global"]),
  ...under("history", ["compacted", "retained items moved", "reads from disk", "followers across a move"]),
  ...under("history", ["reads across a restart", "watches across a restart"]),
  ...under("history", ["reads across a move", "watches across a move"]),
  ...under("faults", ["at-mark", "crash", "black-out", "pause", "slow-replica", "handover", "clock-step"]),
  ...under("faults", ["cut", "client-cut", "break", "slow-path", "wipe", "flip", "spoil", "rot"]),
  ...under("faults", ["slow-disk", "full-disk", "failed-write", "failed-sync"]),
  ...under("runtime faults", ["late-alarm", "late-turn", "slow-sync", "slow-read", "slow-preallocate"]),
  ...under("runtime faults", ["split-chunk", "held-chunk", "early-full", "stillborn-stream"]),
  ...under("runtime faults", ["late-answer", "full-socket", "told-refused"]),
];

/** It requires only what every draw has, so that bad luck fails no change. */
export const gateQuotas: readonly Quota[] = [
  {
    simulator: "world",
    seeds: 100,
    repeated: 4,
    least: { calls: 30_000, acknowledged: 5_000, faults: 250, statesMet: 10_000 },
  },
  { simulator: "sim", seeds: 100, repeated: 10, least: { deliveries: 10_000, crashes: 1 } },
  { simulator: "regions", seeds: 600, repeated: 10, least: each(100, ["applied", "delegated", "cuts"]) },
  { simulator: "leases", seeds: 500, repeated: 10, least: { leased: 2_000, transactions: 150 } },
  { simulator: "bank", seeds: 20, repeated: 1, least: each(1, ofBank) },
];

export const searchQuotas: readonly Quota[] = [
  {
    simulator: "world",
    seeds: 500,
    repeated: 20,
    least: { calls: 200_000, acknowledged: 35_000, faults: 2_500, statesMet: 80_000, ...each(1, ofWorld) },
    atMost: {
      "calls before healing: no-quorum is excusable": "calls before healing: no-quorum is a violation",
    },
  },
  { simulator: "sim", seeds: 400, repeated: 20, least: { deliveries: 60_000, crashes: 30 } },
  {
    simulator: "regions",
    seeds: 3_000,
    repeated: 20,
    least: {
      ...each(1_000, ["applied", "misses", "delegated", "probes", "restores", "watched", "cuts", "bounded"]),
      ...each(100, ["spared", "marks: commit: a group renounces the arbiter"]),
    },
  },
  {
    simulator: "leases",
    seeds: 2_500,
    repeated: 20,
    least: {
      leased: 16_000,
      transactions: 1_200,
      ...each(160, ["staleReads", "expired"]),
      ...each(40, ["moves", "policies", "silences"]),
    },
  },
  {
    simulator: "bank",
    seeds: 300,
    repeated: 5,
    least: each(1, [
      ...ofBank,
      ...under("bank", ["poison finished before an exchange", "poison finished after an exchange", "skips"]),
      ...under("bank", ["wrong mends refused", "slow versions", "calls applied in vain"]),
      ...under("bank", ["forgotten versions", "changed code stopped with effects", "stores set aside"]),
      ...under("bank", ["changed code stopped without effects", "unchecked replays reported"]),
    ]),
  },
];

/** More seeds of the small simulators have found nothing, so a release adds only seeds of `world`. */
export const releaseQuotas: readonly Quota[] = searchQuotas.map((quota) =>
  quota.simulator === "world" ? { ...quota, seeds: 1_500 } : quota
);
