/** Real processes in the demo's regions with the global prefix `global/`, and the faults of one that holds a read lease. */
import { roundTripMs } from "../../edge/cli/demo/distances.ts";
import { type ClusterOptions, RealCluster, type RealNode } from "./real_cluster.ts";
import { pairsOf, restart } from "./regions.ts";
import { elapse, until } from "./until.ts";

export const regionNames: readonly string[] = ["fra", "iad", "sin"];
export const faults = ["killed", "frozen", "cut off", "restarted"] as const;
export type Fault = typeof faults[number];

/** No read that asks another region is this fast. */
const localMs = roundTripMs("fra", "iad") / 2;
const readPauseMs = 50;

/** The keys `fra/…` also survive a region and are stored everywhere, but have no leases. Nodes are listed by region. */
export async function startGlobal(
  nodesEach: number,
  options: Pick<ClusterOptions, "command" | "middlebox" | "parent"> = {},
): Promise<RealCluster> {
  const cluster = await RealCluster.start({
    ...options,
    nodes: regionNames.length * nodesEach,
    regions: regionNames.flatMap((name) => Array<string>(nodesEach).fill(name)),
    // A node delays only what it sends to a peer's listed address, which behind a middlebox is half of the traffic.
    delays: options.middlebox
      ? new Map()
      : new Map(pairsOf(regionNames).map(([a, b]) => [`${a}-${b}`, roundTripMs(a, b) / 2])),
    groups: ['[regions.fra]\nsurvive = "region"\nreplicas = "all"', "[global]"],
  });
  try {
    if (options.middlebox) heal(cluster);
    await untilLeased(cluster.nodes);
  } catch (error) {
    await cluster[Symbol.asyncDispose]();
    throw error;
  }
  return cluster;
}

/** Ends all network faults, and keeps the distances. */
export function heal({ nodes, middlebox }: RealCluster): void {
  const regionAt = (at: number): string => regionNames[Math.floor(at * regionNames.length / nodes.length)]!;
  for (const [a, from] of nodes.entries()) {
    for (const [b, to] of nodes.entries()) {
      if (a !== b) {
        middlebox.set(from.name, to.name, { cut: false, delayMs: roundTripMs(regionAt(a), regionAt(b)) / 2 });
      }
    }
  }
}

/** Resolves once each node has served a linearizable read without another region. */
export async function untilLeased(nodes: readonly RealNode[]): Promise<void> {
  await Promise.all(nodes.map((node) =>
    until(`${node.name} holds a read lease`, async () => {
      const began = performance.now();
      return await read(node, "global/probe") !== null && performance.now() - began < localMs;
    }, 90_000)
  ));
}

/** The number in the key, 0 if it is absent, or null if the read failed. */
export async function read(node: RealNode, key: string): Promise<number | null> {
  try {
    const response = await fetch(`${node.url}/v1/kv/${key}`, { signal: AbortSignal.timeout(20_000) });
    const text = await response.text();
    return response.ok ? Number(text) : response.status === 404 ? 0 : null;
  } catch {
    return null;
  }
}

/** Counts up in one key, while every node reads it. A read is stale if it misses a count that was visible when it began. */
export class Counter implements AsyncDisposable {
  readonly key = `global/counter/${crypto.randomUUID()}`;
  /** The time from each acknowledged write to the next. */
  readonly gapsMs: number[] = [];
  readonly stale: string[] = [];
  reads = 0;
  /** The highest count that a write has acknowledged, or a read has returned. */
  visible = 0;
  readonly #loops: readonly Promise<void>[];
  #isRunning = true;

  /** `writers`: tried in turn when a write fails. */
  constructor(writers: readonly RealNode[], readers: readonly RealNode[]) {
    this.#loops = [this.#write(writers), ...readers.map((node) => this.#read(node))];
  }

  /** Resolves when writes that begin after this call have been acknowledged. */
  async advanced(): Promise<void> {
    const wanted = this.gapsMs.length + 3;
    await until("writes continue", () => this.gapsMs.length >= wanted);
  }

  /** Reads once, and records the result. */
  async check(node: RealNode): Promise<void> {
    const least = this.visible;
    const count = await read(node, this.key);
    if (count === null) return;
    this.reads++;
    if (count < least) this.stale.push(`${node.name} read ${count} after ${least}`);
    this.visible = Math.max(this.visible, count);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isRunning = false;
    await Promise.all(this.#loops);
  }

  async #write(writers: readonly RealNode[]): Promise<void> {
    for (let at = 0, last = performance.now(); this.#isRunning;) {
      // A sum, unlike a put, cannot lower the count if it is applied after its caller has given up.
      const body = JSON.stringify({ ops: [{ sum: this.key, by: 1 }] });
      const isDone = await fetch(`${writers[at]!.url}/v1/txn`, { method: "POST", body })
        .then(async (response) => (await response.text(), response.ok), () => false);
      if (!isDone) {
        at = (at + 1) % writers.length;
        await elapse(10, "back-off");
        continue;
      }
      const now = performance.now();
      this.visible = Math.max(this.visible, this.gapsMs.push(now - last));
      last = now;
    }
  }

  async #read(node: RealNode): Promise<void> {
    while (this.#isRunning) {
      await this.check(node);
      await elapse(readPauseMs, "the pace of reads");
    }
  }
}

/** Holds the fault until writes have continued without the node, and then ends it. The cluster needs a middlebox. */
export async function disturb(
  cluster: RealCluster,
  node: RealNode,
  fault: Fault,
  counter: Counter,
): Promise<void> {
  switch (fault) {
    case "killed":
      await node.kill();
      await counter.advanced();
      node.start();
      return await node.ready();
    case "frozen": {
      node.signal("SIGSTOP");
      // It is cut off too, so that only its clocks can tell it that its lease has expired.
      cluster.middlebox.isolate(node.name);
      await counter.advanced();
      const waiting = counter.check(node);
      await elapse(100, "the request reaches the frozen node's socket");
      node.signal("SIGCONT");
      await elapse(500, "it would serve the request now");
      heal(cluster);
      return await waiting;
    }
    case "cut off":
      cluster.middlebox.isolate(node.name);
      await counter.advanced();
      return heal(cluster);
    case "restarted":
      return await restart(node);
  }
}
