/** Every call on a prefix works when a boundary between groups lies inside it. No node has both groups. */
import { expect, spyOn, test } from "bun:test";
import { formatPosition, parsePosition } from "../../core/position.ts";
import * as m from "../../edge/protocols/facades/deno/messages.ts";
import * as pb from "../../edge/protocols/facades/protobuf.ts";
import { globalPlatform } from "../../edge/requests/platform.ts";
import type { Carillon } from "../../mod.ts";
import * as copies from "../../services/backup/copies.ts";
import { givenResends, Resends, sentNow, withResends } from "../../services/call/idempotency/resends.ts";
import { packed } from "../edge/protocols/facades/deno/kit.ts";
import type { Cluster } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";
import { startRegional } from "../harness/regional_cluster.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { state } from "../services/revert/kit.ts";

// A test with two clusters needs one clock for both.
onVirtualTime();

const started = (): Promise<Cluster> => startRegional({ regions: { eu: 1, us: 1 } });

async function move(cluster: Cluster, group: string, from: string, to: string): Promise<void> {
  await cluster.node("eu1").admin.moveKeys(group, { from, to });
  for (const name of cluster.names) {
    const { admin } = cluster.node(name);
    await until("the keys have moved", async () => {
      const { pending, groups } = await admin.config();
      const { keys } = groups.find(({ name }) => name === group)!;
      return pending.length === 0 && keys.some((one) => one.from <= from && from < (one.to ?? "~"));
    });
  }
}

/** The key that `add` generates this many seconds from now. */
async function keyIn(node: Carillon, prefix: string, seconds: number): Promise<string> {
  const now = parsePosition((await node.kv.delete(prefix)).position)!;
  return prefix + formatPosition({ major: now.major + seconds * 1e6, group: 0, minor: 0 });
}

const adders = {
  alone: (node: Carillon, value: string, options = {}) => node.kv.add("eu/o/", value, options),
  "in a transaction": async (node: Carillon, value: string, options = {}) => {
    const result = await node.txn().add("eu/o/", value).commit(options);
    return { ...result, ...result.ok && result.results[0] } as { key: string; replayed?: true };
  },
  "in a transaction of both groups": async (node: Carillon, value: string, options = {}) => {
    const result = await node.txn().add("eu/o/", value).put("eu/a", value).put("us/a", value).commit(options);
    return { ...result, ...result.ok && result.results[0] } as { key: string; replayed?: true };
  },
};

slow.test.each(Object.entries(adders))("add works after a split at one of its keys: %s", async (_, add) => {
  await using cluster = await started();
  const [eu, us] = [cluster.node("eu1"), cluster.node("us1")];
  const first = await add(eu, "1", { idempotencyKey: "first" });
  const middle = await add(eu, "2");
  await move(cluster, "us", middle.key, "eu/p");
  await move(cluster, "us", "eu/o/0/", "eu/o/00");
  for (const node of [eu, us]) {
    expect(await add(node, "1", { idempotencyKey: "first" })).toMatchObject({
      key: first.key,
      replayed: true,
    });
    await add(node, "3");
  }
  expect(Object.values(await state(eu.kv, "eu/o/"))).toEqual(["1", "2", "3", "3"]);
});

slow.test.each(Object.entries(adders))("add follows the time across a boundary: %s", async (_, add) => {
  await using cluster = await started();
  const [eu, us] = [cluster.node("eu1"), cluster.node("us1")];
  const boundary = await keyIn(eu, "eu/o/", 6);
  await move(cluster, "us", boundary, "eu/p");
  const early = await add(us, "early", { idempotencyKey: "early" });
  expect(early.key < boundary).toBe(true);
  while (await keyIn(eu, "eu/o/", 0.3) < boundary) await cluster.sleep(100);
  // This is routed before the boundary, and reaches the group after it.
  const heal = cluster.partition(["eu1"]);
  const delayed = add(us, "delayed", { timeoutMs: 20_000, idempotencyKey: "delayed" });
  await cluster.sleep(400);
  heal();
  const late = await delayed;
  for (const node of [eu, us]) {
    expect(await add(node, "early", { idempotencyKey: "early" })).toMatchObject({
      key: early.key,
      replayed: true,
    });
  }
  expect(await state(eu.kv, "eu/o/")).toEqual({ [early.key]: "early", [late.key]: "delayed" });
});

slow.test("a retried add is found across a boundary after its group has received other keys of the prefix", async () => {
  await using cluster = await startRegional({ regions: { eu: 1, us: 1, ap: 1 } });
  const us = cluster.node("us1");
  const boundary = await keyIn(us, "eu/o/", 8);
  await move(cluster, "us", boundary, "eu/p");
  await move(cluster, "ap", "eu/o/e/", "eu/o/e0");
  const early = await adders.alone(us, "early", { idempotencyKey: "early" });
  expect(early.key < boundary).toBe(true);
  while (await keyIn(us, "eu/o/", 0) < boundary) await cluster.sleep(500);
  await move(cluster, "us", "eu/o/e/", "eu/o/e0");
  expect(await adders.alone(us, "early", { idempotencyKey: "early" })).toMatchObject({ key: early.key });
});

