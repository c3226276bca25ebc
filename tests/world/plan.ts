/**
 * The plan of a run, drawn from its seed before it starts: the cluster, its limits, the network, disks and clocks, the
 * workload, and the list of faults. It is plain data: see saved_plan.ts.
 */
import type { Millis } from "../../core/ids.ts";
import { defaultLimits, type Limits } from "../../core/limits.ts";
import type { Durability } from "../../core/node.ts";
import type { Topology } from "../../core/topology.ts";
import type { RegionalTopology } from "../../edge/cluster/document/policy.ts";
import type { LinkDriver } from "../../edge/network/link/open.ts";
import { type CheckpointLimits, defaultCheckpointLimits } from "../../edge/storage/checkpoints/limits.ts";
import { defaultServiceLimits, type ServiceLimits } from "../../services/limits.ts";
import type { ClockFaults } from "../sim/clocks.ts";
import { Prng } from "../sim/prng.ts";
import type { JobKeys } from "./check/job_keys.ts";
import { harmless } from "./datagrams.ts";
import type { Loss } from "./disaster.ts";
import type { DiskFaults } from "./disk.ts";
import type { Edit } from "./editor.ts";
import type { Fault } from "./fault.ts";
import { type Choice, choiceOf, choose, type Wishes } from "./features/all.ts";
import { withQuota } from "./features/mixture.ts";
import type { Sharding } from "./features/shards.ts";
import type { Death, Membership } from "./members.ts";
import type { NetworkFaults } from "./network.ts";
import type { Order } from "./orders.ts";
import { type Burst, stretched } from "./stretch.ts";
import type { Wipe } from "./wipes.ts";
import type { BackupFile } from "./work/saved.ts";
import type { Kind } from "./work/workload.ts";

export interface Work {
  /** The kinds of clients that run, and how many of each. */
  readonly clients: Readonly<Partial<Record<Kind, number>>>;
  /** How often all clients together would act during the faults, if calls took no time. */
  readonly turns: number;
  /** Timeout of a call, and that of every third client. */
  readonly timeoutMs: Millis;
  readonly hastyMs?: Millis;
  readonly keys: number;
  readonly valueBytes: number;
  /** A backup that an operator restores. */
  readonly restore?: BackupFile;
  /** Shared by the clusters of one seed. */
  readonly jobKeys?: JobKeys;
}

export interface FrontPlan {
  /** The share of the clients that call through the real client and HTTP. The others are embedded in a node. */
  readonly remote: number;
  readonly batch: boolean;
  /** Whether the real client has all URLs and fails over itself. Otherwise there is one for each node. */
  readonly failsOver: boolean;
  /** What the clients send. `scoped` has every right on data. With `none`, the nodes ask for no token. */
  readonly token: "none" | "root" | "scoped";
}

/** A fault that remains after healing: some nodes stay down or partitioned, but every group keeps its quorums. */
export type PermanentFault = "none" | "dead" | "cut";

/** Times count from the moment when the cluster has formed. */
export interface Plan {
  readonly seed: number;
  /** The names of its layout and features. */
  readonly features: readonly string[];
  /** All machines, and the groups with which clients begin. */
  readonly topology: RegionalTopology;
  /** The configuration file, if it lacks machines that join later. */
  readonly founding?: Topology;
  /** By group, the only nodes that the operator gives a role; default all. */
  readonly eligible: Readonly<Record<string, readonly string[]>>;
  /** The number of nodes at which most runs make their final reads; default all. */
  readonly visitors?: number;
  /** One-way delay between regions, until healing. */
  readonly distanceMs: Millis;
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
  readonly orders: readonly Order[];
  readonly membership?: Membership;
  readonly death?: Death;
  readonly edit?: Edit;
  readonly sharding?: Sharding;
  /** The cluster is held at the previous command level, until an operator begins to finish the upgrade at this time. */
  readonly upgradedAt?: Millis;
  /** Until all nodes restart at this time, they propose multi-group commands without votes, as 0.1.1 did. 0: never. */
  readonly unvotedUntil: Millis;
  /** Nodes that are permanently lost, and an operator who recovers without them. */
  readonly loss?: Loss;
  /** A region that loses disks after the other faults. */
  readonly wipe?: Wipe;
  /** How long faults last. */
  readonly safetyMs: Millis;
  /** The same before features have extended it. Only `withFeatures` needs it. */
  readonly drawnMs: Millis;
  readonly permanentFault: PermanentFault;
}

