/** Read leases in whole nodes on virtual time, with the demo's distances: what reads and writes cost, and what they see. */
import { expect, test } from "bun:test";
import type { Millis } from "../../../core/ids.ts";
import { roundTripMs } from "../../../edge/cli/demo/distances.ts";
import { withMeta } from "../../../edge/cluster/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { Cluster } from "../../harness/cluster.ts";
import { until } from "../../harness/until.ts";

const regions = ["fra", "iad", "sin"];
const [fra, iad, sin] = [1, 2, 3];
const globalGroup = 4;

/** One node in each region. fra coordinates the global data. */
async function start(): Promise<Cluster> {
  const nodes = regions.map((region) => ({ name: region, region }));
  const topology = parseCluster({ nodes, regions: regions.map((name) => ({ name })), global: {} });
  const cluster = await Cluster.start(withMeta(topology), {
    durability: "sync",
    hasPageCache: true,
    delayMs: (from, to) => roundTripMs(regions[from - 1]!, regions[to - 1]!) / 2,
  });
  await cluster.settled();
  await leased(cluster);
  // The links leave slow start.
  for (const node of cluster.ids) await cluster.node(node).kv.put("global/flag", "old");
  await cluster.sleep(1_000);
  return cluster;
}

const viewOf = (cluster: Cluster, node: number) =>
  cluster.running(node).view().groups.find(({ group }) => group === globalGroup)!;

const leased = (cluster: Cluster, nodes = cluster.ids): Promise<unknown> =>
  until("the nodes hold leases", () => nodes.every((node) => viewOf(cluster, node).holdsLease), 30_000);

const text = async (cluster: Cluster, node: number, key: string): Promise<string | undefined> =>
  (await cluster.node(node).kv.get(key))?.text();

/** Starts a put every 20 ms while `act` runs, and returns how long each took. */
async function writing(cluster: Cluster, node: number, act: () => Promise<unknown>): Promise<Millis[]> {
  const puts: Promise<Millis>[] = [];
  let isDone = false;
  const acted = act().finally(() => isDone = true);
  for (; !isDone; await cluster.sleep(20)) {
    puts.push(cluster.time(() => cluster.node(node).kv.put(`global/other/${puts.length}`, "x")));
  }
  await acted;
  return await Promise.all(puts);
}

test("reads are local everywhere while other keys are written, and a write takes a round trip to the farthest holder", async () => {
  await using cluster = await start();
  await cluster.node(fra).log("global/audit").create();
  await cluster.node(fra).log("global/audit").append("one");
  await cluster.sleep(3_000);
  for (const [node, farthestMs] of [[fra, 158], [iad, 221], [sin, 221]] as const) {
    const puts = await writing(cluster, node, async () => {
      for (let round = 0; round < 20; round++, await cluster.sleep(47)) {
        for (const reader of cluster.ids.map((id) => cluster.node(id))) {
          const readMs = await cluster.time(async () => {
            expect((await reader.kv.get("global/flag"))?.text()).toBe("old");
            expect((await reader.kv.scan({ prefix: "global/f" })).entries).toHaveLength(1);
            expect((await reader.kv.count({ prefix: "global/f" })).count).toBe(1);
            expect((await reader.log("global/audit").read()).records).toHaveLength(1);
          });
          expect(readMs).toBeLessThan(1);
        }
      }
    });
    expect(Math.max(...puts)).toBeLessThan(1.15 * farthestMs);
  }
});

test("a read at another holder sees each kind of write as soon as that is acknowledged", async () => {
  await using cluster = await start();
  const [writer, reader] = [cluster.node(fra), cluster.node(sin)];
  await writer.kv.put("global/flag", "new");
  expect(await text(cluster, sin, "global/flag")).toBe("new");
  await writer.kv.put("global/flag", "keyed", { idempotencyKey: "once" });
  expect(await text(cluster, sin, "global/flag")).toBe("keyed");
  await writer.kv.add("global/list/", "added");
  expect((await reader.kv.scan({ prefix: "global/list/" })).entries).toHaveLength(1);
  await writer.kv.deleteRange({ prefix: "global/list/" });
  expect((await reader.kv.count({ prefix: "global/list/" })).count).toBe(0);
  await writer.txn().put("global/flag", "both").put("fra/flag", "both").commit();
  expect(await text(cluster, sin, "global/flag")).toBe("both");
  await writer.log("global/audit").create();
  expect((await reader.log("global/audit").read()).records).toHaveLength(0);
  await writer.log("global/audit").append("one");
  expect((await reader.log("global/audit").read()).records).toHaveLength(1);
});

