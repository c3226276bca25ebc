/**
 * Three regions on virtual time, of which one is away for a while, and then catches up over slow links. The other two make
 * calls at a fixed pace. CPUs are infinitely fast here, so a call that takes longer than usual has waited in the protocol.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import { withRetries } from "../../../edge/backups/restore/retry.ts";
import { roundTripMs } from "../../../edge/cli/demo/distances.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import type { LocalNode } from "../../../edge/node/node.ts";
import { Cluster } from "../cluster.ts";
import { Simulation } from "../simulation/simulation.ts";
import { until } from "../until.ts";
import type { Mode } from "./outage.ts";

export interface Absence {
  /** `fra` coordinates its own group, global data and the configuration, and is the nearest region of both others. */
  readonly lost: "fra" | "sin";
  readonly mode: Mode;
  /** The logs are trimmed meanwhile, so the region needs checkpoints. */
  readonly isTrimmed: boolean;
}

export interface Timed {
  /** The kind of call, and the caller's region. */
  readonly what: string;
  /** The slowest call in the steady states: with the region, and without it. */
  readonly usualMs: Millis;
  /** The slowest call from the return until the region has its roles back. */
  readonly returningMs: Millis;
}

type Phase = "steady" | "returning" | null;
type Call = (node: LocalNode, turn: number) => Promise<unknown>;

const regions = ["fra", "iad", "sin"];
const nodes = regions.flatMap((region) => namesIn(region).map((name) => ({ name, region })));
const topology = withMeta(parseCluster({
  nodes,
  regions: [
    { name: "fra", survive: "region" },
    { name: "iad", replicas: ["fra"] },
    { name: "sin", replicas: ["fra"] },
  ],
  global: {},
}));
/** Longer than the default, to save CPU time. */
export const heartbeatMs: Millis = 50;
/** No multiple of an interval of the nodes, so that calls meet all their phases. */
const paceMs = 203;
/** 4 Mbit/s between any two nodes. */
const bytesPerMs = 500;
const ballast = { values: 48, bytes: 24 << 10 };

/** Throws if a call fails. */
export async function timeReturn({ lost, mode, isTrimmed }: Absence): Promise<Timed[]> {
  const regionOf = (node: NodeId): string => nodes[node - 1]!.region;
  await using cluster = await Cluster.start(topology, {
    delayMs: (from, to) => roundTripMs(regionOf(from), regionOf(to)) / 2,
    simulation: { stepMs: 1 },
    durability: "sync",
    hasPageCache: true,
    segmentBytes: 1 << 20,
    limits: {
      heartbeatMs,
      ...isTrimmed && { retainBytes: 64 << 10, sparseIndexEvery: 16, strandedBytes: 64 << 10 },
    },
    options: () => isTrimmed ? { checkpoints: { everyBytes: 256 << 10, restMs: 1_000 } } : {},
  });
  const { network } = Simulation.current!;
  const healthy = regions.filter((region) => region !== lost);
  const observer = cluster.node(`${healthy[0]}-1`);
  const hasAllRoles = async (): Promise<boolean> => {
    const { groups, configurationGroup } = await observer.status();
    return configurationGroup?.coordinator === "fra-1" &&
      groups.every(({ name, coordinator, leaseHolders }) =>
        name === "global"
          ? coordinator === "fra-1" && leaseHolders?.length === 9
          : coordinator === `${name}-1`
      );
  };
  await cluster.settled();
  for (const region of healthy) await observer.log(`${region}/events`).create();
  await until("all nodes have their roles", hasAllRoles);

  const load = new PacedCalls(cluster, healthy);
  await cluster.sleep(1_000);
  await load.during("steady", () => cluster.sleep(1_000));
  const bringBack = takeAway(cluster, namesIn(lost), mode);
  await cluster.sleep(3_000);
  const writes: Promise<unknown>[] = [];
  for (let turn = 0; turn < ballast.values; turn++) {
    const value = new Uint8Array(ballast.bytes).fill(turn);
    for (const prefix of new Set([...healthy, "fra", "global"])) {
      const { kv } = cluster.node(`${healthy.includes(prefix) ? prefix : "iad"}-1`);
      // With such frequent checkpoints, a node may throttle this load.
      writes.push(withRetries(() => kv.put(`${prefix}/large/${turn}`, value)));
    }
    await cluster.sleep(turn < 8 ? 200 : 50);
  }
  await Promise.all(writes);
  await cluster.sleep(isTrimmed ? 2_500 : 1_000);
  network.faults = { ...network.faults, bytesPerMs };
  await load.during("steady", () => cluster.sleep(1_000));
  await load.during("returning", async () => {
    await bringBack();
    await until(`${lost} has its roles back`, hasAllRoles, 60_000);
    await until(
      `${lost} has caught up`,
      () => namesIn(lost).every((name) => cluster.running(name).orderer.groupsBehind().length === 0),
      60_000,
    );
    await cluster.sleep(1_000);
  });
  return await load.stop();
}

