/**
 * The plan of a run, drawn from its seed before it starts: the cluster, its limits, the network, disks and clocks, the
 * workload, and the list of faults. Shrinking a failure replaces that list with a subset.
 */
import type { Millis } from "../../core/ids.ts";
import { checkLimits, defaultLimits, type Limits } from "../../core/limits.ts";
import type { Durability } from "../../core/node.ts";
import { type KeyRange, parseTopology, type Topology, type TopologyInput } from "../../core/topology.ts";
import { type CheckpointLimits, defaultCheckpointLimits } from "../../edge/storage/checkpoints/limits.ts";
import type { LinkDriver } from "../../edge/network/link/open.ts";
import { defaultServiceLimits, type ServiceLimits } from "../../services/limits.ts";
import type { ClockFaults } from "../sim/clocks.ts";
import { Prng } from "../sim/prng.ts";
import type { DatagramFaults } from "./datagrams.ts";
import type { LogSelection } from "../../services/log/selection.ts";
import type { Wipe } from "./wipes.ts";
import type { Loss } from "./disaster.ts";
import type { DiskFaults } from "./disk.ts";
import { drawFaults, type Fault } from "./fault.ts";
import { embeddedOnly, type FrontPlan, withFronts } from "./front_plans.ts";
import type { GrowthPlan } from "./growth.ts";
import type { PolicyChange } from "./lease_plans.ts";
import type { Membership } from "./members.ts";
import { addressOf, type NetworkFaults } from "./network.ts";
import { type Burst, stretched } from "./stretch.ts";
import type { CatalogWork } from "./work/catalog.ts";
import type { BackupFile } from "./work/saved.ts";
import type { Kind } from "./work/workload.ts";

export interface Work {
  /** Number of clients of each kind. */
  readonly registers: number;
  readonly appenders: number;
  readonly listers: number;
  readonly watchers: number;
  readonly callers: number;
  /** Clients that read from one node after another, mostly without a quorum; default none. */
  readonly roamingReaders?: number;
  /** Clients that run multi-group transactions; default none. */
  readonly transferUsers?: number;
  /** Clients that read the keys of those transactions one at a time; default none. */
  readonly singleKeyReaders?: number;
  /** Clients that increment counters in transactions with idempotency keys; default none. */
  readonly counters?: number;
  /** Whether some account totals are read by scans across groups; default false. */
  readonly scansAccounts?: boolean;
  /** Whether messages go to any two groups, and their real-time order is checked; default false. */
  readonly chainsMessages?: boolean;
  /** Queue workers. They also enable the TTL and log deletion clients. Default none. */
  readonly consumers?: number;
  /** Clients that verify the reported outcome of every kind of write; default none. */
  readonly outcomeCheckers?: number;
  /** Clients that check and delete ranges in transactions; default none. */
  readonly rangeUsers?: number;
  /** Pairs of clients that write and scan keys of several groups; default none. */
  readonly sequenceUsers?: number;
  /** Pairs of clients that write keys, and watch or read their past; default none. */
  readonly historyUsers?: number;
  /** Clients with sessions, bounded reads and transaction functions; default none. */
  readonly relaxedUsers?: number;
  /** Writers whose every write is read at all nodes at once; default none. */
  readonly eagerWriters?: number;
  /** Clients that create and delete logs; default none. */
  readonly catalog?: CatalogWork;
  /** Clients that take backups; default none. */
  readonly backupUsers?: number;
  /** They take some backups as one part for each group. */
  readonly savesParts?: boolean;
  /** A backup that an operator restores. */
  readonly restore?: BackupFile;
  /** The transactions of `survivals`, each as the first letters of its keys. */
  readonly tallies?: readonly string[];
  /** The clients call the etcd port themselves, and `Plan.fronts` adds none. */
  readonly callsEtcd?: boolean;
  /** The only kinds of clients that run, also in the final checks; default all. */
  readonly kinds?: readonly Kind[];
  /** The number of nodes at which the final checks read everything in most runs; default all. */
  readonly visitors?: number;
  /** Mean pause between two calls of one client. */
  readonly thinkMs: Millis;
  /** Timeout of a call. */
  readonly timeoutMs: Millis;
  readonly keys: number;
  readonly valueBytes: number;
}

/** A fault that remains after healing: some nodes stay down or partitioned, but every group keeps its quorums. */
export type PermanentFault = "none" | "dead" | "cut";

