/** Every method of `Service`, through a node that lacks the data, in a cluster in which no node has all groups. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import type { Service } from "../../edge/access/service.ts";
import type { Session } from "../../edge/access/session.ts";
import { Tokens } from "../../edge/access/tokens.ts";
import { readBackup } from "../../edge/backups/file/content.ts";
import { carillonOperations } from "../../services/operations/carillon.ts";
import { kvOperations } from "../../services/operations/kv.ts";
import { consumerOperations, logOperations } from "../../services/operations/log.ts";
import { startNodes, type TestCluster } from "../edge/protocols/http/nodes.ts";
import { PeerNetwork } from "../harness/peer_network.ts";
import { until } from "../harness/until.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

const names = ["ap", "eu", "us"];
const groups = [{ to: "eu/" }, { from: "eu/", to: "us/" }, { from: "us/" }].map((keys, index) => {
  const own = [names[index]!];
  return { name: names[index]!, acceptors: own, learners: own, proposers: own, keys: [keys] };
});
const peers = new PeerNetwork();
let cluster: TestCluster;

/** The node eu has neither the first group, nor the keys and logs that the tests use most. */
function serviceOf(token = "root", node = 1): Service {
  return (cluster.nodes[node]!.access.authenticate({ token, tokenField: "token" }) as Session).service;
}

beforeAll(async () => {
  cluster = await startNodes(
    { nodes: names.map((name) => ({ name, region: name })), groups },
    () => ({
      tokens: new Tokens(["root", "reader"]),
      policy: {
        allows: ({ token }, need) =>
          token === "root" || need.resource === "catalog" ||
          need.resource === "log" && need.name === "jobs" ||
          need.resource === "keys" && need.right === "read" && need.from >= "eu/",
      },
    }),
    { peers },
  );
});
afterAll(() => cluster[Symbol.asyncDispose]());

async function take<T>(
  stream: AsyncIterable<T>,
  count: number,
  matches: (item: T) => boolean = () => true,
): Promise<T[]> {
  const items: T[] = [];
  for await (const item of stream) if (matches(item) && items.push(item) === count) break;
  return items;
}

/** Records the methods that are called. */
function recording<T extends object>(object: T, path: string, called: Set<string>): T {
  return new Proxy(object, {
    get(target, name: string) {
      called.add(path + name);
      const member = Reflect.get(target, name);
      return typeof member === "function" ? member.bind(target) : member;
    },
  });
}