test("a key that has expired at one holder has expired at all, and other keys do not wait for that", async () => {
  await using cluster = await start();
  await cluster.node(fra).kv.put("global/brief", "x", { ttlMs: 1_000 });
  while (await cluster.node(fra).kv.get("global/brief", { consistency: "local" })) await cluster.sleep(1);
  expect(await cluster.time(() => text(cluster, sin, "global/flag"))).toBe(0);
  expect(await text(cluster, sin, "global/brief")).toBeUndefined();
});

test("a read of one of etcd's keys waits for writes to the others, because they share a revision", async () => {
  await using cluster = await start();
  const { admin, kv } = cluster.node(fra);
  await admin.addGlobal("etcd/");
  await until("the keys have moved", async () => !(await admin.config()).moves?.length, 30_000);
  await cluster.sleep(2_000);
  const written = await kv.put("etcd/keys/a", "x");
  const { position } = await cluster.node(sin).kv.read("etcd/keys/b");
  expect(written.ok && position >= written.version).toBe(true);
});

for (
  const [fault, inflict] of [
    ["killed", (cluster, node) => cluster.kill(node)],
    ["frozen", (cluster, node) => cluster.pause(node)],
    ["cut off", (cluster, node) => cluster.partition([node])],
  ] satisfies [string, (cluster: Cluster, node: number) => unknown][]
) {
  for (const [role, node, other] of [["holder", sin, fra], ["coordinator", fra, sin]] as const) {
    test(`a ${role} that is ${fault} pauses writes once, and reads at other holders not at all`, async () => {
      await using cluster = await start();
      const puts = await writing(cluster, iad, async () => {
        await cluster.sleep(500);
        inflict(cluster, node);
        for (let round = 0; round < 100; round++, await cluster.sleep(50)) {
          expect(await cluster.time(() => text(cluster, other, "global/flag"))).toBe(0);
        }
      });
      expect(Math.max(...puts)).toBeLessThan(2_500);
      expect(Math.max(...puts.slice(-100))).toBeLessThan(500);
    });
  }
}

test("a holder that only the coordinator cannot reach pauses writes for less than three seconds", async () => {
  await using cluster = await start();
  const puts = await writing(cluster, fra, async () => {
    cluster.cut([fra], [sin]);
    await cluster.sleep(6_000);
  });
  expect(Math.max(...puts)).toBeLessThan(3_000);
  expect(Math.max(...puts.slice(-100))).toBeLessThan(500);
});

test("a holder that was frozen past its lease serves no stale read when it wakes, and gets a new lease", async () => {
  await using cluster = await start();
  const wake = cluster.pause(sin);
  await cluster.node(fra).kv.put("global/flag", "new");
  const read = text(cluster, sin, "global/flag");
  wake();
  expect(await read).toBe("new");
  await leased(cluster);
});

test("a rolling restart does not pause writes", async () => {
  await using cluster = await start();
  for (const [node, writer] of [[sin, iad], [fra, iad], [iad, sin]] as const) {
    const puts = await writing(cluster, writer, async () => {
      await cluster.stop(node);
      await cluster.open(node);
      await cluster.ready(node);
      await leased(cluster);
    });
    // The transfer of leadership takes round trips of its own.
    expect(Math.max(...puts)).toBeLessThan(1_000);
  }
});

test("a holder that fails again stays out for longer", async () => {
  await using cluster = await start();
  const outMs: Millis[] = [];
  for (let round = 0; round < 2; round++) {
    const wake = cluster.pause(sin);
    await cluster.node(fra).kv.put("global/flag", "new");
    wake();
    await cluster.sleep(500);
    outMs.push(await cluster.time(() => leased(cluster)));
  }
  expect(outMs[1]).toBeGreaterThan(outMs[0]! + 3_000);
});

test("recovery from the loss of a quorum ends the leases of the lost nodes", async () => {
  await using cluster = await start();
  cluster.kill(iad, sin);
  await cluster.sleep(10_000);
  const { admin, kv } = cluster.node(fra);
  await admin.forceRecovery(["iad", "sin"], { giveUp: ["iad", "sin"] });
  await cluster.sleep(200);
  await admin.finishRecovery(["iad", "sin"], { giveUp: ["iad", "sin"] });
  await kv.put("global/flag", "new");
  await leased(cluster, [fra]);
  expect(await text(cluster, fra, "global/flag")).toBe("new");
});
