/** Faults of one of three nodes, and how long each pauses writes. */
import { sampleOf } from "../../tests/harness/outage/scheduling.ts";
import { type ClusterOptions, RealCluster, type RealNode } from "../../tests/harness/real_cluster.ts";
import { tamper } from "../../tests/harness/tamper.ts";
import { until } from "../../tests/harness/until.ts";
import { Writers } from "../load/writers.ts";
import { median } from "../report/statistics.ts";

export const writers = 8;
/** A coordinator that lasts less than this may not be counted. */
const pollMs = 50;
/** CPU time of a node's start-up beyond this counts against the bounds. */
const startCpuMsMax = 1_000;

export interface Distance {
  readonly oneWayMs: number;
  /** After this, a writer tries the next node. */
  readonly timeoutMs: number;
  /** How long a fault lasts. */
  readonly faultMs: number;
  /** The median and the longest pause that each kind of fault may cause, without `Trial.startMs`. */
  readonly bounds: Readonly<Record<Fault["kind"], { readonly medianMs: number; readonly longestMs: number }>>;
}

export const near: Distance = {
  oneWayMs: 0,
  timeoutMs: 300,
  faultMs: 3_000,
  bounds: {
    change: { medianMs: 500, longestMs: 1_000 },
    calm: { medianMs: 300, longestMs: 300 },
    restart: { medianMs: 300, longestMs: 500 },
  },
};

export const far: Distance = {
  oneWayMs: 40,
  timeoutMs: 600,
  faultMs: 4_000,
  bounds: {
    change: { medianMs: 1_200, longestMs: 2_000 },
    calm: { medianMs: 600, longestMs: 600 },
    restart: { medianMs: 1_000, longestMs: 1_200 },
  },
};

export interface Fault {
  readonly name: string;
  readonly shape?: "ring";
  readonly kind: "change" | "calm" | "restart";
  /** The most coordinator changes allowed during the fault. */
  readonly changesMax: number;
  readonly victim: "coordinator" | "other" | "all";
  /** Coordinator changes that the fault must cause; default 0. */
  readonly changesMin?: number;
  begin(cluster: RealCluster, victim: RealNode, other: RealNode): void | Promise<void>;
  /** The network is restored in any case. */
  end?(cluster: RealCluster, victim: RealNode): void | Promise<void>;
}

const change = { kind: "change", changesMax: 1, victim: "coordinator" } as const;
const calm = { kind: "calm", changesMax: 0, victim: "other" } as const;
const kill = {
  begin: (_: RealCluster, victim: RealNode) => victim.signal("SIGKILL"),
  end: (_: RealCluster, victim: RealNode) => victim.start(),
};
const pause = {
  begin: (_: RealCluster, victim: RealNode) => victim.signal("SIGSTOP"),
  end: (_: RealCluster, victim: RealNode) => victim.signal("SIGCONT"),
};
const deaf = { begin: ({ middlebox }: RealCluster, { name }: RealNode) => middlebox.deafen(name) };
const mute = { begin: ({ middlebox }: RealCluster, { name }: RealNode) => middlebox.mute(name) };
const cutOff = {
  begin: ({ middlebox }: RealCluster, { name }: RealNode) => middlebox.isolate(name),
};
/** A partial partition: the third node still reaches both. */
const partial = {
  begin: ({ middlebox }: RealCluster, a: RealNode, b: RealNode) => middlebox.cutBoth(a.name, b.name),
};

export const faults: readonly Fault[] = [
  { name: "coordinator killed", ...change, ...kill },
  { name: "coordinator stopped", ...change, ...pause },
  { name: "coordinator cannot receive", ...change, ...deaf },
  { name: "coordinator cannot send", ...change, ...mute },
  { name: "coordinator cut off", ...change, ...cutOff },
  { name: "coordinator and one other cut", ...change, ...partial },
  {
    name: "coordinator's disk slow",
    ...calm,
    victim: "coordinator",
    changesMin: 1,
    changesMax: 1,
    ...slowDisk(),
  },
  { name: "other's disk slow", ...calm, ...slowDisk() },
  { name: "other killed, star", ...calm, ...kill },
  { name: "other stopped, star", ...calm, ...pause },
  { name: "other killed, ring", shape: "ring", ...calm, ...kill },
  { name: "other stopped, ring", shape: "ring", ...calm, ...pause },
  { name: "other cut off, ring", shape: "ring", ...calm, ...cutOff },
  {
    name: "all killed and started",
    victim: "all",
    kind: "restart",
    changesMax: Infinity,
    begin: ({ nodes }) => nodes.forEach((node) => node.signal("SIGKILL")),
    end: ({ nodes }) => nodes.forEach((node) => node.start()),
  },
];

/**
 * Delays every write and fdatasync by 150 ms. A coordinator must transfer leadership before the fault ends; on another
 * node, the fault must not affect clients.
 */
function slowDisk(): Pick<Fault, "begin" | "end"> {
  let tampering: AsyncDisposable | null = null;
  return {
    begin: async (_, victim) => {
      tampering = await tamper(victim, "delay_enter=150000");
    },
    end: async (_, victim) => {
      await tampering?.[Symbol.asyncDispose]();
      // After a leadership transfer for a slow disk, the node coordinates again soon only if it restarts.
      await victim.kill();
      victim.start();
    },
  };
}