export interface PlanOptions extends Wishes {
  /** How long faults last; default a few seconds, drawn. */
  readonly seconds?: number;
  /** Length of a long run. Calls and most faults come in bursts, whose total length is that of a default run. */
  readonly longSeconds?: number;
  /** Default drawn. */
  readonly link?: LinkDriver;
}

export function drawPlan(seed: number, given: PlanOptions = {}): Plan {
  const options = withQuota(seed, given);
  const { seconds, longSeconds, link } = options;
  const prng = new Prng(seed).split("world");
  const safetyMs = seconds === undefined ? undefined : seconds * 1_000;
  const plan = planFor(seed, choose(prng.split("features"), options), { link, safetyMs });
  return longSeconds === undefined ? plan : stretched(plan, prng.split("stretch"), longSeconds * 1_000);
}

/** The plan with another layout and features. Each has its own random stream, so those that stay draw nearly the same. */
export function withFeatures({ seed, link, drawnMs }: Plan, names: readonly string[]): Plan {
  return planFor(seed, choiceOf(names), { link, safetyMs: drawnMs });
}

function planFor(
  seed: number,
  { layout, features }: Choice,
  { link, safetyMs }: { readonly link: LinkDriver | undefined; readonly safetyMs: Millis | undefined },
): Plan {
  const prng = new Prng(seed).split("world");
  const cluster = layout.draw(
    prng.split(layout.name),
    new Set(features.flatMap(({ traits = [] }) => traits)),
  );
  const drawnMs = Math.max(
    prng.range(1_000, 2_400),
    cluster.safetyMs ?? 0,
    ...features.map(({ leastMs = 0 }) => leastMs),
  );
  const plain: Plan = {
    ...drawPlain(prng.split("plain")),
    ...cluster,
    ...link && { link },
    seed,
    features: [layout, ...features].map(({ name }) => name),
    safetyMs: safetyMs ?? drawnMs,
    drawnMs: safetyMs ?? drawnMs,
  };
  return features.reduce((plan, { name, apply }) => ({ ...plan, ...apply(plan, prng.split(name)) }), plain);
}

/** Healthy machines. What varies here costs neither time nor calls. */
function drawPlain(prng: Prng): Omit<Plan, "seed" | "features" | "topology" | "safetyMs" | "drawnMs"> {
  return {
    eligible: {},
    distanceMs: 0,
    // The default heartbeats would take most of a run's CPU time.
    limits: {
      ...defaultLimits,
      heartbeatMs: 60,
      heartbeatIdleMs: 180,
      leaseMs: 600,
      electionMs: prng.pick([20, 60]),
      resendMs: prng.pick([100, 300]),
    },
    serviceLimits: {
      ...defaultServiceLimits,
      commitsKept: prng.pick([1, 5, defaultServiceLimits.commitsKept]),
    },
    durability: "sync",
    segmentBytes: prng.pick([1 << 15, 1 << 16, 1 << 18]),
    checkpoints: {
      ...defaultCheckpointLimits,
      lookMs: 200,
      largeItems: 100,
      answerMs: prng.pick([200, 2_000]),
      wantedMs: prng.pick([200, 2_000]),
      eraseAfterMs: prng.chance(0.25) ? 200 : defaultCheckpointLimits.eraseAfterMs,
    },
    link: prng.pick(["h2", "h2", "udp", "auto"]),
    sealing: "cheap",
    network: {
      delayMinMs: prng.pick([0.05, 0.2, 1]),
      delayTypicalMs: prng.pick([0, 0.2, 0.5]),
      loss: 0,
      bytesPerMs: 100_000,
      datagrams: { ...harmless, bytesMax: prng.pick([1_200, 1_252, 1_472, 9_000]) },
    },
    disk: {
      syncMinMs: prng.pick([0.05, 0.5]),
      syncTypicalMs: prng.pick([0, 0.3]),
      torn: prng.pick([0, 0.3]),
      whole: prng.pick([0, 0.3, 0.6]),
    },
    // Clock steps are in the list of faults.
    clock: { offsetMs: 0, drift: prng.pick([0, 0.0001]), stepMs: 0, stepEveryMs: Infinity },
    tickMs: prng.chance(0.05) ? 0 : prng.range(0.5, 3),
    work: {
      clients: {},
      turns: prng.pick([200, 600, 1_000, 1_500]),
      timeoutMs: prng.pick([500, 500, 1_000, 4_000]),
      keys: prng.pick([1, 2, 3, 5]),
      valueBytes: 16,
    },
    fronts: { remote: 0, batch: false, failsOver: false, token: "none" },
    bursts: [{ from: 0, until: Infinity }],
    faults: [],
    orders: [],
    unvotedUntil: 0,
    permanentFault: "none",
  };
}
