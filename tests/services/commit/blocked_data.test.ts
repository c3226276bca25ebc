/** What a region can still do while one key and one log are blocked, and what its errors name. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { Jobs } from "../../../services/api.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";

/** n1 has the keys before "b". It lacks the configuration group's quorum once it is cut off. */
async function startRegions(): Promise<Cluster> {
  const groups = [{ to: "b" }, { from: "b" }].map((range, index) => (
    { name: "ab"[index]!, acceptors: [`n${index + 1}`], learners: [`n${index + 1}`], keys: [range] }
  ));
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }], groups }));
  const cluster = await Cluster.start(topology, { delayMs: (from, to) => from === to ? 0 : 20 });
  await cluster.settled();
  await cluster.node(1).log("a/m").create({ group: "a", retention: { ageMs: 8_000 } });
  await cluster.node(1).log("a/m").append("old");
  return cluster;
}

/** Blocks the keys a/m and a/secret, the log a/m, and the messages of group a. */
async function block(cluster: Cluster): Promise<void> {
  const node = cluster.node(1);
  await node.txn().put("a/m", "old").put("b", "").commit();
  await cluster.sleep(500);
  cluster.partition([2]);
  node.txn().put("a/secret", "").put("a/m", "new").append("a/m", "new").put("b", "")
    .commit({ idempotencyKey: "first" }).catch(() => {});
  node.multicast(["a", "b"], "").catch(() => {});
  await cluster.sleep(11_000);
  expect(cluster.at(1).blocked()).toMatchObject([{ by: ["b"], logs: ["a/m"], messages: true }]);
}

test("retention continues in the other logs", async () => {
  await using cluster = await startRegions();
  const logs = ["a/a", "a/z"].map((name) => cluster.node(1).log(name));
  for (const log of logs) await log.create({ group: "a", retention: { records: 2 } });
  await block(cluster);
  for (const log of logs) await log.appendAll(["1", "2", "3", "4", "5"]);
  await cluster.sleep(12_000);
  for (const log of logs) expect((await log.info()).first).toBe(3);
});

test("reports and quotas omit no acknowledged write without saying so", async () => {
  await using cluster = await startRegions();
  const [node, other] = [cluster.node(1), cluster.node(2)];
  await node.admin.setQuota("a/", { keys: 2 });
  await node.log("a/m").consumer("worker").seek(0);
  for (const key of ["a/1", "a/2"]) await node.txn().put(key, "").put("b", "").commit();
  await cluster.sleep(500);
  // Group a gets b's vote, but never learns that b is prepared.
  const committed = other.txn().delete("a/1").append("a/m", "new").put("b", "").commit();
  const { parking } = cluster.at(1).context.replicas.kv(1).replica;
  while (![...parking.all].some(({ stage }) => stage.result !== null)) await cluster.sleep(1);
  const heal = cluster.cutOneWay([2], [1]);
  expect(await committed).toMatchObject({ ok: true });
  await cluster.sleep(11_000);
  expect(cluster.at(1).blocked()).toMatchObject([{ by: ["b"], logs: ["a/m"] }]);

  const session = { consistency: "session", after: (await committed).position } as const;
  const cases: [() => Promise<unknown>, string][] = [
    [() => node.usage("a/"), "a key in this range"],
    [() => node.usage("a/m"), "a log with this prefix"],
    [() => node.logs(session), 'log "a/m"'],
    [() => node.kv.put("a/3", ""), "a key in this range"],
  ];
  for (const [call, data] of cases) {
    const { code, message } = await failure(call());
    expect([code, message]).toEqual(["no-quorum", expect.stringContaining(`on ${data} waits for group b`)]);
  }
  await node.kv.put("a/2", "fits");
  expect(await node.usage("a/2")).toMatchObject({ keys: 1 });
  expect(await node.usage("a/", { local: true })).toMatchObject({ keys: 2 });
  expect(await node.logs({ consistency: "local" })).toMatchObject([{ next: 1 }]);
  expect(await node.queues()).toMatchObject({ consumers: [{ log: "a/m" }], unconfirmed: true });

  heal();
  await cluster.sleep(5_000);
  expect(await node.usage("a/")).toMatchObject({ keys: 1 });
  expect(await node.logs()).toMatchObject([{ next: 2 }]);
  await node.kv.put("a/3", "");
});

test("a list of queues waits for a parked job", async () => {
  await using cluster = await startRegions();
  const queue = cluster.node(1).log("a/m");
  await queue.consumer("worker").seek(0);
  cluster.node(2).txn().append("a/m", "new").put("b", "").commit().catch(() => {});
  const { parking } = cluster.at(1).context.replicas.kv(1).replica;
  while (parking.isEmpty) await cluster.sleep(1);
  expect((await cluster.node(1).queues()).consumers).toMatchObject([{ waiting: 2 }]);
});