export interface Trial {
  readonly gapMs: number;
  /**
   * After a restart of all nodes, how long the second fastest ran or waited for a core until it listened; else 0. The
   * nodes load and replay their journals on shared cores, so this measures the machine.
   */
  readonly startMs: number;
  readonly changes: number;
}

export interface Testbed extends AsyncDisposable {
  attempt(fault: Fault): Promise<Trial>;
}

/** Starts three nodes and their writers. */
export async function startTestbed(
  distance: Distance,
  options: Pick<ClusterOptions, "shape" | "command" | "parent">,
): Promise<Testbed> {
  const cluster = await RealCluster.start({ ...options, middlebox: true });
  restoreNetwork(cluster, distance);
  const load = new Writers(cluster.nodes.map(({ url }) => url), { writers, timeoutMs: distance.timeoutMs });
  return {
    attempt: (fault) => attempt(cluster, load, fault, distance),
    async [Symbol.asyncDispose]() {
      await load.stop();
      await cluster[Symbol.asyncDispose]();
    },
  };
}

function restoreNetwork({ middlebox }: RealCluster, { oneWayMs }: Distance): void {
  middlebox.heal();
  if (oneWayMs > 0) middlebox.delayAll(oneWayMs);
}

/** Returns each node's status of the only group, or null if the node does not respond. */
async function statuses(
  nodes: readonly Pick<RealNode, "url">[],
): Promise<({ coordinator: string | null; ballot: string } | null)[]> {
  return await Promise.all(nodes.map(async (node) => {
    const response = await fetch(`${node.url}/v1/cluster`, { signal: AbortSignal.timeout(1_000) }).catch(() =>
      null
    );
    return response?.ok
      ? (await response.json() as { groups: { coordinator: string | null; ballot: string }[] }).groups[0]!
      : null;
  }));
}

/** Returns a function that polls the nodes for a time, and counts the coordinator changes since this call. */
export async function changeCounter(
  nodes: readonly Pick<RealNode, "url">[],
): Promise<(forMs: number) => Promise<number>> {
  const ballots = async (): Promise<string[]> =>
    (await statuses(nodes)).flatMap((status) => status?.ballot ?? []);
  const before = new Set(await ballots());
  return async (forMs) => {
    // A node's first ballot skips rounds at random, so the difference of two rounds does not count changes.
    const seen = new Set(before);
    const end = performance.now() + forMs;
    do {
      for (const ballot of await ballots()) seen.add(ballot);
      await Bun.sleep(pollMs);
    } while (performance.now() < end);
    return seen.size - before.size;
  };
}

/** Waits until all nodes are ready, the preferred one coordinates, and writes have been steady for a second. */
async function settled(cluster: RealCluster, load: Writers): Promise<void> {
  await cluster.ready(30_000);
  const { name } = cluster.nodes[0]!;
  await until(
    "the return of the preferred coordinator",
    async () => (await statuses(cluster.nodes)).every((status) => status?.coordinator === name),
  );
  const from = performance.now();
  await until(
    "a second of steady writes",
    () => performance.now() > from + 1_000 && load.gap(performance.now() - 1_000, performance.now()) < 250,
  );
}

async function attempt(
  cluster: RealCluster,
  load: Writers,
  fault: Fault,
  distance: Distance,
): Promise<Trial> {
  await settled(cluster, load);
  const [coordinator, ...others] = cluster.nodes as [RealNode, RealNode, RealNode];
  const [victim, other] = fault.victim === "other" ? [others[0], coordinator] : [coordinator, others[0]];
  const rest = cluster.nodes.filter((node) => node !== victim);
  const changesWithin = await changeCounter(rest);
  const at = performance.now();
  await fault.begin(cluster, victim, other);
  if (fault.victim === "all") {
    await Promise.all(cluster.nodes.map((node) => node.exited()));
    const start = performance.now();
    await fault.end?.(cluster, victim);
    const startMs = median(await Promise.all(cluster.nodes.map(startMsOf)));
    await until("a write after the start", () => (load.acknowledgedAt.at(-1) ?? 0) > start);
    const gapMs = load.acknowledgedAt.find((time) => time > start)! - start;
    return { gapMs, startMs: Math.min(startMs, gapMs), changes: 0 };
  }
  const changes = await changesWithin(distance.faultMs);
  const gapMs = load.gap(at, performance.now());
  if (!victim.running) await victim.exited();
  await fault.end?.(cluster, victim);
  restoreNetwork(cluster, distance);
  return { gapMs, startMs: 0, changes };
}

/** See `Trial.startMs`. Without the scheduler's counters, all of the time is taken for CPU time. */
async function startMsOf(node: RealNode): Promise<number> {
  const began = performance.now();
  // `until` polls too rarely for a measurement.
  while (!await fetch(`${node.url}/livez`).then(({ ok }) => ok, () => false)) {
    if (!node.running) throw new Error(`Cannot restart ${node.name}: it exited. Its output:\n${node.output}`);
    await Bun.sleep(10);
  }
  const { ranMs, queuedMs } = sampleOf(node.pid) ?? { ranMs: performance.now() - began, queuedMs: 0 };
  return Math.min(ranMs, startCpuMsMax) + queuedMs;
}
