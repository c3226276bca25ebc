/**
 * The plan of a run, drawn from its seed before it starts: the cluster, its limits and its faults. Every fault can be
 * drawn as off, so that each also occurs without the others (swarm testing).
 */
import { checkLimits, defaultLimits, type Limits } from "../../core/limits.ts";
import type { Quorums } from "../../core/epoch.ts";
import type { Millis, NodeId } from "../../core/ids.ts";
import type { Durability } from "../../core/node.ts";
import { parseTopology, type Topology, type TopologyInput } from "../../core/topology.ts";
import type { ClockFaults } from "./clocks.ts";
import type { DiskFaults } from "./disk.ts";
import type { NetworkFaults } from "./network.ts";
import { Prng } from "./prng.ts";
import type { CheckpointPlan } from "./replicas.ts";

export interface FaultRates {
  /** Mean time between two faults of a kind; Infinity for never. */
  readonly partitionEveryMs: Millis;
  readonly partitionLastsMs: Millis;
  readonly holdEveryMs: Millis;
  readonly crashEveryMs: Millis;
  readonly downMs: Millis;
  readonly pauseEveryMs: Millis;
  readonly pauseMs: Millis;
  readonly handoverEveryMs: Millis;
  readonly unreachableEveryMs: Millis;
  readonly staleCoordinatorEveryMs: Millis;
  /** Mean time between two changes of a group's acceptors; default never. */
  readonly changeEveryMs?: Millis;
  /** The same for its learners. */
  readonly relearnEveryMs?: Millis;
  /** The same for the nodes that should hold its read leases. */
  readonly reassignEveryMs?: Millis;
}

export interface Work {
  readonly proposeEveryMs: Millis;
  /** Maximum number of proposals made together. */
  readonly burst: number;
  readonly payloadBytes: number;
  readonly subscriptionsPerNode: number;
  /** Commands that a slow subscription requests at a time; Infinity for no flow control. */
  readonly demand: number;
  readonly demandEveryMs: Millis;
  readonly resubscribeEveryMs: Millis;
  readonly confirmEveryMs: Millis;
  /** Share of multi-group commands; default none. */
  readonly multiGroupShare?: number;
}

/** A fault that remains when all others are healed. The cluster must still make progress. */
export type PermanentFault = "none" | "dead" | "deaf" | "mute";

export interface Plan {
  readonly seed: number;
  readonly topology: Topology;
  readonly limits: Limits;
  readonly durability: Durability;
  readonly network: NetworkFaults;
  readonly disk: DiskFaults;
  readonly clock: ClockFaults;
  readonly faultRates: FaultRates;
  readonly work: Work;
  readonly checkpoints: CheckpointPlan;
  /** Maximum time for which a node collects inputs before a tick. */
  readonly tickMs: Millis;
  readonly safetyMs: Millis;
  readonly permanentFault: PermanentFault;
  /** Freezes messages and records, to detect a node that mutates shared values. */
  readonly freeze: boolean;
}

export interface PlanOptions {
  /** Modifies the drawn plan to target one kind of fault (see aims.ts). */
  readonly aim?: (plan: Plan, prng: Prng) => Plan;
}

export function drawPlan(seed: number, options: PlanOptions = {}): Plan {
  const prng = new Prng(seed).split("plan");
  const durability = prng.chance(0.7) ? "sync" : prng.chance(0.7) ? "memory" : "async";
  const limits = drawLimits(prng.split("limits"));
  const topology = drawTopology(prng.split("topology"));
  const plan: Plan = {
    seed,
    topology,
    // Skips are produced continuously, so a node must be able to fetch them faster than that.
    limits: topology.order.merge === "rr"
      ? { ...limits, fetchBytes: Math.max(limits.fetchBytes, 500) }
      : limits,
    durability,
    network: drawNetwork(prng.split("network")),
    disk: drawDisk(prng.split("disk")),
    clock: drawClock(prng.split("clock")),
    faultRates: drawTrouble(prng.split("trouble")),
    work: drawWork(prng.split("work"), limits),
    checkpoints: drawCheckpoints(prng.split("checkpoints")),
    tickMs: prng.chance(0.5) ? 0 : prng.range(0.1, 3),
    safetyMs: prng.range(1_000, 3_500),
    permanentFault: prng.chance(0.6) ? "none" : prng.pick(["dead", "deaf", "mute"]),
    freeze: prng.chance(0.25),
  };
  return options.aim === undefined ? plan : options.aim(plan, prng.split("aim"));
}