test("a page that is full before a blocked key is served", async () => {
  await using cluster = await startRegions();
  const { kv } = cluster.node(1);
  for (const key of ["a/a", "a/b", "a/y", "a/z"]) await kv.put(key, "");
  await block(cluster);
  for (const [reverse, keys] of [[false, ["a/a", "a/b"]], [true, ["a/z", "a/y"]]] as const) {
    const scan = { prefix: "a/", reverse };
    const { entries, cursor } = await kv.scan({ ...scan, limit: 2 });
    expect(entries.map(({ key }) => key)).toEqual([...keys]);
    for (const more of [{ limit: 3 }, { limit: 1, cursor: cursor! }]) {
      expect((await failure(kv.scan({ ...scan, ...more }))).facts).toMatchObject({ groups: ["b"] });
    }
  }
});

test("other keys expire and are watched, and other queues run their schedules and jobs", async () => {
  await using cluster = await startRegions();
  const node = cluster.node(1);
  const queue = node.log("a/z");
  for (const name of ["a/z", "a/dead"]) await node.log(name).create({ group: "a" });
  for (const name of ["a/m", "a/z"]) {
    await (node as unknown as Jobs).log(name).schedule("tick", { everyMs: 1_000 }, "");
  }
  await node.kv.put("a/secret", "", { ttlMs: 2_000 });
  await block(cluster);
  const events = node.kv.watch({ key: "a/z" })[Symbol.asyncIterator]();
  expect((await events.next()).value).toMatchObject({ kind: "caught-up" });
  await node.kv.put("a/z", "", { ttlMs: 1_000 });
  expect([(await events.next()).value, (await events.next()).value])
    .toMatchObject([{ kind: "put" }, { kind: "delete" }]);
  await events.return?.();
  const { next } = await queue.info();
  await cluster.sleep(3_000);
  expect((await queue.info()).next).toBe(next + 3);
  const jobs = queue.consume("worker", { failures: "a/dead" });
  await (await jobs.next()).value!.done();
  await (await jobs.next()).value!.fail("bad");
  await jobs.return?.();
  expect((await node.queues()).consumers).toMatchObject([{ log: "a/z", done: 1, deadLetters: 1 }]);
  expect((await node.logs({ consistency: "local" })).map(({ name }) => name))
    .toEqual(["a/dead", "a/m", "a/z"]);
});

test("an error names the group, and only what the call itself addresses", async () => {
  await using cluster = await startRegions();
  await block(cluster);
  const node = cluster.node(1);
  const cases: [() => Promise<unknown>, string, object][] = [
    [() => node.kv.get("a/m"), 'key "a/m"', { key: "a/m" }],
    [() => node.txn().put("a/free", "").put("a/m", "").commit(), 'key "a/m"', { key: "a/m" }],
    [() => node.kv.put("a/m", "", { idempotencyKey: "first" }), 'key "a/m"', { key: "a/m" }],
    [() => node.kv.put("a/free", "", { idempotencyKey: "first" }), "the same data", {}],
    [() => node.log("a/m").append(""), 'log "a/m"', { log: "a/m" }],
    [() => node.log("a/m").read(), 'log "a/m"', { log: "a/m" }],
    [() => node.multicast(["a"], ""), "the group's messages", { messages: true }],
    [() => node.kv.deleteRange({ prefix: "a/" }), "a key in this range", {}],
  ];
  for (const [call, data, named] of cases) {
    const { message, facts: { groups, key, log, messages } } = await failure(call());
    expect(message).toContain(`an earlier command on ${data} waits for group b, which does not respond`);
    expect(message).not.toContain("secret");
    expect({ groups, key, log, messages } as object).toEqual({ groups: ["b"], ...named });
  }
});

test("a withdrawn transaction names the key for which it has waited", async () => {
  await using cluster = await startRegions();
  const node = cluster.node(1);
  await node.txn().put("a", "").put("b", "").commit();
  cluster.partition([2]);
  node.txn().put("a/secret", "").put("a/4", "").put("b", "").commit().catch(() => {});
  await cluster.sleep(200);
  const wide = node.txn().put("a/1", "").put("a/2", "").put("a/3", "").put("a/4", "").put("a/5", "");
  expect((await failure(wide.commit())).facts).toMatchObject({ key: "a/4", groups: ["b"] });
});

test("a queue whose dead-letter log is blocked keeps its failed jobs, and hands out the others", async () => {
  await using cluster = await startRegions();
  const queue = cluster.node(1).log("a/z");
  await queue.create({ group: "a" });
  await queue.appendAll(["spent", "failing", "good"]);
  const taking = { failures: "a/m", maxTries: 1, leaseMs: 5_000 };
  await queue.consumer("worker").take({ ...taking, limit: 1 });
  await block(cluster);
  const { jobs } = await queue.consumer("worker").take({ ...taking, limit: 3, leaseMs: 1_000 });
  expect(jobs.map((job) => job.text())).toEqual(["failing", "good"]);
  const errors: Error[] = [];
  const other = queue.consume("other", { failures: "a/m", onError: (error) => errors.push(error) });
  const failed = (await other.next()).value!.fail("bad");
  expect(await Promise.race([failed, cluster.sleep(1_000).then(() => "waits")])).toBeUndefined();
  expect(errors).toMatchObject([{ facts: { log: "a/m", groups: ["b"] } }]);
  await other.return?.();
  expect(await queue.consumer("other").info()).toMatchObject({ waiting: 3, deadLetters: 0 });
});
