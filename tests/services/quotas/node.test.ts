/** What counts towards a quota, and what passes when it is used up. */
import { expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { JobLog, JobTxn, Log } from "../../../services/api.ts";
import { measureUsage } from "../../../services/call/quotas/measure.ts";
import { packed, sumOf } from "../../edge/protocols/facades/deno/kit.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { burst, limit, outcomeOf, startAlone } from "./kit.ts";

async function expectExact(cluster: Cluster, prefix = "t/1/"): Promise<void> {
  const { context } = cluster.at("a");
  const account = context.quotas.ledgerOf(1)!.accountOf(prefix);
  await account.counting;
  await account.readTrimmed(context.replicas);
  account.measureLogs(context.replicas);
  const { keys, bytes, keyMemory } = account.used;
  expect({ keys, bytes, keyMemory, logs: account.usage("logs") }).toEqual(
    await measureUsage(context, 1, prefix),
  );
  context.quotas.ledgerOf(1)!.sweep();
  expect(account.isIdle).toBe(true);
}

test("the counters equal a fresh count after every kind of change", async () => {
  await using cluster = await startAlone();
  await limit(cluster, { keys: 100 });
  await limit(cluster, { keys: 100 }, "t/");
  const node = cluster.node("a");
  const [{ kv }, log] = [node, node.log("t/1/log")];
  for (
    const change of [
      () => burst(20, (n) => kv.put(`t/${n % 2}/${n}`, "v".repeat(n))),
      () => kv.put("t/1/1", "longer", { ttlMs: 500 }),
      () => kv.put("t/1/3", "vvv", { ttlMs: 500 }),
      () => kv.put("t/1/3", "vvv"),
      () => cluster.sleep(1_000),
      () => node.txn().delete("t/1/5").put("t/1/new", { json: 1 }).sum("t/1/sum", 7).commit(),
      () => kv.deleteRange({ start: "t/1/1", end: "t/1/2" }),
      () => log.create({ consumers: ["c"] }),
      () => burst(9, () => log.append("v".repeat(20_000))),
      () => log.append("later", { delayMs: 60_000 }),
      async () =>
        log.consumer("c").settle({ fail: [(await log.consumer("c").take({ limit: 3 })).jobs[0]!.id] }),
      () => log.trim(1, { insist: true }),
      () => log.delete({ insist: true }),
      () => log.create().then(() => log.append("again")),
    ]
  ) {
    await change();
    for (const prefix of ["t/", "t/1/"]) await expectExact(cluster, prefix);
  }
});

test("a large tenant is counted in steps while it changes, and its writes keep their order", async () => {
  await using cluster = await startAlone();
  const { kv } = cluster.node("a");
  for (let n = 0; n < 9; n++) await burst(1_000, (at) => kv.put(`t/1/${n}/${at}`, ""));
  await limit(cluster, { keys: 9_001 });
  const { context } = cluster.at("a");
  expect(context.quotas.ledgerOf(1)!.accountOf("t/1/").counting).not.toBeNull();
  const { machine, replica } = context.replicas.kv(1);
  // The count has passed the first, and has yet to reach the second.
  for (const key of ["t/1/0/0", "t/1/8/999"]) machine.erase(replica.applied, key);
  await Promise.all([kv.put("t/1/brief", ""), kv.delete("t/1/brief")]);
  expect(await kv.get("t/1/brief")).toBeNull();
  await expectExact(cluster);
  expect(await burst(5, (n) => kv.put(`t/1/new${n}`, ""))).toEqual({ ok: 3, keys: 2 });
});

test("a replica counts anew when its state is replaced or an account is evicted, and not at all without rules", async () => {
  await using cluster = await startAlone();
  const { kv, admin } = cluster.node("a");
  const { replicas, quotas } = cluster.at("a").context;
  const { machine, replica } = replicas.kv(1);
  await limit(cluster, { keys: 2 });
  const fill = (name: string) => burst(3, (n) => kv.put(`t/1/${name}${n}`, ""));
  expect(await fill("a")).toEqual({ ok: 2, keys: 1 });
  quotas.ledgerOf(1)!.evict(1);
  expect([quotas.ledgerOf(1)!.size, await fill("b")]).toEqual([0, { keys: 3 }]);
  machine.clear(replica.applied, replicas.log(1).machine.files);
  expect(await fill("c")).toEqual({ ok: 2, keys: 1 });
  await admin.deleteQuota("t/*/");
  await cluster.sleep(200);
  expect([await fill("d"), machine.footprints.observer]).toEqual([{ ok: 3 }, null]);
});

test("a tenant above its quota can do everything that adds nothing", async () => {
  await using cluster = await startAlone();
  const node = cluster.node("a");
  const [{ kv }, log] = [node, node.log("t/1/jobs")];
  await log.create({ consumers: ["c"] });
  await burst(3, () => log.append("job"));
  await kv.put("t/1/key", "value");
  await kv.increment("t/1/count");
  const added = await kv.add("t/1/", "", { idempotencyKey: "once" });
  const lock = await kv.lock("t/1/lock", { ttlMs: 1_000 });
  await limit(cluster, { keys: 1, bytes: 1, keyMemory: 1, logs: 1 });

  await cluster.sleep(1_500);
  expect(lock.signal.aborted).toBe(false);
  await lock.release();
  await kv.put("t/1/key", "other");
  await kv.increment("t/1/count");
  expect((await kv.insert("t/1/key", "")).ok).toBe(false);
  expect(await kv.add("t/1/", "", { idempotencyKey: "once" })).toEqual({ ...added, replayed: true });
  expect(await outcomeOf(kv.put("t/1/key", "", { ttlMs: 1_000 }))).toBe("keyMemory");
  expect(await outcomeOf(log.consumer("new").take())).toBe("keyMemory");
  await log.create({ consumers: ["c"] });
  const [done, fail, retry] = (await log.consumer("c").take({ limit: 3 })).jobs.map(({ id }) => [id]);
  expect((await log.consumer("c").settle({ done: done!, fail: fail!, retry: retry! })).lost).toEqual([]);
  expect((await node.log("t/1/jobs-failed").info()).next).toBe(1);
  await kv.delete("t/1/key");
  await log.delete({ insist: true });
});

test("a deletion makes room once, and a condition that fails now excuses nothing", async () => {
  await using cluster = await startAlone();
  await limit(cluster, { keys: 1, bytes: 100 });
  const node = cluster.node("a");
  await node.kv.put("t/1/old", "");
  expect(await burst(5, (n) => node.txn().delete("t/1/old").put(`t/1/${n}`, "").commit())).toEqual({
    ok: 1,
    keys: 4,
  });
  const calls = [node.kv.delete("t/1/0"), node.kv.insert("t/1/0", "v".repeat(100))];
  expect(await Promise.all(calls.map(outcomeOf))).toEqual(["ok", "bytes"]);
});

test("a tenant's own rule overrides the pattern, and a rule around all tenants applies too", async () => {
  await using cluster = await startAlone();
  const fill = (id: number) => burst(6, (n) => cluster.node("a").kv.put(`t/${id}/${n}`, ""));
  await limit(cluster, { keys: 2 });
  expect(await fill(1)).toEqual({ ok: 2, keys: 4 });
  await limit(cluster, { keys: 4 }, "t/1/");
  expect(await fill(1)).toEqual({ ok: 4, keys: 2 });
  await limit(cluster, { keys: 5 }, "t/");
  expect(await fill(2)).toEqual({ ok: 1, keys: 5 });
});

test("leases and dead letters cannot grow without a bound", async () => {
  await using cluster = await startAlone();
  await limit(cluster, { bytes: 1_000_000, keyMemory: 10_000 });
  const node = cluster.node("a");
  const [many, large] = [node.log("t/1/jobs"), node.log("t/2/jobs")];
  for (const log of [many, large]) await log.create({ consumers: ["c"] });
  await burst(1_000, () => many.append(""));
  let outcome = "ok";
  for (let n = 0; n < 30 && outcome === "ok"; n++) {
    outcome = await outcomeOf(many.consumer("c").take({ limit: 500 }));
  }
  expect(outcome).toBe("overloaded");
  expect((await measureUsage(cluster.at("a").context, 1, "t/1/")).keyMemory).toBeWithin(70_000, 76_000);

  await large.append("v".repeat(900_000));
  const outcomes: string[] = [];
  for (let n = 0; n < 6; n++) {
    await large.consumer("c").seek(0);
    const { jobs: [job] } = await large.consumer("c").take();
    outcomes.push(await outcomeOf(large.consumer("c").settle({ fail: [job!.id] })));
  }
  expect(outcomes).toEqual(["ok", "ok", "ok", "ok", "ok", "bytes"]);
});

slow.test("delays count for each consumer, and jobs in back-off have a bound", async () => {
  await using cluster = await startAlone();
  await limit(cluster, { keyMemory: 20_000 });
  const [delayed, retried] = [1, 2].map((id) => cluster.node("a").log(`t/${id}/jobs`)) as [Log, Log];
  const memoryOf = async (prefix: string) =>
    (await measureUsage(cluster.at("a").context, 1, prefix)).keyMemory;
  await delayed.create({ consumers: ["a", "b", "c"] });
  expect(await burst(100, () => delayed.append("", { delayMs: 60_000 }))).toHaveProperty("keyMemory");
  expect(await memoryOf("t/1/")).toBeWithin(19_000, 23_000);
  expect(await outcomeOf(delayed.consumer("d").take())).toBe("keyMemory");

  await retried.create({ consumers: ["c"] });
  await burst(3_000, () => retried.append(""));
  const postponeAll = async (): Promise<void> => {
    for (let jobs; ({ jobs } = await retried.consumer("c").take({ limit: 500 })).jobs.length > 0;) {
      await retried.consumer("c").settle({ retry: jobs.map(({ id }) => id), afterMs: 3_600_000 });
    }
  };
  expect(await outcomeOf(postponeAll())).toBe("overloaded");
  expect(await memoryOf("t/2/")).toBeWithin(165_000, 175_000);
});

test("accounts stay exact while their table grows and others are evicted", async () => {
  await using cluster = await startAlone();
  await limit(cluster, { keys: 5 });
  for (const expected of [{ ok: 450 }, { ok: 300, keys: 150 }]) {
    const put = (n: number) => cluster.node("a").kv.put(`t/${Math.floor(n / 3)}/${expected.ok}-${n}`, "");
    expect(await burst(450, put)).toEqual(expected);
    cluster.at("a").quotas.ledgerOf(1)!.evict(50);
  }
  for (let id = 0; id < 150; id++) await expectExact(cluster, `t/${id}/`);
  expect(cluster.at("a").quotas.ledgerOf(1)!.size).toBe(150);
});

test("an account that is reduced to its row still follows keys, logs and rules", async () => {
  await using cluster = await startAlone();
  await limit(cluster, { keys: 2 });
  const { quotas, forRestore } = cluster.at("a");
  const { kv } = cluster.node("a");
  for (let id = 0; id < 70; id++) await kv.put(`t/${id}/key`, "");
  expect(quotas.accountBytes).toBeLessThan(70 * 200);
  expect(await burst(3, (n) => kv.put(`t/1/${n}`, ""))).toEqual({ ok: 1, keys: 2 });
  await forRestore.kv.put("t/2/more", "");
  await forRestore.log("t/2/log").create();
  await forRestore.log("t/2/log").append("record");
  await expectExact(cluster, "t/2/");
  await limit(cluster, { keys: 1 });
  expect(await outcomeOf(kv.put("t/3/more", ""))).toBe("keys");
});

test("accounts stay within their share of memory", async () => {
  await using cluster = await startAlone({ serviceLimits: { quotaBytes: 10_000 } });
  await limit(cluster, { keys: 1 });
  const [node, { quotas }] = [cluster.node("a"), cluster.at("a")];
  await node.log("t/0/log").create();
  for (const outcome of ["ok", "keys"]) {
    for (let id = 0; id < 100; id++) {
      expect(await outcomeOf(node.kv.put(`t/${id}/${outcome}`, ""))).toBe(outcome);
    }
  }
  expect(quotas.accountBytes).toBeLessThan(10_500);
  await expectExact(cluster, "t/0/");
  expect(quotas.logBytes).toBe(150);
});

test("a schedule stops at the limit, and a write beside an acknowledgement is checked", async () => {
  await using cluster = await startAlone();
  await limit(cluster, { bytes: 3_500 });
  const node = cluster.node("a");
  const [log, value] = [node.log("t/1/jobs") as JobLog, "v".repeat(1_000)];
  await log.create();
  await log.schedule("tick", { everyMs: 1_000 }, value);
  await cluster.sleep(6_000);
  expect((await log.info()).next).toBe(2);
  const { jobs: [job] } = await log.consumer("c").take();
  expect(await outcomeOf((node.txn() as JobTxn).done(job!).put("t/1/result", value).commit())).toBe("bytes");
  expect((await (node.txn() as JobTxn).done(job!).commit()).ok).toBe(true);
});

test("long content types of records count, also after a restart, until they are trimmed", async () => {
  await using cluster = await startAlone({ durability: "sync" });
  await limit(cluster, { bytes: 100_000 });
  const log = () => cluster.node("a").log("t/1/log");
  const fill = () =>
    burst(500, () => log().append({ bytes: new Uint8Array(0), type: "a/".padEnd(250, "b") }));
  await log().create();
  expect(await fill()).toEqual({ ok: 399, bytes: 101 });
  await cluster.restart(["a"]);
  await cluster.settled();
  expect(await fill()).toEqual({ bytes: 500 });
  await log().trim(399, { insist: true });
  expect(await fill()).toEqual({ ok: 399, bytes: 101 });
});

test("both adapters obey quotas", async () => {
  await using cluster = await startAlone({ options: () => ({ etcd: { host: "127.0.0.1", port: 2_371 } }) });
  const node = cluster.node("a");
  const etcd = async (path: string, body: object): Promise<string> =>
    await (await fetch(`${node.etcdUrl}/v3/${path}`, { method: "POST", body: JSON.stringify(body) })).text();
  await limit(cluster, { keys: 1 }, "etcd/keys/*/");
  await etcd("lease/grant", { ID: "7", TTL: 30 });
  for (const key of ["a/1", "a/1", "b/1"]) {
    expect(await etcd("kv/put", { key: btoa(key), lease: "7" })).toContain("revision");
  }
  expect(await etcd("kv/put", { key: btoa("a/2") })).toContain("database space exceeded");
  await limit(cluster, { keys: 1, bytes: 1 }, "etcd/");
  expect(await etcd("lease/grant", { TTL: 30 })).toContain("database space exceeded");
  expect(await etcd("lease/keepalive", { ID: "7" })).toContain('"TTL":"30"');
  expect(await etcd("lease/revoke", { ID: "7" })).toContain("revision");

  await limit(cluster, { keys: 1 }, "deno/*/");
  const sum = (key: string) =>
    node.fetch(
      new Request("http://localhost/v1/deno/app/atomic_write", {
        method: "POST",
        body: sumOf(packed(key), 1),
      }),
    );
  expect([(await sum("a")).status, (await sum("a")).status]).toEqual([200, 200]);
  expect(await (await sum("b")).text()).toContain("uses 1 of its quota of 1 keys");
});

test("a restore passes, and what it has written counts", async () => {
  await using cluster = await startAlone();
  const directory = mkdtempSync(join(tmpdir(), "carillon-quotas-"));
  using _ = { [Symbol.dispose]: () => rmSync(directory, { recursive: true }) };
  const file = join(directory, "all.carillon");
  const node = cluster.node("a");
  await burst(3, (n) => node.kv.put(`t/1/${n}`, ""));
  await burst(2, (n) => node.log(`t/1/${n}`).create().then(() => node.log(`t/1/${n}`).append("record")));
  await limit(cluster, { keys: 1, bytes: 1, logs: 1 });
  expect(await cluster.carillon("a", ["backup", "save", file])).toMatchObject({ code: 0 });
  await node.kv.deleteRange({ prefix: "t/" });
  await burst(2, (n) => node.log(`t/1/${n}`).delete({ insist: true }));
  expect(await cluster.carillon("a", ["backup", "restore", file])).toMatchObject({ code: 0 });
  expect(await node.kv.put("t/1/new", "").catch((error) => error.facts.usage)).toBe(3);
  expect((await node.log("t/1/1").info()).next).toBe(1);
});