export interface PlannedMove extends KeyRange {
  readonly at: Millis;
  /** The name of the target group. It is added if it is new. */
  readonly group: string;
  /** The operator tries to cancel the move this long after it has been ordered. */
  readonly cancelAfterMs?: Millis;
}

export interface PlannedLogMove {
  readonly at: Millis;
  readonly selection: LogSelection;
  /** The name of the target group. It is added if it is new. */
  readonly group: string;
  readonly cancelAfterMs?: Millis;
}

/** A change of a group's learners. */
export interface LearnerChange {
  readonly at: Millis;
  readonly group: string;
  /** Node names. The acceptors are always included. */
  readonly learners: readonly string[];
}

export interface Plan {
  readonly seed: number;
  readonly topology: Topology;
  readonly limits: Limits;
  readonly serviceLimits: ServiceLimits;
  readonly durability: Durability;
  readonly segmentBytes: number;
  readonly checkpoints: CheckpointLimits;
  /** The transport between nodes. */
  readonly link: LinkDriver;
  /** The real cipher, or a fast stand-in. */
  readonly sealing: "real" | "cheap";
  readonly network: NetworkFaults;
  readonly disk: DiskFaults;
  readonly clock: ClockFaults;
  readonly tickMs: Millis;
  readonly work: Work;
  readonly fronts: FrontPlan;
  /** When clients are active. */
  readonly bursts: readonly Burst[];
  readonly faults: readonly Fault[];
  /** Keys that an operator moves. Absent if the cluster's configuration is static. */
  readonly moves?: readonly PlannedMove[];
  /** Logs that an operator moves. Needs `moves`. */
  readonly logMoves?: readonly PlannedLogMove[];
  /** Replicas that an operator makes and removes meanwhile. In the end every node learns every group. */
  readonly learnerChanges?: readonly LearnerChange[];
  /** Changes of the regions' policies and of global data. Needs `moves`. */
  readonly policyChanges?: readonly PolicyChange[];
  /** Machines that join and leave, and votes that move. */
  readonly membership?: Membership;
  /** Share of the multi-group commands that are ordered without votes, as during an upgrade; default none. */
  readonly unvoted?: number;
  /** Nodes that are permanently lost, and an operator who recovers without them. */
  readonly loss?: Loss;
  /** A region that loses disks after the other faults. Needs `moves`. */
  readonly wipe?: Wipe;
  /** The cluster begins as one node, and has grown into `topology` before it loses disks. Needs `wipe`. */
  readonly growth?: GrowthPlan;
  /** Another cluster that runs first. Its last backup becomes `work.restore`. */
  readonly source?: Plan;
  /** No node may ever have all groups, not even in the end. */
  readonly isSparse?: true;
  readonly safetyMs: Millis;
  /** How long clients continue after healing; default a second. */
  readonly afterMs?: Millis;
  readonly permanentFault: PermanentFault;
  /**
   * Whether several journals may lose their tails together. Acknowledged writes may then be lost, so fewer checks
   * apply.
   */
  readonly allowsLostWrites: boolean;
}

/** Share of the seeds with the real cipher. Runs are the same with both, event by event. */
const realSealing = 0.1;

export interface PlanOptions {
  /** How long faults last; default a few seconds, drawn. */
  readonly seconds?: number;
  /** Length of a long run. Calls and most faults come in bursts, whose total length is that of a default run. */
  readonly longSeconds?: number;
  /** Default drawn. */
  readonly link?: LinkDriver;
  readonly aim?: (plan: Plan, prng: Prng) => Plan;
}

export function drawPlan(seed: number, options: PlanOptions = {}): Plan {
  const prng = new Prng(seed).split("world");
  const durability: Durability = prng.chance(0.85) ? "sync" : prng.chance(0.6) ? "async" : "memory";
  const topology = drawTopology(prng.split("topology"));
  const safetyMs = options.seconds === undefined ? prng.range(2_000, 6_000) : options.seconds * 1_000;
  const plan: Plan = {
    seed,
    topology,
    limits: drawLimits(prng.split("limits")),
    serviceLimits: drawServiceLimits(prng.split("service limits")),
    durability,
    segmentBytes: prng.pick([1 << 15, 1 << 16, 1 << 18]),
    checkpoints: drawCheckpoints(prng.split("checkpoints")),
    link: options.link ?? prng.split("link").pick(["h2", "udp", "auto"]),
    sealing: prng.split("sealing").chance(realSealing) ? "real" : "cheap",
    network: drawNetwork(prng.split("network")),
    disk: drawDisk(prng.split("disk")),
    clock: drawClock(prng.split("clock")),
    tickMs: prng.chance(0.1) ? 0 : prng.range(0.2, 3),
    work: drawWork(prng.split("work")),
    fronts: embeddedOnly,
    bursts: [{ from: 0, until: Infinity }],
    faults: drawFaults(prng.split("faults"), topology, durability, safetyMs),
    safetyMs,
    permanentFault: prng.chance(0.5) ? "none" : prng.pick(["dead", "cut"]),
    allowsLostWrites: false,
  };
  const aimed = withFronts(options.aim?.(plan, prng.split("aim")) ?? plan, prng.split("fronts"));
  return options.longSeconds === undefined
    ? aimed
    : stretched(aimed, prng.split("stretch"), options.longSeconds * 1_000);
}

