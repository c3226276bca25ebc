/** How clients call, and how nodes are configured. Small limits let short runs reach the code that enforces them. */
import { checkLimits, defaultLimits } from "../../../core/limits.ts";
import type { Prng } from "../../sim/prng.ts";
import type { Feature } from "./feature.ts";

/** These cut the power or drop unsynced writes, whether or not the other nodes have them. */
const needsSync = {
  "unsynced-writes": [
    "black-out",
    "clocks-back",
    "failed-sync",
    "flip",
    "spoil",
    "rot",
    "region-loss",
    "independence",
  ],
};

const crowdSize = 24;
/** More of these would only repeat each other's work, or make the history of one key too hard to search. */
const solitary = ["pipelines", "watches", "backups", "outcomes", "eager-reads", "etcd", "deno-kv"];

export const fronts: readonly Feature[] = [
  {
    name: "remote",
    chance: 0.3,
    apply: ({ fronts }, prng) => ({ fronts: { ...fronts, remote: prng.pick([0.3, 0.5, 0.8]) } }),
  },
  {
    name: "batching",
    chance: 0.25,
    needs: ["remote"],
    favours: ["fail-over"],
    apply: ({ fronts }) => ({ fronts: { ...fronts, batch: true } }),
  },
  {
    name: "fail-over",
    chance: 0.25,
    needs: ["remote"],
    apply: ({ fronts }) => ({ fronts: { ...fronts, failsOver: true } }),
  },
  {
    name: "tokens",
    chance: 0.4,
    apply: ({ fronts }, prng) => ({ fronts: { ...fronts, token: prng.pick(["root", "scoped"]) } }),
  },
  // Even without clients, the port has a watch that keeps on-demand links open.
  { name: "etcd-port", chance: 0.15, traits: ["timestamps"], apply: () => ({}) },
  // A short timeout leaves the outcome of a write unknown, so that its client retries it.
  {
    name: "hasty",
    chance: 0.2,
    apply: ({ work }, prng) => ({ work: { ...work, hastyMs: prng.pick([50, 300]) } }),
  },
  { name: "busy", chance: 0.05, apply: ({ work }) => ({ work: { ...work, turns: 3 * work.turns } }) },
  {
    // Concurrent calls share ticks, packets and syncs, so they cost far less than a longer run.
    name: "crowd",
    chance: 0.3,
    apply({ work }) {
      const many = Object.entries(work.clients).filter(([kind]) => !solitary.includes(kind));
      const factor = Math.min(8, Math.ceil(crowdSize / many.reduce((sum, [, count]) => sum + count, 0)));
      const clients = {
        ...work.clients,
        ...Object.fromEntries(many.map(([kind, count]) => [kind, factor * count])),
      };
      return { work: { ...work, clients, turns: 1.5 * work.turns } };
    },
  },
  {
    name: "large-values",
    chance: 0.15,
    apply: ({ work }, prng) => ({ work: { ...work, valueBytes: prng.pick([200, 300, 3_000]) } }),
  },
];

