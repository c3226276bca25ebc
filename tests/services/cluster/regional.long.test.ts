/** With a group for each region, traffic and latency in virtual time: whole nodes with the demo's distances. */
import { expect, spyOn, test } from "bun:test";
import { Cluster } from "../../harness/cluster.ts";
import { Heartbeats } from "../../../core/heartbeats.ts";
import { formatPosition, parsePosition } from "../../../core/position.ts";
import { parseTopology } from "../../../core/topology.ts";
import { roundTripMs } from "../../../edge/cli/demo/distances.ts";
import type { Services } from "../../../services/services.ts";

const regions = ["fra", "iad", "sin"];
const regionOf = (node: number): string => regions[Math.floor((node - 1) / 3)]!;
const topology = parseTopology({
  nodes: Array.from({ length: 9 }, (_, index) => ({ name: `n${index + 1}` })),
  groups: regions.map((name, index) => ({
    name,
    acceptors: [1, 2, 3].map((place) => `n${3 * index + place}`),
    keys: [{ from: index === 0 ? "" : name, to: regions[index + 1] ?? null }],
  })),
});

async function start(limits = {}): Promise<Cluster> {
  const cluster = await Cluster.start(topology, {
    delayMs: (a, b) => roundTripMs(regionOf(a), regionOf(b)) / 2 + 0.2,
    serviceLimits: limits,
  });
  await cluster.sleep(3_000);
  return cluster;
}

test(
  "transactions between regions take 1.5 round trips, delay no local request, and keep heartbeats rare",
  async () => {
    await using cluster = await start();
    const roundTrip = roundTripMs("fra", "sin");
    const { kv } = cluster.at(2);
    await kv.put("fra/plain", "");
    await cluster.sleep(1_000);
    using heartbeats = spyOn(Heartbeats.prototype, "onHeartbeat");
    const [transactions, locals, scans]: Promise<number>[][] = [[], [], []];
    for (let turn = 0; turn < 50; turn++) {
      transactions!.push(
        cluster.time(() => cluster.at(2).txn().sum("fra/hot", -1).sum("sin/hot", 1).commit()),
      );
      locals!.push(cluster.time(() => kv.put("fra/plain", "").then(() => kv.get("fra/plain"))));
      await cluster.sleep(20);
    }
    // All nodes to all others every 10 ms would be 7 200.
    expect(heartbeats.mock.calls.length).toBeLessThan(1_500);
    for (let turn = 0; turn < 100; turn++) {
      // The first begins after the last transaction, since it would otherwise lock its range.
      if (turn % 40 === 14) scans!.push(cluster.time(() => kv.scan()));
      locals!.push(cluster.time(() => kv.put("fra/plain", "")));
      await cluster.sleep(20);
    }
    expect(Math.max(...await Promise.all(transactions!))).toBeLessThan(1.65 * roundTrip);
    expect(Math.max(...await Promise.all(locals!))).toBeLessThan(2);
    // One round trip reads, and one validates. The wait for the clocks of all groups must not take a third.
    expect(Math.max(...await Promise.all(scans!))).toBeLessThan(2.6 * roundTrip);
  },
  60_000,
);

test("a node that catches up during an outage refuses writes to blocked keys immediately", async () => {
  await using cluster = await start();
  const [early, late] = [cluster.at(1), cluster.at(3)];
  const reconnect = cluster.isolate([3]);
  await cluster.sleep(1_000);
  early.txn().put("fra/blocked", "").put("sin/blocked", "").commit().catch(() => {});
  await cluster.sleep(10);
  cluster.isolate([7, 8, 9]);
  await cluster.sleep(2_000);
  await early.kv.put("fra/plain", "");
  reconnect();
  while (await late.kv.get("fra/plain", { consistency: "local" }) === null) await cluster.sleep(10);
  await cluster.sleep(100);
  const error = await late.kv.put("fra/blocked", "", { timeoutMs: 500 }).catch((error) => error);
  expect(error).toMatchObject({ code: "no-quorum", outcome: "none", facts: { groups: ["sin"] } });
}, 60_000);

/** Resolves with the function that brings Singapore back. What `send` has begun is undecided until then. */
async function undecided(cluster: Cluster, send: () => Promise<unknown>): Promise<() => void> {
  const reconnect = cluster.isolate([7, 8, 9]);
  send().catch(() => {});
  // Its proposed timestamp is ahead by the one-way delay to Singapore.
  await cluster.sleep(300);
  return reconnect;
}

test("an undecided append holds back the trims and consumers of its log, and no other log", async () => {
  await using cluster = await start();
  const node = cluster.at(1);
  for (const name of ["held", "free"]) {
    await node.log(name).create({ group: "fra" });
    await node.log(name).appendAll(["a", "b"]);
  }
  await undecided(cluster, () => node.txn().append("held", "c").put("sin/a", "").commit());
  await cluster.sleep(2_000);
  const calls = (name: string) => [
    () => node.log(name).consumer("c").seek(1),
    () => node.log(name).trim(1),
  ];
  for (const call of calls("free")) expect(await cluster.time(call)).toBeLessThan(5);
  for (const call of calls("held")) {
    expect(await call().catch((error) => error)).toMatchObject({ code: "no-quorum", outcome: "none" });
  }
}, 60_000);