test("every method works, and stores nothing on the node that is called", async () => {
  const called = new Set<string>();
  const service = recording(serviceOf(), "", called);
  const kv = recording(service.kv, "kv.", called);
  const ownState = (): unknown =>
    Object.entries(cluster.nodes[1]!.services.digest()).filter(([name]) => name.startsWith("eu/"));
  const before = ownState();

  const put = await kv.put("us/a", { json: { n: 1 } }, { ttlMs: 60_000 });
  const entry = (await kv.get("us/a"))!;
  expect([put, entry.json()]).toMatchObject([{ version: entry.version, expiresAtMs: entry.expiresAtMs! }, {
    n: 1,
  }]);
  expect(await kv.renew("us/a", entry.version, 90_000)).toMatchObject({ renewed: true });
  expect(await kv.insert("us/a", "x")).toMatchObject({ ok: false, current: { key: "us/a" } });
  expect(await kv.put("us/a", { cbor: new Map([[1, 2]]) }, { ifEntry: entry, strict: true })).toMatchObject({
    ok: true,
  });
  expect((await kv.read("us/a", { at: entry.version })).entry!.version).toBe(entry.version);
  expect(await kv.update("ap/none", "x")).toMatchObject({ ok: false, current: null });
  const added = await kv.add("ap/", Uint8Array.of(0, 255));
  expect((await kv.get(added.keyBytes, { consistency: "session", after: added.version }))!.bytes()).toEqual(
    Uint8Array.of(0, 255),
  );
  expect(await kv.increment("us/n", 2)).toMatchObject({ value: 2 });
  expect((await kv.getMany(["us/n", "ap/none", added.key])).map((one) => one?.key)).toEqual([
    "us/n",
    undefined,
    added.key,
  ]);
  const keys = [added.key, "us/a", "us/n"];
  expect((await kv.scan({ reverse: true })).entries.map(({ key }) => key)).toEqual(keys.toReversed());
  expect((await Array.fromAsync(kv.list({ limit: 1 }))).map(({ key }) => key)).toEqual(keys);
  expect([(await kv.count()).count, (await kv.count({ at: entry.version })).count]).toEqual([3, 1]);
  expect((await take(kv.watch({}), 4)).map(({ kind }) => kind)).toEqual(["put", "put", "put", "caught-up"]);
  const lock = await kv.lock("us/lock");
  await expect(serviceOf("root", 0).kv.lock("us/lock", { waitMs: 0 })).rejects.toMatchObject({
    code: "timeout",
  });
  const next = serviceOf("root", 0).kv.lock("us/lock");
  await lock.release();
  await (await next).release();
  expect(await kv.delete("us/n")).toMatchObject({ existed: true });
  expect(await kv.deleteRange({ start: "us/a", end: "us/b" })).toMatchObject({ deleted: 1 });
  expect(await kv.revert({ key: "us/a" }, entry.version)).toMatchObject({ recreated: 1 });
  await kv.delete("us/a");
  expect(await kv.purge({ key: "us/a" })).toMatchObject({ groups: ["us"] });
  await expect(kv.get("us/a", { at: entry.version })).rejects.toMatchObject({ code: "compacted" });

  const log = recording(service.log("jobs"), "log.", called);
  const consumer = recording(log.consumer("worker"), "consumer.", called);
  expect(await log.create({ group: "us", retention: { records: 100 } })).toMatchObject({
    group: "us",
    created: true,
  });
  expect(await log.create()).toMatchObject({ group: "us", created: false });
  await expect(log.create({ group: "ap" })).rejects.toMatchObject({ code: "exists-differently" });
  expect(await log.retain({ records: 50 })).toMatchObject({ retention: { records: 50 } });
  const { nextAtMs } = await log.schedule("s", { everyMs: 366 * 86_400_000 }, "v");
  expect(await log.schedules()).toMatchObject([{ name: "s", nextAtMs }]);
  expect(await log.unschedule("s")).toMatchObject({ existed: true });
  await log.append("0");
  expect(await log.appendAll(["1", { json: 2 }, "3"], { expect: 1 })).toMatchObject({ first: 1, next: 4 });
  await log.delay([{ offset: 3, untilMs: Date.now() + 60_000 }]);
  expect((await log.read({ from: 1 })).records.map((record) => record.text())).toEqual(["1", "2", "3"]);
  expect((await take(log.tail({ from: "tail-2" }), 2)).map(({ offset }) => offset)).toEqual([2, 3]);
  const { jobs } = await consumer.take({ limit: 2 });
  expect(await consumer.settle({ done: [jobs[0]!.id], fail: [jobs[1]!.id], reason: "no" })).toMatchObject({
    lost: [],
  });
  for await (const job of log.consume("worker")) {
    await job.done();
    break;
  }
  expect(await consumer.info()).toMatchObject({ done: 2, failed: 1, delayed: 1 });
  expect((await service.log("jobs-failed").read()).records[0]!.json()).toMatchObject({
    offset: 1,
    reason: "no",
  });
  expect(await log.replay("worker")).toMatchObject({ count: 1 });
  const [delayed] = (await log.jobs({ state: "delayed" })).jobs;
  expect([
    await log.replayJob(delayed!.key),
    await log.runJob(delayed!.key),
    await log.cancelJob(delayed!.key),
  ])
    .toMatchObject([{ changed: false }, { changed: true }, { changed: true }]);
  expect(await log.cancel("none")).toMatchObject({ cancelled: false });
  expect(await log.restoreJobs(new Uint8Array(0))).toMatchObject({ missing: 0 });
  expect(await consumer.seek(1)).toMatchObject({ next: 1 });
  expect(await log.consumers()).toMatchObject([{ name: "worker" }]);
  expect(await consumer.forget({ insist: true })).toMatchObject({ existed: true });
  expect([await log.trim(1, { insist: true }), await log.info()]).toMatchObject([{ first: 1 }, {
    first: 1,
    next: 4,
  }]);
  await service.log("audit").create({ group: "ap" });
  expect((await service.logs()).map(({ name, group }) => `${name}@${group}`)).toEqual([
    "audit@ap",
    "jobs@us",
    "jobs-failed@us",
  ]);
  expect((await service.logs({ cursor: "audit", limit: 1 })).map(({ name }) => name)).toEqual(["jobs"]);

  expect(await service.append(["audit", "jobs"], ["both"])).toMatchObject([{ first: 0 }, { first: 4 }]);
  expect(await service.txn().put("ap/t", "1").put("us/t", "1").commit()).toMatchObject({ ok: true });
  const at = (await service.linearizablePosition([{ from: "", to: null }]))!;
  expect((await kv.get("us/t", { at }))!.text()).toBe("1");
  const snapshot = await service.snapshot({ ranges: [{ from: "", to: null }], optional: [] });
  expect((await kv.get("ap/t", { at: snapshot.position }))!.text()).toBe("1");
  const { position } = await service.multicast(["ap", "us"], "hello");
  expect(await take(service.deliveries(["ap", "us"], { after: "start" }), 1)).toMatchObject([{ position }]);
  const isMessage = (event: { kind: string }): boolean => event.kind === "message";
  expect(await take(service.commands(names, { after: "start" }), 1, isMessage)).toMatchObject([{ position }]);
  const parts = await Array.fromAsync(readBackup((await service.backup()).chunks(), "it"));
  expect(parts.at(-1)!.content).toMatchObject({ keys: 3, logs: 3, records: 6 });
  const deleted = await log.delete({ idempotencyKey: "d", insist: true });
  expect([deleted.existed, deleted.replayed]).toEqual([true, undefined]);
  expect(await log.delete({ idempotencyKey: "d", insist: true })).toMatchObject({
    existed: true,
    replayed: true,
  });
  expect((await service.status()).groups.map(({ coordinator }) => coordinator)).toEqual(names);
  expect((await service.telemetry()).nodeName).toBe("eu");

  const labels = [carillonOperations, kvOperations, logOperations, consumerOperations]
    .flatMap((operations) =>
      Object.values(operations).map(({ label }) => label === "commit" ? "txn" : label)
    );
  const methods = [
    ...labels,
    "commands",
    "linearizablePosition",
    "snapshot",
    "backup",
    "status",
    "telemetry",
  ];
  expect(methods.filter((name) => !called.has(name))).toEqual([]);
  expect(ownState()).toEqual(before);
  await until(
    "all streams have ended",
    () => peers.open === 0 && cluster.nodes.every(({ streams }) => streams() === 0),
  );
});