/** `calm` half of the time. */
export function maybe(prng: Prng, troubled: () => number, calm: number): number {
  const value = troubled();
  return prng.chance(0.5) ? value : calm;
}

function drawTopology(prng: Prng): Topology {
  const count = prng.pick([3, 3, 3, 4, 5]);
  const names = Array.from({ length: count }, (_, index) => `n${index + 1}`);
  const merge = prng.chance(0.75) ? "ts" : "rr";
  const layout = prng.pick(["one", "two", "spanned"]);
  const group = (name: string, rest: object): NonNullable<TopologyInput["groups"]>[number] => ({
    name,
    acceptors: prng.sample(names, prng.chance(0.8) ? 3 : count),
    shape: prng.chance(0.5) ? "star" : "ring",
    ...rest,
  });
  const groups = layout === "one" ? [group("g1", { keys: [{ from: "" }] })] : [
    group("g1", { keys: [{ from: "", to: "m" }] }),
    group("g2", { keys: [{ from: "m" }] }),
    ...(layout === "spanned" ? [group("all", { spans: ["g1", "g2"] })] : []),
  ];
  return parseTopology({
    cluster: "world",
    merge,
    ...(merge === "rr"
      ? {
        turn: prng.pick([1, 2, 10]),
        skipRate: prng.pick([200, 1_000]),
        skipIntervalMs: prng.pick([20, 60]),
      }
      : {}),
    nodes: names.map((name, index) => ({ name, link: addressOf(index + 1) })),
    groups,
  });
}

/** Each limit is shrunk independently, so that runs reach the code that enforces it. */
function drawLimits(prng: Prng): Limits {
  const shrink = (small: () => number, usual: number): number => maybe(prng, small, usual);
  const windowEntries = shrink(() => prng.between(1, 8), defaultLimits.windowEntries);
  const entryBytes = shrink(() => prng.between(200, 2_000), defaultLimits.entryBytes);
  const heartbeatMs = prng.pick([10, 25, 40]);
  const heartbeatIdleMs = heartbeatMs * prng.pick([1, 3, 6]);
  const trimming = prng.split("trimming");
  return checkLimits({
    ...defaultLimits,
    sparseIndexEvery: trimming.pick([2, 20, 256]),
    retainBytes: maybe(trimming, () => trimming.pick([0, 10_000]), defaultLimits.retainBytes),
    retainEntries: maybe(trimming, () => trimming.between(0, 50), defaultLimits.retainEntries),
    windowEntries,
    windowBytes: Math.max(entryBytes, shrink(() => prng.between(500, 4_000), defaultLimits.windowBytes)),
    entryBytes,
    entryCommands: shrink(() => prng.between(1, 6), defaultLimits.entryCommands),
    batchBytes: shrink(() => prng.between(1, 1_000), defaultLimits.batchBytes),
    batchCommands: shrink(() => prng.between(1, 4), defaultLimits.batchCommands),
    suffixBytes: shrink(() => prng.between(0, 6_000), defaultLimits.suffixBytes),
    fetchBytes: shrink(() => prng.between(500, 4_000), defaultLimits.fetchBytes),
    aheadEntries: windowEntries + shrink(() => prng.between(0, 4), 256),
    heartbeatMs,
    heartbeatIdleMs,
    leaseMs: heartbeatIdleMs * 3 + prng.between(1, 500),
    electionMs: prng.pick([20, 60]),
    resendMs: prng.pick([100, 300]),
    clockAheadMicros: prng.pick([200_000, defaultLimits.clockAheadMicros]),
  });
}