const lateRetries: Record<string, (cluster: Cluster, boundary: string) => Promise<void>> = {
  "23 hours later": async (cluster, boundary) => {
    for (const name of cluster.names) cluster.machine(name).clock.step(23 * 3_600_000);
    while (await keyIn(cluster.node("us1"), "eu/o/", -22 * 3_600) < boundary) await cluster.sleep(2_000);
  },
  "after its key has moved to a third group": (cluster, boundary) => move(cluster, "ap", "eu/o/", boundary),
};

slow.test.each(Object.entries(lateRetries))(
  "a retried add is found across a boundary %s",
  async (_, meanwhile) => {
    await using cluster = await startRegional({ regions: { eu: 1, us: 1, ap: 1 } });
    const us = cluster.node("us1");
    const boundary = await keyIn(us, "eu/o/", 8);
    await move(cluster, "us", boundary, "eu/p");
    const { key } = await adders.alone(us, "early", { idempotencyKey: "early" });
    expect(key < boundary).toBe(true);
    while (await keyIn(us, "eu/o/", 0) < boundary) await cluster.sleep(500);
    await meanwhile(cluster, boundary);
    await adders.alone(us, "early", withResends({ idempotencyKey: "early" }, givenResends("0")));
    expect(await state(us.kv, "eu/o/")).toEqual({ [key]: "early" });
  },
);

slow.test("a first attempt to add does not need the group that has the keys of an hour ago", async () => {
  await using cluster = await startRegional({ regions: { eu: 1, us: 1, ap: 1 } });
  const eu = cluster.node("eu1");
  await move(cluster, "us", "eu/o/", await keyIn(eu, "eu/o/", -3_600));
  cluster.kill("us1");
  await cluster.sleep(3_000);
  const { key } = await adders.alone(eu, "new", { idempotencyKey: "new" });
  expect((await eu.kv.get(key))?.text()).toBe("new");
});

slow.test("across a boundary, a resent add is applied only if the former group cannot have evicted it", async () => {
  await using cluster = await startRegional({
    regions: { eu: 1, us: 1 },
    serviceLimits: { idempotencyKeys: 4 },
  });
  const us = cluster.node("us1");
  const boundary = await keyIn(us, "eu/o/", 20);
  await move(cluster, "us", boundary, "eu/p");
  const { clock } = globalPlatform;
  const resent = (idempotencyKey: string) => {
    const resends = new Resends(clock);
    resends.doubt(sentNow(clock));
    return withResends({ idempotencyKey }, resends);
  };
  await cluster.sleep(3_000);
  const evicted = resent("evicted");
  const { key } = await adders.alone(us, "evicted", { idempotencyKey: "evicted" });
  expect(key < boundary).toBe(true);
  for (let n = 0; n < 5; n++) await us.kv.put("eu/a", "", { idempotencyKey: `${n}` });
  while (await keyIn(us, "eu/o/", 0) < boundary) await cluster.sleep(500);
  expect(await failure(adders.alone(us, "evicted", evicted))).toMatchObject({
    code: "compacted",
    outcome: "unknown",
  });
  await adders.alone(us, "lost", resent("lost"));
  expect(Object.values(await state(us.kv, "eu/o/"))).toEqual(["evicted", "lost"]);
});

slow.test("a group refuses a generated key that is outside its part of the prefix", async () => {
  const probe = await started();
  const boundary = await keyIn(probe.node("eu1"), "eu/o/", 6);
  await probe[Symbol.asyncDispose]();
  // No move has told the machines of this boundary.
  await using cluster = await startRegional({
    regions: { eu: 1, us: 1 },
    delayMs: () => 100,
    groups: ([eu, us]) => [{ ...eu!, keys: [{ to: boundary }] }, { ...us!, keys: [{ from: boundary }] }],
  });
  const eu = cluster.node("eu1");
  const adding: Promise<{ key: string }>[] = [];
  while (await keyIn(eu, "eu/o/", 0.3) < boundary) await cluster.sleep(50);
  for (let count = 0; count < 20; count++, await cluster.sleep(20)) {
    adding.push(...Object.values(adders).map((add) => add(eu, "x")));
  }
  const keys = (await Promise.all(adding)).map(({ key }) => key).sort();
  expect([keys[0]! < boundary, keys.at(-1)! > boundary]).toEqual([true, true]);
  expect(Object.keys(await state(eu.kv, "eu/o/"))).toEqual(keys);
});