function namesIn(region: string): string[] {
  return [1, 2, 3].map((place) => `${region}-${place}`);
}

/** Returns the function that ends the outage. */
function takeAway(cluster: Cluster, names: readonly string[], mode: Mode): () => unknown {
  if (mode === "cut") return cluster.partition(names);
  if (mode === "killed") {
    cluster.kill(...names);
    return () => cluster.open(...names);
  }
  const resumes = names.map((name) => cluster.pause(name));
  return () => resumes.forEach((resume) => resume());
}

/** Calls of every kind that need only groups which have a quorum without the lost region. */
function callsOf(own: string, other: string): Record<string, Call> {
  return {
    "put": ({ kv }) => kv.put(`${own}/key`, "x"),
    "get": ({ kv }) => kv.get(`${own}/still`),
    "scan": ({ kv }) => kv.scan({ prefix: `${own}/key` }),
    "append": (node) => node.log(`${own}/events`).append("x"),
    "remote put": ({ kv }) => kv.put(`${other}/remote`, "x"),
    "remote get": ({ kv }) => kv.get(`${other}/still`),
    "transaction": (node, turn) =>
      node.txn().put(`${own}/${own}/${turn}`, "").put(`${other}/${own}/${turn}`, "").commit(),
    "leased get": ({ kv }) => kv.get("global/still"),
    "global put": ({ kv }) => kv.put(`global/${own}`, "x"),
    "surviving put": ({ kv }) => kv.put(`fra/${own}`, "x"),
    "surviving get": ({ kv }) => kv.get("fra/still"),
    "log creation": (node, turn) => node.log(`${own}/log/${turn}`).create(),
  };
}

/** No call waits for an earlier one, so a stall cannot hide between two. */
class PacedCalls {
  readonly #cluster: Cluster;
  readonly #slowest = new Map<string, { steady: Millis; returning: Millis }>();
  readonly #timed: Promise<void>[] = [];
  readonly #failures: unknown[] = [];
  #phase: Phase = null;
  #isRunning = true;

  constructor(cluster: Cluster, regions: readonly string[]) {
    this.#cluster = cluster;
    regions.forEach((region, side) => void this.#run(region, regions[1 - side]!));
  }

  /** Times the calls that begin while `act` runs, and waits for them. */
  async during(phase: Phase, act: () => Promise<void>): Promise<void> {
    this.#phase = phase;
    await act();
    this.#phase = null;
    await Promise.all(this.#timed);
  }

  stop(): Timed[] {
    this.#isRunning = false;
    if (this.#failures.length > 0) throw this.#failures[0];
    return [...this.#slowest].map(([what, { steady, returning }]) => ({
      what,
      usualMs: Math.round(steady),
      returningMs: Math.round(returning),
    }));
  }

  async #run(region: string, other: string): Promise<void> {
    for (let turn = 0; this.#isRunning; turn++) {
      const node = this.#cluster.node(namesIn(region)[turn % 3]!);
      for (const [kind, call] of Object.entries(callsOf(region, other))) {
        if (this.#phase === null) call(node, turn).catch(() => {});
        else this.#timed.push(this.#time(`${kind} in ${region}`, this.#phase, () => call(node, turn)));
      }
      await this.#cluster.sleep(paceMs);
    }
  }

  async #time(what: string, phase: Phase & string, call: () => Promise<unknown>): Promise<void> {
    const slowest = this.#slowest.get(what) ?? { steady: 0, returning: 0 };
    this.#slowest.set(what, slowest);
    const ms = await this.#cluster.time(() => call().catch((error) => this.#failures.push(error)));
    slowest[phase] = Math.max(slowest[phase], ms);
  }
}
