/** Process faults in a cluster under load. Each returns when the nodes are back; the caller checks the histories. */
import type { RealCluster, RealNode } from "../harness/real_cluster.ts";
import { elapse, until } from "../harness/until.ts";
import { Load, logName } from "./load.ts";
import { type Reply, request } from "./request.ts";

/** Starts a load, and waits for its first writes. */
export async function startLoad(cluster: RealCluster, thinkMs?: number): Promise<Load> {
  await put(`${cluster.nodes[0]!.url}/v1/logs/${logName}`);
  const load = new Load(cluster.nodes.map(({ url }) => url), thinkMs);
  await acknowledged(cluster, load, 50, 15_000);
  return load;
}

/** Waits until this many more writes have been acknowledged. On a timeout, throws with each node's status. */
export async function acknowledged(
  cluster: RealCluster,
  load: Load,
  writes: number,
  timeoutMs: number,
): Promise<void> {
  const times = load.notes.acknowledgedAt;
  const goal = times.length + writes;
  try {
    await until(() => `${goal - times.length} of ${writes} writes`, () => {
      load.check();
      return times.length >= goal;
    }, timeoutMs);
  } catch (cause) {
    throw new Error(`${(cause as Error).message}\n${await describe(cluster)}`, { cause });
  }
}

async function describe(cluster: RealCluster): Promise<string> {
  const parts = cluster.nodes.map(async (node) => {
    const reply = await request(`${node.url}/v1/cluster`);
    const status = reply.kind === "answer" ? reply.body : reply.reason;
    return `${node.name}, ${node.running ? "running" : "not running"}: ${status}\nIt said: ${node.output}`;
  });
  return (await Promise.all(parts)).join("\n");
}

/**
 * The longest time in [from, to] that the client at a node, other than `victim`, had no
 * write acknowledged, in ms.
 */
export function longestGap(
  cluster: RealCluster,
  load: Load,
  victim: RealNode,
  from: number,
  to: number,
): number {
  let longest = 0;
  for (const node of cluster.nodes) {
    if (node === victim) continue;
    let last = from;
    for (const at of load.notes.servedAt.get(node.url) ?? []) {
      if (at < from || at > to) continue;
      longest = Math.max(longest, at - last);
      last = at;
    }
    longest = Math.max(longest, to - last);
  }
  return longest;
}

/** The longest time in [from, to] in which no client had a write acknowledged, in ms. */
export function writeGap(load: Load, from: number, to: number): number {
  let longest = 0;
  let last = from;
  for (const at of load.notes.acknowledgedAt) {
    if (at < from || at > to) continue;
    longest = Math.max(longest, at - last);
    last = at;
  }
  return Math.max(longest, to - last);
}

/** Kills a node, lets the others serve for a while, and restarts it. Returns the gap in service. */
export async function killAndRestart(cluster: RealCluster, load: Load, victim: RealNode): Promise<number> {
  const at = performance.now();
  await victim.kill();
  await acknowledged(cluster, load, 100, 15_000);
  const gap = longestGap(cluster, load, victim, at, performance.now());
  victim.start();
  await victim.ready();
  await caughtUp(cluster, victim);
  return gap;
}

/** The same for a process that is frozen instead of killed. */
export async function pauseAndResume(
  cluster: RealCluster,
  load: Load,
  victim: RealNode,
  pauseMs: number,
): Promise<number> {
  const at = performance.now();
  victim.signal("SIGSTOP");
  try {
    await acknowledged(cluster, load, 100, 20_000);
    await elapse(Math.max(0, pauseMs - (performance.now() - at)), "the duration of the fault");
  } finally {
    victim.signal("SIGCONT");
  }
  const gap = longestGap(cluster, load, victim, at, performance.now());
  await victim.ready();
  await caughtUp(cluster, victim);
  return gap;
}

/** Kills all nodes simultaneously and restarts them. Returns the time to the first write. */
export async function killAll(cluster: RealCluster, load: Load): Promise<number> {
  for (const node of cluster.nodes) node.signal("SIGKILL");
  for (const node of cluster.nodes) await node.kill();
  const at = performance.now();
  for (const node of cluster.nodes) node.start();
  await acknowledged(cluster, load, 1, 20_000);
  const first = performance.now() - at;
  await cluster.ready(30_000);
  await acknowledged(cluster, load, 50, 20_000);
  return first;
}

/** Waits until a local read at `node` sees a write that is made at another node now. */
export async function caughtUp(cluster: RealCluster, node: RealNode, timeoutMs = 15_000): Promise<void> {
  const other = cluster.nodes.find((candidate) => candidate !== node)!;
  const value = `mark ${performance.now()}`;
  await put(`${other.url}/v1/kv/mark`, value);
  await until(`a local read at ${node.name} returns "${value}"`, async () => {
    const reply = await request(`${node.url}/v1/kv/mark?consistency=local`);
    return reply.kind === "answer" && reply.body === value;
  }, timeoutMs);
}

/** Repeats the request until it succeeds. On a busy machine, a ready node may still be connecting or electing. */
async function put(url: string, body?: string): Promise<void> {
  let reply: Reply;
  await until(() => `PUT ${url} succeeds: ${JSON.stringify(reply)}`, async () => {
    reply = await request(url, { method: "PUT", body: body ?? null });
    return reply.kind === "answer" && reply.status < 300;
  });
}