test("a lock keeps its holder and its order when its keys are split", async () => {
  await using cluster = await started();
  const [eu, us] = [cluster.node("eu1"), cluster.node("us1")];
  const holder = await eu.kv.lock("eu/l");
  await move(cluster, "us", await keyIn(eu, "eu/l.lock/", 0), "eu/m");
  const waiting = us.kv.lock("eu/l");
  expect(await Promise.race([waiting, cluster.sleep(1_000)])).toBeUndefined();
  await holder.release();
  const next = await waiting;
  expect(next.token > holder.token).toBe(true);
  await next.release();
  expect(await state(eu.kv, "eu/l")).toEqual({});
});

slow.test("calls on a range see both sides of its boundaries", async () => {
  await using cluster = await started();
  const [eu, us] = [cluster.node("eu1"), cluster.node("us1")];
  const prefix = "eu/t/";
  for (const [from, to] of [["b", "c"], ["d", "e"]]) await move(cluster, "us", prefix + from, prefix + to);
  const keys = [..."abcde"].map((name) => prefix + name);
  const all = Object.fromEntries(keys.map((key) => [key, "1"]));
  for (const node of [eu, us]) {
    const { position } = await keys.reduce((txn, key) => txn.put(key, "1"), node.txn()).commit();
    expect((await node.kv.count({ prefix })).count).toBe(5);
    const backwards = await Array.fromAsync(node.kv.list({ prefix, reverse: true, limit: 2 }));
    expect(backwards.map(({ key }) => key)).toEqual(keys.toReversed());
    expect(await node.txn().checkRange({ prefix }, position).list(prefix, 4).commit())
      .toMatchObject({ ok: true, results: [{ entries: keys.slice(0, 4).map((key) => ({ key })) }] });

    await node.kv.delete(keys[3]!);
    expect((await node.txn().checkRange({ prefix }, position).commit()).ok).toBe(false);
    expect(await node.txn().deleteRange({ prefix }).commit()).toMatchObject({ results: [{ deleted: 4 }] });
    expect(await node.kv.revert({ prefix }, position)).toMatchObject({ recreated: 5, transactions: 1 });
    expect(await state(node.kv, prefix)).toEqual(all);
    expect((await node.kv.deleteRange({ prefix })).deleted).toBe(5);
    expect(await state(node.kv, prefix)).toEqual({});
  }
});

test("a backup has both sides, and is not told of ranges that have left a group long ago", async () => {
  await using cluster = await started();
  for (const key of ["eu/a", "eu/b"]) await cluster.node("eu1").kv.put(key, "");
  await move(cluster, "us", "eu/b", "eu/c");
  using compared = spyOn(copies, "copiesAmong");
  const backup = await cluster.at("us1").backup();
  const entries = (await Array.fromAsync(backup.entries())).flat();
  backup.close();
  expect(entries.map(({ key }) => key)).toEqual(["eu/a", "eu/b"]);
  expect(compared.mock.calls).toEqual([[[], []], [[], []]]);
});

test("a queue and its dead-letter log work on both sides of a boundary", async () => {
  await using cluster = await started();
  await move(cluster, "us", "eu/jobs-", "eu/k");
  const node = cluster.node("us1");
  await node.log("eu/jobs").create();
  await node.log("eu/jobs").append("poison");
  for await (const job of node.log("eu/jobs").consume("workers")) {
    await job.fail("bad");
    break;
  }
  const failed = node.log("eu/jobs-failed");
  await until(
    "the job is in the dead-letter log",
    () => failed.read().then(({ records }) => records.length === 1, () => false),
  );
});

test("Deno KV writes and lists across a boundary", async () => {
  await using cluster = await started();
  await move(cluster, "us", "deno/app/\x02b", "deno/app/\x02c");
  const call = async (method: string, body: Uint8Array<ArrayBuffer>): Promise<Uint8Array> => {
    const request = new Request(`http://localhost/v1/deno/app/${method}`, { method: "POST", body });
    return await (await cluster.node("us1").fetch(request)).bytes();
  };
  const keys = [..."abc"].map((name) => packed(name));
  const value = { data: Uint8Array.of(1), encoding: m.encodings.bytes };
  const mutations = keys.map((key) => ({ key, value, type: m.mutationTypes.set }));
  const written = await call(
    "atomic_write",
    pb.encode(m.AtomicWrite, { checks: [{ key: keys[1]! }], mutations }),
  );
  expect(pb.decode(m.AtomicWriteOutput, written).status).toBe(m.success);
  const ranges = [false, true].map((reverse) => ({ start: keys[0]!, end: packed("d"), limit: 10, reverse }));
  const read = pb.decode(
    m.SnapshotReadOutput,
    await call("snapshot_read", pb.encode(m.SnapshotRead, { ranges })),
  );
  expect(read.ranges.map(({ values }) => values.map(({ key }) => key))).toEqual([keys, keys.toReversed()]);
});