export const settings: readonly Feature[] = [
  {
    name: "async",
    chance: 0.05,
    traits: ["redundancy"],
    favours: ["crash"],
    excludes: needsSync,
    apply: () => ({ durability: "async" }),
  },
  {
    name: "diskless",
    chance: 0.03,
    traits: ["redundancy"],
    favours: ["crash"],
    excludes: {
      ...needsSync,
      "a node has one durability": ["async"],
      "it has no disk": ["failed-write", "full-disk", "wipe", "cut-tail"],
    },
    apply: () => ({ durability: "memory" }),
  },
  // Runs are the same with both ciphers, event by event.
  { name: "real-cipher", chance: 0.03, apply: () => ({ sealing: "real" }) },
  {
    name: "legacy-commit",
    chance: 0.06,
    traits: ["timestamps"],
    needs: ["transfers"],
    favours: ["counts", "messages", "hasty"],
    excludes: {
      "these move data by themselves, and nothing moves before the restart": [
        "placements",
        "shards",
        "edited-files",
      ],
      "the restart must keep the journals": ["async", "diskless"],
    },
    apply(plan, prng) {
      const at = prng.range(0.2, 0.6) * plan.safetyMs;
      const downMs = plan.topology.nodes.map(() => prng.range(1, 300));
      return { unvotedUntil: at, faults: [...plan.faults, { at, kind: "black-out", downMs }] };
    },
  },
  {
    name: "tight-limits",
    chance: 0.3,
    apply(plan, prng) {
      const limits = someOf(prng, plan.limits, {
        windowEntries: prng.between(1, 8),
        windowBytes: prng.between(500, 4_000),
        entryBytes: prng.between(200, 2_000),
        entryCommands: prng.between(1, 6),
        batchBytes: prng.between(1, 1_000),
        batchCommands: prng.between(1, 4),
        suffixBytes: prng.between(0, 6_000),
        fetchBytes: prng.between(500, 4_000),
        clockAheadMicros: 200_000,
      });
      return {
        limits: checkLimits({
          ...limits,
          windowBytes: Math.max(limits.entryBytes, limits.windowBytes),
          aheadEntries: limits.windowEntries + prng.pick([prng.between(0, 4), 256]),
        }),
        serviceLimits: someOf(prng, plan.serviceLimits, {
          pageItems: prng.between(1, 5),
          streamCommands: prng.between(1, 3),
          summaries: prng.between(1, 3),
          parkedCommands: prng.pick([3, 1_000]),
        }),
      };
    },
  },
  {
    // Only a quota brings it in. Its clients are patient, so that a call which waits for another region stands out.
    name: "local-groups",
    chance: 0,
    traits: ["local groups", "timestamps"],
    apply: ({ work, distanceMs }) => ({
      work: { ...work, timeoutMs: 4_000 },
      distanceMs: Math.min(distanceMs, 10),
    }),
  },
  {
    // Only a quota brings it in. No disk or connection stalls, so that check/lost_region.ts can be exact.
    name: "lost-region",
    chance: 0,
    traits: ["local groups", "timestamps"],
    needs: ["sales", "region-outage", "default-timers"],
    leastMs: 12_000,
    apply: ({ work }, prng) => ({
      work: { ...work, timeoutMs: 6_000 },
      distanceMs: prng.pick([10, 40, 120]),
    }),
  },
  {
    // The upgrade of a cluster without shards, during which commands of both rules meet. See upgrade.ts.
    name: "hold",
    chance: 0.04,
    traits: ["peers"],
    excludes: {
      "a hold is a file in the data directory": ["diskless"],
      "it has an upgrade of its own": ["shards"],
    },
    apply: ({ safetyMs }, prng) => ({ upgradedAt: prng.range(0.05, 0.5) * safetyMs }),
  },
  {
    // Transfers come in bursts, and steps take long enough to be logged for the longer periods of services/commit/pacer.ts.
    name: "pacing",
    chance: 0.15,
    traits: ["local groups", "timestamps"],
    needs: ["transfers"],
    favours: ["hold", "crash", "bad-network", "region-outage"],
    leastMs: 3_000,
    apply: ({ disk, work }, prng) => ({
      disk: { ...disk, syncMinMs: prng.pick([4, 7, 14]) },
      // A turn is a whole burst.
      work: { ...work, turns: Math.ceil(work.turns / 3) },
    }),
  },
  {
    name: "default-timers",
    chance: 0.04,
    excludes: { "they set the same timers": ["fast-heartbeats"] },
    // An election takes a lease.
    leastMs: 2.5 * defaultLimits.leaseMs,
    apply({ limits }) {
      const { heartbeatMs, heartbeatIdleMs, leaseMs, electionMs, resendMs } = defaultLimits;
      return { limits: { ...limits, heartbeatMs, heartbeatIdleMs, leaseMs, electionMs, resendMs } };
    },
  },
  {
    name: "fast-heartbeats",
    chance: 0.04,
    apply({ limits }, prng) {
      const heartbeatMs = prng.pick([10, 25, 40]);
      const heartbeatIdleMs = heartbeatMs * prng.pick([1, 3, 6]);
      const leaseMs = heartbeatIdleMs * 3 + prng.between(1, 500);
      return { limits: { ...limits, heartbeatMs, heartbeatIdleMs, leaseMs } };
    },
  },
  {
    name: "frequent-checkpoints",
    chance: 0.08,
    apply: ({ checkpoints }, prng) => ({
      checkpoints: {
        ...checkpoints,
        everyBytes: prng.pick([1_000, 10_000, 100_000]),
        everyMs: prng.pick([100, 300, 700, 700]),
        restMs: 0,
        lookMs: prng.pick([20, 200, 200, 200]),
      },
    }),
  },
  {
    name: "short-logs",
    chance: 0.25,
    needs: ["frequent-checkpoints"],
    apply: ({ limits }, prng) => ({
      limits: {
        ...limits,
        sparseIndexEvery: prng.pick([2, 2, 20]),
        retainBytes: prng.pick([0, 0, 10_000]),
        retainEntries: prng.pick([0, prng.between(0, 50)]),
      },
    }),
  },
  {
    name: "state-checks",
    chance: 0.25,
    apply: ({ checkpoints }, prng) => ({
      checkpoints: { ...checkpoints, stateCheckMs: prng.pick([100, 500, 500]) },
    }),
  },
  {
    name: "small-files",
    chance: 0.35,
    apply: ({ serviceLimits, checkpoints }, prng) => ({
      serviceLimits: { ...serviceLimits, dataFileBytes: prng.pick([300, 2_000, 10_000]) },
      checkpoints: { ...checkpoints, cacheBytes: prng.pick([0, 3_000, checkpoints.cacheBytes]) },
    }),
  },
  {
    // A run has too few key ranges to store them apart from the configuration's document otherwise.
    name: "range-layers",
    chance: 0.5,
    apply: ({ serviceLimits }, prng) => ({
      serviceLimits: { ...serviceLimits, inlineRangeBytes: prng.pick([0, 60]) },
    }),
  },
  {
    name: "scrubs",
    chance: 0.03,
    apply: ({ checkpoints }) => ({ checkpoints: { ...checkpoints, scrubEveryMs: 300, lookMs: 20 } }),
  },
  {
    name: "short-history",
    chance: 0.25,
    apply: ({ serviceLimits }, prng) => ({
      serviceLimits: {
        ...serviceLimits,
        historyBytes: prng.pick([prng.between(500, 8_000), 8_000, 30_000]),
        retainedMessages: prng.pick([3, 30, serviceLimits.retainedMessages]),
      },
    }),
  },
  {
    name: "few-idempotency-keys",
    chance: 0.3,
    excludes: {
      "unmarked-retries": [
        "legacy-commit",
        "bank",
        "catalog",
        "independence",
      ],
    },
    apply: ({ serviceLimits }, prng) => ({
      serviceLimits: { ...serviceLimits, idempotencyKeys: prng.between(30, 150) },
    }),
  },
];

/** Takes each of the `others` half of the time. */
export function someOf<T extends object>(prng: Prng, usual: T, others: Partial<T>): T {
  return { ...usual, ...Object.fromEntries(Object.entries(others).filter(() => prng.chance(0.5))) };
}
