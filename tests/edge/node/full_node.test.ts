/** What a cluster refuses when one node is full of each kind of state, and what continues. */
import { expect, spyOn } from "bun:test";
import type { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { CallOptions, StateBytes, Txn } from "../../../services/api.ts";
import { DataStore } from "../../../edge/storage/data/store.ts";
import { DataFile } from "../../../services/machines/store/data_file.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

/**
 * Node `small` has a share of 1 MiB. It replicates `main` with `large`. Node `other` has only the group of the keys that
 * begin with `x`.
 */
async function start(options: ClusterOptions = {}): Promise<Cluster> {
  const topology = parseTopology({
    nodes: [{ name: "large" }, { name: "small" }, { name: "other" }],
    groups: [
      { name: "main", acceptors: ["large"], learners: ["large", "small"], keys: [{ from: "", to: "x" }] },
      { name: "rest", acceptors: ["other"], learners: ["other"], keys: [{ from: "x", to: "y" }] },
      { name: "near", acceptors: ["large"], learners: ["large"], keys: [{ from: "y" }] },
    ],
  });
  const cluster = await Cluster.start(withMeta(topology), {
    durability: "sync",
    hasPageCache: true,
    runtime: (runtime) => ({
      ...runtime,
      resources: { ...runtime.resources, memoryLimit: () => ({ bytes: 8 << 20, source: "container" }) },
    }),
    options: (name) => ({
      ...name !== "small" && { memoryMb: 1_024 },
      ...name === "large" && { etcd: { host: "127.0.0.1", port: 2_371 } },
    }),
    ...options,
  });
  await cluster.settled();
  return cluster;
}

const refused = (fullState: unknown, code = "too-large"): object => ({
  code,
  outcome: "none",
  facts: { fullNode: "small", fullState },
});

const failureOf = (call: Promise<unknown>): Promise<CarillonError | null> =>
  call.then(() => null, (error) => error);

/** Calls `grow` in rounds, and returns the first refusal. */
async function fill(
  cluster: Cluster,
  each: number,
  grow: (n: number) => Promise<unknown>,
): Promise<CarillonError> {
  for (let round = 0; round < 100; round++) {
    const failures = await Promise.all(
      Array.from({ length: each }, (_, at) => failureOf(grow(round * each + at))),
    );
    await cluster.sleep(30);
    const failure = failures.find((one) => one !== null);
    if (failure) return failure;
  }
  throw new Error("Cannot fill the node: it refuses nothing");
}

const long = (prefix: string, n: number, length = 2_000): string => `${prefix}${n}`.padEnd(length, "k");
const fillKeys = (cluster: Cluster): Promise<CarillonError> =>
  fill(cluster, 50, (n) => cluster.node("large").kv.put(long("long/", n), ""));
const stateOf = async (cluster: Cluster, node = "small"): Promise<StateBytes> =>
  (await cluster.node(node).status()).memory!.stateBytes!;

slow.test("every node refuses growth of a full replica, also after its restart, until keys are deleted", async () => {
  await using cluster = await start();
  const jobs = cluster.node("large").log("jobs");
  await jobs.create({ consumers: ["old"] });
  await cluster.node("large").kv.put("old", "");
  const added = await cluster.node("large").kv.add("added/", "", { idempotencyKey: "once" });
  await fillKeys(cluster);
  await cluster.restart(["small"]);
  await cluster.settled();
  await cluster.sleep(300);

  for (const name of cluster.names) {
    const node = cluster.node(name);
    const log = node.log("jobs");
    for (
      const grow of [
        () => node.kv.put("new", ""),
        () => node.txn().put("new", "").put("x/new", "").commit(),
        () => node.log("new").create({ group: "main" }),
        () => log.consumer("new").take(),
        () => log.consumer("new").seek(0),
        () => log.append("later", { delayMs: 1_000 }),
      ]
    ) expect(await failureOf(grow())).toMatchObject(refused("keys"));
    expect((await node.txn().put("old", name).put(`x/${name}`, "").commit()).ok).toBe(true);
    expect(await node.kv.add("added/", "", { idempotencyKey: "once" })).toEqual({ ...added, replayed: true });
    await node.log(`in-rest-${name}`).create({ group: "rest" });
    await log.create({ consumers: ["old"] });
    await log.append("job");
    const { jobs: [job] } = await log.consumer("old").take();
    expect((await log.consumer("old").settle({ fail: [job!.id] })).lost).toEqual([]);
  }
  expect(await cluster.node("other").kv.get("x/new")).toBeNull();
  expect((await cluster.carillon("large", ["kv", "put", "new", "1"])).stderr).toContain(
    "try: carillon doctor",
  );
  expect((await cluster.carillon("large", ["doctor"])).stdout).toMatch(/small refuses new keys: .*\(keys 1/);
  expect(await (await fetch(`${cluster.url("small")}/metrics`)).text()).toMatch(
    /state_bytes\{kind="keys"\} \d{7}/,
  );

  await cluster.node("small").kv.deleteRange({ prefix: "long/" });
  await cluster.sleep(400);
  expect((await cluster.node("other").txn().put("new", "").put("x/new", "").commit()).ok).toBe(true);
});

slow.test("a delegate that is behind catches up before it takes a key for a new one", async () => {
  // Node `other` delegates to `small`, which learns of writes much later than their caller.
  await using cluster = await start({
    delayMs: (from, to) => from !== to && (from === 1 || to === 1) ? 80 : 0,
  });
  const write = (key: string) => cluster.node("other").txn().put(key, "").put("x/any", "").commit();
  using _noDelegate = spyOn(cluster.at("large").context.orderer.multiGroup, "timing").mockReturnValue(null);
  await write("warm");
  await fillKeys(cluster);
  // Like a write that was in flight when the node became full.
  using _ = spyOn(cluster.at("large").context.keySpace, "fullIndexOf").mockReturnValue(null);
  expect(await failureOf(write("new"))).toMatchObject(refused("keys"));
  await cluster.node("large").kv.put("new", "");
  expect((await write("new")).ok).toBe(true);
});

slow.test("etcd clients get etcd's error for a full store, and their leases are renewed and expire", async () => {
  await using cluster = await start();
  const { etcdUrl, kv } = cluster.node("large");
  const post = async (path: string, body: object): Promise<string> =>
    await (await fetch(`${etcdUrl}/v3/${path}`, { method: "POST", body: JSON.stringify(body) })).text();
  await post("lease/grant", { ID: "7", TTL: 3 });
  await post("kv/put", { key: btoa("k"), lease: "7" });
  await fillKeys(cluster);
  expect(await post("lease/grant", { TTL: 3 })).toContain("database space exceeded");
  expect(await post("kv/put", { key: btoa("new") })).toContain("database space exceeded");
  expect(await post("lease/keepalive", { ID: "7" })).toContain('"TTL":"3"');
  await until("the lease has expired", async () => await kv.get("etcd/keys/k") === null);
});

slow.test("the catalog fills a node that has none of the logs", async () => {
  await using cluster = await start();
  const log = (n: number) => cluster.node("other").log(long("log", n, 128));
  const failure = await fill(cluster, 200, (n) => log(n).create({ group: "rest" }));
  expect(failure).toMatchObject(refused("catalog"));
  expect(failure.message).toContain("Give that node more memory (node.memoryMb), or delete logs");
  await log(0).append("record");
  for (let at = 0; at < 1_500; at += 250) {
    await Promise.all(Array.from({ length: 250 }, (_, n) => log(at + n).delete()));
  }
  await until("there is room", async () => await failureOf(log(-1).create({ group: "rest" })) === null);
});

slow.test("unfinished jobs fill a node, and their queue can still be drained", async () => {
  await using cluster = await start();
  const log = cluster.node("large").log("jobs");
  await log.create({ consumers: ["idle", "c0", "c1", "c2", "c3", "c4", "c5"] });
  await cluster.node("large").log("apart").create({ group: "main" });
  await cluster.node("large").log("apart").append("job");
  expect((await cluster.carillon("large", ["log", "move", "rest", "apart"])).code).toBe(0);
  for (let n = 0; n < 8; n++) await log.appendAll(Array(1_000).fill("job"));
  const failure = await fill(cluster, 1, (n) => log.consumer(`c${n % 6}`).take({ limit: 1_000 }));
  expect(failure).toMatchObject({ ...refused("queues", "overloaded"), retryable: true });
  expect(await failureOf(log.append("job"))).toMatchObject(refused("queues"));
  expect(await failureOf(log.append("job", { idempotencyKey: "dead-letter 1" }))).toMatchObject(
    refused("queues"),
  );
  const apart = cluster.node("other").log("apart").consumer("worker");
  expect((await apart.settle({ fail: [(await apart.take()).jobs[0]!.id], failures: "jobs" })).lost).toEqual(
    [],
  );
  for (const offset of [0, 1]) {
    const { jobs } = await log.consumer("idle").take({ limit: 1_000 });
    expect(jobs.map((job) => job.offset)).toEqual([offset]);
    await log.consumer("idle").settle({ done: [jobs[0]!.id] });
  }
  // Retries always pass, so a consumer with a job in back-off gets only that one.
  const idle = log.consumer("idle");
  await idle.settle({ retry: [(await idle.take()).jobs[0]!.id], afterMs: 300 });
  expect(await failureOf(idle.take())).toMatchObject(refused("queues", "overloaded"));
  await cluster.sleep(400);
  expect((await idle.take()).jobs).toMatchObject([{ offset: 2, tries: 2 }]);
  for (const name of ["c0", "c1", "c2"]) await log.consumer(name).forget();
  await cluster.sleep(400);
  await log.append("job");
});

slow.test("a log is created with all of its consumers, or not at all", async () => {
  await using cluster = await start();
  const consumers = Array.from({ length: 64 }, (_, n) => long("c", n, 128));
  const failure = await fill(
    cluster,
    16,
    (n) => cluster.node("small").log(`queue${n}`).create({ group: "main", consumers }),
  );
  expect(failure).toMatchObject(refused("queues"));
});

slow.test("placed prefixes stop at half of the share, and can still return", async () => {
  await using cluster = await start();
  const place = (n: number, group = "rest") => cluster.node("other").place(`${long("t/", n, 1_000)}/`, group);
  const failure = await fill(cluster, 8, place);
  expect(failure.message).toContain("the table of key ranges of node small has used up its 1 MiB");
  await cluster.node("large").kv.put("new", "");
  expect((await place(0, "main")).group).toBe("main");
});

slow.test("a node without a disk refuses more data, but not its replacement", async () => {
  await using cluster = await start({ durability: "memory", hasPageCache: false });
  const { kv } = cluster.node("large");
  const value = new Uint8Array(256 << 10);
  await kv.put("short", "");
  await kv.put(long("present/", 0), "");
  expect(await fill(cluster, 2, (n) => kv.put(`value/${n}`, value))).toMatchObject(refused("values"));
  expect(await failureOf(kv.put("short", value))).toMatchObject(refused("values"));
  await kv.put("value/0", value);
  const txn = () =>
    Array.from({ length: 20 }).reduce<Txn>(
      (txn, _, n) => txn.delete(long("absent/", n, 40)),
      cluster.node("large").txn(),
    );
  expect(await failureOf(txn().put("short", "").commit({ idempotencyKey: "large record" }))).toMatchObject(
    refused("values"),
  );
  expect(await failureOf(txn().commit({ idempotencyKey: "frees nothing" }))).toMatchObject(refused("values"));
  await txn().commit();
  await cluster.node("large").txn().delete(long("present/", 0)).commit({ idempotencyKey: "frees a key" });
  expect(await failureOf(kv.put("new", "", { idempotencyKey: "dead-letter 1" }))).toMatchObject(
    refused("values"),
  );
  await kv.deleteRange({ prefix: "value/" });
  await until("there is room again", () => kv.put("short", value).catch(() => false), 2_000);
});

slow.test("a node that is short of memory drops the data files that it has cached", async () => {
  let resident = 0;
  await using cluster = await start({
    runtime: (runtime) => ({
      ...runtime,
      giveMemoryBack() {},
      resources: { ...runtime.resources, residentBytes: () => resident },
    }),
  });
  const { kv } = cluster.node("other");
  using dropped = spyOn(DataStore.prototype, "dropCaches");
  using released = spyOn(DataFile.prototype, "release");
  for (let n = 0; n < 17; n++) await kv.put(`x/${n}`, new Uint8Array(1 << 20));
  await cluster.sleep(2_000);
  expect([dropped.mock.calls.length, released.mock.calls.length]).toEqual([0, 0]);
  resident = 900 << 20;
  await until("a file is released", () => released.mock.calls.length > 0);
  expect((await kv.get("x/0"))!.bytes().length).toBe(1 << 20);
});

slow.test("parked commands refuse further ones until they are decided or blocked", async () => {
  await using cluster = await start({
    delayMs: (from, to) => from !== to && (from === 3 || to === 3) ? 60 : 0,
  });
  const node = cluster.node("large");
  const write = (n: number, bytes: number, options?: CallOptions) =>
    node.txn().put(`a/${n}`, new Uint8Array(bytes)).put(`x/${n}`, "").commit(options);
  const first = failureOf(write(0, 300 << 10));
  while ((await stateOf(cluster)).parked === 0) await cluster.sleep(1);
  const heal = cluster.partition(["other"]);
  await cluster.sleep(50);
  expect(await failureOf(write(1, 1, { timeoutMs: 100 }))).toMatchObject(refused("parked", "overloaded"));
  expect(await failureOf(node.kv.put("a/0", ""))).toMatchObject(refused("parked", "overloaded"));
  await node.kv.put("unrelated", "");
  await cluster.sleep(3_000);
  expect((await stateOf(cluster)).parked).toBeGreaterThan(512 << 10);
  expect((await node.txn().put("a/healthy", "").put("y/healthy", "").commit()).ok).toBe(true);
  heal();
  await first;
  await until("nothing is parked", async () => (await stateOf(cluster)).parked === 0);
  await cluster.sleep(400);
  expect((await write(1, 1)).ok).toBe(true);
});

/** A transaction that takes a fifth of the room for parked commands at node `small`. */
function wide(
  cluster: Cluster,
  node: string,
  n: number,
  options?: CallOptions,
): Promise<CarillonError | null> {
  const txn = cluster.node(node).txn().put(`x/${n}`, "");
  for (let key = 0; key < 200; key++) txn.delete(`a/${n}/${key}`);
  return failureOf(txn.commit(options));
}

const distant: ClusterOptions = { delayMs: (from, to) => from !== to && (from === 3 || to === 3) ? 60 : 0 };

slow.test("a burst of wide transactions waits for room, in turn", async () => {
  await using cluster = await start(distant);
  const order: number[] = [];
  const burst = Promise.all(
    Array.from({ length: 20 }, (_, n) => wide(cluster, "small", n).finally(() => order.push(n))),
  );
  let mostBytes = 0;
  await until("all have ended", async () => {
    mostBytes = Math.max(mostBytes, (await stateOf(cluster)).parked);
    return order.length === 20;
  });
  expect((await burst).filter((one) => one !== null)).toEqual([]);
  expect(mostBytes).toBeWithin(1, 1 << 20);
  expect(order.filter((n, at) => Math.abs(n - at) > 4)).toEqual([]);
});

slow.test("a wait for room ends at the deadline or by the signal, and nothing is written", async () => {
  await using cluster = await start(distant);
  const first = Promise.all(Array.from({ length: 12 }, (_, n) => wide(cluster, "small", n)));
  const stop = new AbortController();
  const late = wide(cluster, "small", 20, { timeoutMs: 50 });
  const cancelled = wide(cluster, "small", 21, { signal: stop.signal });
  const last = wide(cluster, "small", 22);
  expect(await late).toMatchObject(refused("parked", "overloaded"));
  stop.abort();
  expect(await cancelled).toMatchObject({ code: "cancelled", outcome: "none" });
  expect([...await first, await last].filter((one) => one !== null)).toEqual([]);
  expect((await cluster.node("other").kv.scan({ start: "x/20", end: "x/3" })).entries.map(({ key }) => key))
    .toEqual(["x/22"]);
});

slow.test("a transaction that has waited for room still obeys an inherited signal", async () => {
  await using cluster = await start(distant);
  const proposed = spyOn(cluster.at("small").context.commit, "propose");
  const first = Array.from({ length: 12 }, (_, n) => wide(cluster, "small", n));
  const stop = new AbortController();
  const cancelled = wide(cluster, "small", 20, stop);
  while (proposed.mock.calls.length <= first.length) await cluster.sleep(5);
  stop.abort();
  expect(await cancelled).toMatchObject({ code: "cancelled", outcome: "unknown" });
  await Promise.all(first);
});

slow.test("a burst also waits for room at another replica, but not for room for keys", async () => {
  await using cluster = await start(distant);
  const burst = (from: number) =>
    Promise.all(Array.from({ length: 12 }, (_, n) => wide(cluster, "large", from + n)));
  const first = burst(0);
  const { keySpace } = cluster.at("large").context;
  while (!keySpace.isShort) await cluster.sleep(1);
  expect([...await burst(20), ...await first].filter((one) => one !== null)).toEqual([]);

  await fillKeys(cluster);
  const txn = cluster.node("large").txn().put("x/new", "");
  for (let key = 0; key < 200; key++) txn.put(`new/${key}`, "");
  const sinceMs = cluster.at("large").context.mono();
  expect(await failureOf(txn.commit())).toMatchObject(refused("keys"));
  expect(cluster.at("large").context.mono() - sinceMs).toBeLessThan(50);
});

slow.test("deleted counters leave the cache of every replica alike", async () => {
  await using cluster = await start();
  const { kv } = cluster.node("large");
  await kv.increment("kept");
  for (let round = 0; round < 4; round++) {
    await Promise.all(Array.from({ length: 100 }, (_, n) => kv.increment(long(`count/${round}/`, n))));
    await kv.deleteRange({ prefix: "count/" });
  }
  await cluster.sleep(200);
  expect((await stateOf(cluster)).counters).toBeWithin(1, 256 << 10);
  const digestAt = (node: string) => cluster.at(node).context.replicas.digest()["main/txn"];
  expect(digestAt("large")).toBe(digestAt("small")!);
  expect((await kv.increment("kept")).value).toBe(2);
});