/** `calm` half of the time. */
function maybe(prng: Prng, troubled: () => number, calm: number): number {
  const value = troubled();
  return prng.chance(0.5) ? value : calm;
}

function drawTopology(prng: Prng): Topology {
  const count = prng.between(3, 5);
  const names = Array.from({ length: count }, (_, index) => `n${index + 1}`);
  const merge = prng.chance(0.6) ? "ts" : "rr";
  const groupCount = prng.between(1, 4);
  const groups: NonNullable<TopologyInput["groups"]>[number][] = [];
  for (let g = 1; g <= groupCount; g++) {
    const spanning = g > 2 && prng.chance(0.5);
    const all = spanning || prng.chance(0.5);
    const voters = prng.sample(names, prng.chance(0.7) ? Math.min(3, count) : prng.between(1, count));
    const quorums = drawQuorums(prng, voters.length);
    groups.push({
      name: `g${g}`,
      acceptors: voters,
      learners: all ? names : atLeastOne(prng, names, 0.7),
      proposers: prng.chance(0.6) ? names : atLeastOne(prng, names, 0.6),
      ...(prng.chance(0.5) ? { ring: prng.shuffle(names) } : {}),
      ...quorums,
      shape: prng.chance(0.5) ? "ring" : "star",
      leadMs: prng.chance(0.6) ? 0 : prng.int(201),
      ...(spanning ? { spans: ["g1", "g2"] } : {}),
    });
  }
  return parseTopology({
    cluster: "sim",
    merge,
    ...(merge === "rr"
      ? {
        turn: prng.pick([1, 1, 2, 3, 10, 256]),
        skipRate: prng.pick([200, 1_000, 9_000]),
        skipIntervalMs: prng.pick([2, 5, 20, 60]),
      }
      : {}),
    nodes: names.map((name) => ({ name })),
    groups,
  });
}

export function drawQuorums(prng: Prng, acceptors: number): { q1?: number; q2?: number } {
  if (acceptors < 3 || prng.chance(0.6)) return {};
  const q2 = prng.between(1, acceptors);
  return { q1: Math.min(acceptors, acceptors - q2 + prng.between(1, 2)), q2 };
}

function atLeastOne(prng: Prng, names: readonly string[], probability: number): string[] {
  const some = names.filter(() => prng.chance(probability));
  return some.length > 0 ? some : [prng.pick(names)];
}

/** Each limit is shrunk independently, often to an extreme, so that runs reach the code that enforces it. */
function drawLimits(prng: Prng): Limits {
  const shrink = (small: () => number, usual: number): number => maybe(prng, small, usual);
  const windowEntries = shrink(() => prng.between(1, 8), defaultLimits.windowEntries);
  const entryBytes = shrink(() => prng.between(1, 600), defaultLimits.entryBytes);
  const payloadBytesMax = shrink(() => prng.between(24, 400), 4_096);
  const heartbeatMs = prng.pick([4, 10, 10, 25]);
  const heartbeatIdleMs = heartbeatMs * prng.pick([1, 2, 5]);
  const leaseMs = heartbeatIdleMs * 3 + prng.between(1, 300);
  const trimming = prng.split("trimming");
  return checkLimits({
    ...defaultLimits,
    sparseIndexEvery: trimming.pick([2, 5, 20, 256]),
    retainBytes: trimming.pick([0, 1_000, 20_000]),
    windowEntries,
    windowBytes: Math.max(entryBytes, shrink(() => prng.between(100, 2_000), defaultLimits.windowBytes)),
    entryBytes,
    entryCommands: shrink(() => prng.between(1, 6), defaultLimits.entryCommands),
    batchBytes: shrink(() => prng.between(1, 400), defaultLimits.batchBytes),
    batchCommands: shrink(() => prng.between(1, 4), defaultLimits.batchCommands),
    payloadBytesMax,
    pendingBytes: Math.max(
      payloadBytesMax,
      shrink(() => prng.between(100, 2_000), defaultLimits.pendingBytes),
    ),
    pendingCommands: shrink(() => prng.between(1, 20), defaultLimits.pendingCommands),
    suffixBytes: shrink(() => prng.between(0, 3_000), defaultLimits.suffixBytes),
    fetchBytes: shrink(() => prng.between(1, 2_000), defaultLimits.fetchBytes),
    aheadEntries: windowEntries + shrink(() => prng.between(0, 4), 256),
    heartbeatMs,
    heartbeatIdleMs,
    activeMs: prng.pick([0, 50, 250]),
    leaseMs,
    electionMs: prng.pick([5, 20, 60]),
    resendMs: prng.pick([20, 100, 300]),
    clockAheadMicros: prng.pick([20_000, 500_000, defaultLimits.clockAheadMicros]),
  });
}