function drawServiceLimits(prng: Prng): ServiceLimits {
  return {
    ...defaultServiceLimits,
    pageItems: maybe(prng, () => prng.between(1, 5), defaultServiceLimits.pageItems),
    streamCommands: maybe(prng, () => prng.between(1, 3), defaultServiceLimits.streamCommands),
    summaries: maybe(
      prng.split("summaries"),
      () => prng.split("summaries").between(1, 3),
      defaultServiceLimits.summaries,
    ),
    historyBytes: maybe(prng, () => prng.between(500, 8_000), defaultServiceLimits.historyBytes),
    idempotencyKeys: maybe(
      prng.split("keys"),
      () => prng.split("keys").between(30, 150),
      defaultServiceLimits.idempotencyKeys,
    ),
    commitsKept: prng.split("commits").pick([1, 5, defaultServiceLimits.commitsKept]),
    parkedCommands: prng.split("parked").pick([3, 1_000, 1_000, defaultServiceLimits.parkedCommands]),
    // Mostly so small that there are many data files in a run.
    dataFileBytes: prng.split("data files").pick([300, 2_000, 10_000, defaultServiceLimits.dataFileBytes]),
  };
}

function drawCheckpoints(prng: Prng): CheckpointLimits {
  const { everyBytes, everyMs, restMs } = defaultCheckpointLimits;
  const drawnBytes = maybe(prng, () => prng.pick([1_000, 10_000, 100_000]), everyBytes);
  return {
    ...defaultCheckpointLimits,
    everyBytes: drawnBytes,
    everyMs: maybe(prng, () => prng.pick([100, 700]), everyMs),
    restMs: drawnBytes === everyBytes ? restMs : 0,
    lookMs: prng.pick([20, 200]),
    answerMs: prng.pick([200, 2_000]),
    stateCheckMs: prng.split("state checks").pick([100, 500, defaultCheckpointLimits.stateCheckMs]),
    wantedMs: prng.split("wanted").pick([200, 2_000]),
    eraseAfterMs: prng.split("erasure").chance(0.25) ? 200 : defaultCheckpointLimits.eraseAfterMs,
    cacheBytes: prng.split("cache").pick([0, 3_000, defaultCheckpointLimits.cacheBytes]),
  };
}

function drawNetwork(prng: Prng): NetworkFaults {
  return {
    delayMinMs: prng.pick([0.05, 0.2, 1, 10]),
    delayTypicalMs: prng.pick([0, 0.2, 1, 5]),
    loss: maybe(prng, () => prng.range(0, 0.1), 0),
    bytesPerMs: maybe(prng, () => prng.pick([100, 1_000]), 100_000),
    datagrams: drawDatagrams(prng.split("datagrams")),
  };
}

function drawDatagrams(prng: Prng): DatagramFaults {
  return {
    loss: maybe(prng, () => prng.range(0, 0.3), 0),
    duplicate: maybe(prng, () => prng.range(0, 0.5), 0),
    late: maybe(prng, () => prng.range(0, 0.2), 0),
    corrupt: maybe(prng, () => prng.range(0, 0.1), 0),
    bytesMax: prng.pick([1_200, 1_252, 1_472, 9_000]),
  };
}

function drawDisk(prng: Prng): DiskFaults {
  return {
    syncMinMs: prng.pick([0.05, 0.5, 4]),
    syncTypicalMs: prng.pick([0, 0.3, 3]),
    torn: prng.pick([0, 0.3]),
    whole: prng.pick([0, 0.3, 0.6]),
  };
}

function drawClock(prng: Prng): ClockFaults {
  return {
    offsetMs: maybe(prng, () => prng.pick([5, 150, 3_000]), 0),
    drift: maybe(prng, () => prng.pick([0.0001, 0.003, 0.05]), 0),
    // Here, clock steps are in the list of faults.
    stepMs: 0,
    stepEveryMs: Infinity,
  };
}

function drawWork(prng: Prng): Work {
  return {
    registers: prng.between(1, 4),
    appenders: prng.between(1, 2),
    listers: prng.between(0, 2),
    watchers: prng.between(0, 2),
    callers: prng.between(0, 2),
    thinkMs: prng.pick([5, 20, 60]),
    timeoutMs: prng.pick([300, 1_000, 4_000]),
    keys: prng.pick([1, 2, 5]),
    valueBytes: maybe(prng, () => prng.pick([200, 3_000]), 16),
  };
}