test("the caller's rights apply before another node is asked, and to lists", async () => {
  await serviceOf().log("jobs").create({ group: "us" });
  await serviceOf().log("secret").create({ group: "us" });
  const reader = serviceOf("reader");
  peers.requests.length = 0;
  for (
    const call of [
      () => reader.kv.scan(),
      () => reader.kv.put("us/a", "x"),
      () => reader.log("secret").read(),
      () => reader.backup(),
    ]
  ) {
    await expect(call()).rejects.toMatchObject({ code: "forbidden" });
  }
  expect(peers.requests).toEqual([]);
  expect((await reader.logs()).map(({ name }) => name)).toEqual(["jobs"]);
});

test("a call involves only the groups that it touches, and works while another region is down", async () => {
  const { kv } = serviceOf();
  const log = serviceOf().log("alive");
  await log.create({ group: "us" });
  await cluster.nodes[0]!.halt();
  peers.fail(1, "down");
  peers.requests.length = 0;
  await Promise.all([kv.put("eu/k", "1"), kv.put("us/k", "1"), log.append("x")]);
  expect((await kv.scan({ start: "eu/", end: "us/l" })).entries.map(({ key }) => key)).toEqual([
    "eu/k",
    "us/k",
  ]);
  expect((await take(kv.watch({ start: "eu/", end: "us/l" }), 3)).at(-1)!.kind).toBe("caught-up");
  expect(await kv.deleteRange({ start: "eu/", end: "us/l" })).toMatchObject({ deleted: 2 });
  expect(await log.delete({ idempotencyKey: "e" })).toMatchObject({ existed: true });
  expect(peers.requests.filter((request) => !request.startsWith("2>3 "))).toEqual([]);
  await expect(kv.scan()).rejects.toMatchObject({
    retryable: true,
    outcome: "none",
    facts: { groups: ["ap"] },
  });
  await expect(serviceOf().backup()).rejects.toMatchObject({
    code: "no-quorum",
    facts: { groups: ["ap"], partial: true },
  });
  const [head] = await Array.fromAsync(
    readBackup((await serviceOf().backup({ partial: true })).chunks(), "it"),
  );
  expect(head!.content).toMatchObject({
    missing: { groups: ["ap"], keys: [{ group: "ap", end: { key: "eu/" } }] },
  });
});