function drawNetwork(prng: Prng): NetworkFaults {
  return {
    delayMinMs: prng.pick([0, 0.1, 1, 5, 20]),
    delayTypicalMs: prng.pick([0, 0.2, 1, 3, 10, 30]),
    loss: maybe(prng, () => prng.range(0, 0.3), 0),
    duplicate: maybe(prng, () => prng.range(0, 0.4), 0),
    inOrder: prng.chance(0.4),
  };
}

function drawDisk(prng: Prng): DiskFaults {
  return {
    syncMinMs: prng.pick([0, 0.1, 1]),
    syncTypicalMs: prng.pick([0, 0.2, 2, 15]),
    stallMs: prng.pick([50, 300, 800]),
    stallChance: maybe(prng, () => prng.range(0, 0.05), 0),
    keepTornTail: prng.pick([0, 0.5, 1]),
  };
}

function drawClock(prng: Prng): ClockFaults {
  return {
    offsetMs: maybe(prng, () => prng.pick([5, 150, 3_000]), 0),
    drift: maybe(prng, () => prng.pick([0.0001, 0.003]), 0),
    stepMs: maybe(prng, () => prng.pick([50, 1_000, 5_000]), 0),
    stepEveryMs: prng.range(300, 2_000),
  };
}

function drawTrouble(prng: Prng): FaultRates {
  const every = (min: Millis, max: Millis): Millis => maybe(prng, () => prng.range(min, max), Infinity);
  return {
    partitionEveryMs: every(150, 1_500),
    partitionLastsMs: prng.pick([20, 200, 800]),
    holdEveryMs: every(150, 1_500),
    crashEveryMs: every(200, 2_000),
    downMs: prng.pick([1, 50, 500]),
    pauseEveryMs: every(200, 2_000),
    pauseMs: prng.pick([20, 150, 700]),
    handoverEveryMs: every(50, 1_500),
    unreachableEveryMs: every(100, 1_000),
    // Only the aim `stale-coordinator` has these.
    staleCoordinatorEveryMs: Infinity,
  };
}

function drawCheckpoints(prng: Prng): CheckpointPlan {
  return {
    everyMs: maybe(prng, () => prng.pick([20, 100, 500]), Infinity),
    writeMs: prng.pick([1, 20, 200]),
    fetchMs: prng.pick([1, 20, 200]),
    rebase: prng.pick([0, 0.3, 1]),
  };
}

function drawWork(prng: Prng, limits: Limits): Work {
  return {
    proposeEveryMs: prng.pick([3, 10, 40]),
    burst: prng.pick([1, 1, 3, 10]),
    payloadBytes: Math.max(16, Math.min(limits.payloadBytesMax, prng.pick([16, 40, 200]))),
    subscriptionsPerNode: prng.between(1, 3),
    demand: prng.chance(0.6) ? Infinity : prng.between(1, 8),
    demandEveryMs: prng.pick([5, 50, 400]),
    resubscribeEveryMs: maybe(prng, () => prng.range(100, 1_000), Infinity),
    confirmEveryMs: maybe(prng, () => prng.range(10, 200), Infinity),
  };
}

/** Whether some of these groups could not elect or decide without this node. */
export function indispensable(groups: readonly Quorums[], node: NodeId): boolean {
  return groups.some((group) => {
    if (!group.acceptors.includes(node)) return false;
    return group.acceptors.length - 1 < Math.max(group.q1, group.q2);
  });
}
