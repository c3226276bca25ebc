/** A decision that nobody waits for may be logged late. Whoever needs it, at any replica, gets it at once. */
import { expect, test } from "bun:test";
import type { Cluster } from "../../harness/cluster.ts";
import { nodesOf, prefixOf, startRegions } from "../../harness/virtual_regions.ts";

const [key, log] = [`${prefixOf(0)}key`, `${prefixOf(0)}log`];

/** Each begins to wait at a node, and resolves when it has seen the transaction. */
const subscribers: Record<string, (cluster: Cluster, node: number, name?: string) => Promise<unknown>> = {
  async "a watch of a key"(cluster, node, name = "") {
    for await (const { kind } of cluster.node(node).kv.watch({ key: key + name })) if (kind === "put") return;
  },
  async "a watch of a prefix"(cluster, node, name = "") {
    for await (const { kind } of cluster.node(node).kv.watch({ prefix: key + name })) {
      if (kind === "put") return;
    }
  },
  async "a tail"(cluster, node, name = "") {
    for await (const _ of cluster.node(node).log(log + name).tail({ from: 0 })) return;
  },
  "a long poll": (cluster, node, name = "") =>
    cluster.node(node).log(log + name).read({ from: 0, waitMs: 5_000, consistency: "local" }),
  async "a queue consumer"(cluster, node, name = "") {
    for await (const _ of cluster.node(node).log(log + name).consume("worker")) return;
  },
};

async function start(): Promise<Cluster> {
  const cluster = await startRegions(2);
  for (const name of [log, `${log}2`]) await cluster.node(1).log(name).create({ group: "r0" });
  return cluster;
}

const transact = (cluster: Cluster, node: number) =>
  cluster.node(node).txn().put(key, "new").append(log, "new").put(`${prefixOf(1)}key`, "new").commit();

async function parked(cluster: Cluster): Promise<void> {
  const lacksIt = (node: number) => cluster.at(node).context.replicas.kv(1).replica.parking.isEmpty;
  while (nodesOf(0).some(lacksIt)) await cluster.sleep(1);
}

/** Collects the nodes that report a wait. */
function reporters(cluster: Cluster): Set<number> {
  const nodes = new Set<number>();
  for (const node of cluster.ids) {
    const events = cluster.at(node).context.replicas.parkingEvents;
    const { onAwaited } = events;
    events.onAwaited = (command) => {
      nodes.add(node);
      onAwaited?.call(events, command);
    };
  }
  return nodes;
}

test("subscribers and readers of other data report no wait", async () => {
  await using cluster = await start();
  for (const subscribe of Object.values(subscribers)) subscribe(cluster, 2, "2").catch(() => {});
  await cluster.sleep(500);
  const nodes = reporters(cluster);
  const committed = transact(cluster, 1);
  await parked(cluster);
  await cluster.node(3).kv.get(`${key}2`);
  await committed;
  await cluster.sleep(500);
  expect([...nodes]).toEqual([]);
});

for (const [name, subscribe] of Object.entries(subscribers)) {
  test.each(["before", "after"])(`${name} that begins %s the parking reports its wait`, async (when) => {
    await using cluster = await start();
    const nodes = reporters(cluster);
    const early = when === "before" ? subscribe(cluster, 2) : null;
    await cluster.sleep(500);
    const committed = transact(cluster, 1);
    await parked(cluster);
    await Promise.all([early ?? subscribe(cluster, 2), committed]);
    // A consumer's first take is a command, which is parked itself.
    if (name !== "a queue consumer" || early !== null) expect([...nodes]).toEqual([2]);
  });
}

test("a read reports its wait", async () => {
  await using cluster = await start();
  const nodes = reporters(cluster);
  const committed = transact(cluster, 1);
  await parked(cluster);
  await Promise.all([cluster.node(3).kv.get(key), committed]);
  expect([...nodes]).toEqual([3]);
});

/** Within a region, a round trip takes 0.5 ms. A decision that nobody waits for may take 100 ms. */
const delayMsMax = 10;

for (const [name, subscribe] of Object.entries(subscribers)) {
  test.each(nodesOf(0))(`${name} at n%d gets a transaction with its response`, async (node) => {
    await using cluster = await start();
    const seen = subscribe(cluster, node);
    await cluster.sleep(500);
    await transact(cluster, 1);
    expect(await cluster.time(() => seen)).toBeLessThan(delayMsMax);
  });
}

test.each(nodesOf(0))("a call at n%d that follows the response waits for no later entry", async (node) => {
  await using cluster = await start();
  const calls = [
    () => cluster.node(node).kv.get(key),
    () => cluster.node(node).kv.scan({ prefix: key }),
    () => cluster.node(node).log(log).read(),
    () => cluster.node(node).usage(prefixOf(0)),
  ];
  for (const call of calls) {
    await transact(cluster, 1);
    expect(await cluster.time(call), String(call)).toBeLessThan(delayMsMax);
    // The group must have forgotten this wait.
    await cluster.sleep(2_500);
  }
});