test("a transaction with a failed check holds its keys until every group has voted", async () => {
  await using cluster = await start();
  const node = cluster.at(1);
  for (const key of ["fra/a", "fra/b", "sin/a"]) await node.kv.put(key, "");
  const checks = node.txn().check("fra/a", null).check("fra/b", null).check("sin/a", null);
  let refused;
  const reconnect = await undecided(cluster, () => refused = checks.put("fra/c", "").commit());
  // If one of them completed now, Singapore's check could see a write that began after it.
  const completed: string[] = [];
  const later = [
    node.kv.put("fra/a", "").then(() => completed.push("put")),
    node.txn().put("fra/b", "").put("iad/b", "").commit().then(() => completed.push("transaction")),
  ];
  await cluster.sleep(500);
  expect(completed).toEqual([]);
  reconnect();
  expect(await refused).toMatchObject({ ok: false, failed: [{ check: 0 }, { check: 1 }, { check: 2 }] });
  await Promise.all(later);
}, 60_000);

test("a transaction with a failed check still holds its keys when its predecessor is decided", async () => {
  await using cluster = await start();
  const node = cluster.at(1);
  const earlier = node.txn().put("fra/a", "").put("iad/a", "").commit();
  await cluster.sleep(10);
  const reconnect = await undecided(
    cluster,
    () => node.txn().check("fra/a", null).put("sin/a", "").commit(),
  );
  await earlier;
  expect(await node.kv.put("fra/a", "", { timeoutMs: 500 }).catch((error) => error))
    .toMatchObject({ code: expect.stringMatching(/^(timeout|no-quorum)$/) });
  reconnect();
}, 60_000);

type Send = (node: Services, group: string) => Promise<unknown>;

test.each<[string, Send]>([
  ["a message to one group", (node, group) => node.multicast(group === "sin" ? ["fra", group] : ["fra"], "")],
  ["a transaction", (node, group) => node.txn().put("fra/a", "").put(`${group}/a`, "").commit()],
])(
  "%s is not acknowledged while an earlier one is undecided",
  async (_, send) => {
    await using cluster = await start();
    const node = cluster.at(1);
    const reconnect = await undecided(cluster, () => send(node, "sin"));
    // If it were, a request that its sender causes in Singapore could still be ordered before the first.
    let isAcknowledged = false;
    const second = send(node, "iad").then(() => isAcknowledged = true);
    await cluster.sleep(500);
    expect(isAcknowledged).toBe(false);
    reconnect();
    await second;
  },
  60_000,
);

/** Like `undecided`, with the position of a command that Singapore misses. */
async function missed(cluster: Cluster): Promise<{ position: string; reconnect: () => void }> {
  const node = cluster.at(1);
  const reconnect = await undecided(
    cluster,
    () => node.txn().put("fra/a", "").put("sin/a", "").commit({ timeoutMs: 200 }),
  );
  const { position } = await node.kv.read("fra/plain");
  await cluster.sleep(2_000);
  return { position, reconnect };
}

test("a session continues from the position of a command that its lead group has missed", async () => {
  await using cluster = await start();
  const { position, reconnect } = await missed(cluster);
  reconnect();
  await cluster.sleep(3_000);
  expect(await cluster.at(1).kv.get("sin/plain", { consistency: "session", after: position })).toBeNull();
}, 60_000);

test("a node that has yet to receive a missed command accepts its position", async () => {
  await using cluster = await start();
  const { position, reconnect } = await missed(cluster);
  const read = cluster.at(7).kv.get("sin/plain", { consistency: "session", after: position });
  await cluster.sleep(100);
  reconnect();
  expect(await read).toBeNull();
}, 60_000);

test("a position without a command is refused at once if idle groups have passed it", async () => {
  await using cluster = await start();
  const node = cluster.at(7);
  const last = parsePosition((await node.txn().put("sin/a", "").commit()).position)!;
  const after = formatPosition({ ...last, major: last.major + 1 });
  await cluster.sleep(5_000);
  cluster.isolate([1, 2, 3]);
  const read = node.kv.get("sin/a", { consistency: "session", after }).catch((error) => error);
  expect(await cluster.time(() => read)).toBeLessThan(5);
  expect(await read).toMatchObject({ code: "compacted" });
}, 60_000);

test("commands behind an undecided one have a limit, and those beyond it have no effect", async () => {
  await using cluster = await start({ parkedCommands: 2 });
  const node = cluster.at(1);
  const reconnect = await undecided(cluster, () => node.txn().put("fra/a", "0").put("sin/a", "").commit());
  const puts = ["1", "2", "3"].map((value) => node.kv.put("fra/a", value).catch((error) => error));
  await cluster.sleep(100);
  reconnect();
  expect(await Promise.all(puts))
    .toMatchObject([{ ok: true }, { ok: true }, { code: "overloaded", outcome: "none" }]);
  expect((await node.kv.get("fra/a"))!.text()).toBe("2");
}, 60_000);
