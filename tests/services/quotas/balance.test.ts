/** A quota refuses a write only for a resource that it increases on balance, and a deletion pays only once. */
import { describe, expect, test } from "bun:test";
import type { JobTxn, Txn } from "../../../services/api.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { burst, limit, outcomeOf, start, startAlone } from "./kit.ts";

const text = (length: number): string => "v".repeat(length);
const exhausted = { keys: 1, bytes: 1, keyMemory: 1, logs: 1 };

async function fill(cluster: Cluster, count = 4): Promise<void> {
  await burst(count, (n) => cluster.node("a").kv.put(`t/1/old/${n}`, text(1_000)));
  await cluster.node("a").log("t/1/events").create();
}

const writes: Record<string, readonly [string, (txn: Txn) => { commit(): Promise<unknown> }]> = {
  "a deletion with an event": ["ok", (txn) => txn.delete("t/1/old/0").append("t/1/events", "deleted")],
  "a rename": ["ok", (txn) => txn.delete("t/1/old/0").put("t/1/new/0", text(1_000))],
  "a shrinking overwrite with an event": [
    "ok",
    (txn) => txn.put("t/1/old/0", "").append("t/1/events", text(900)),
  ],
  "a range deletion with new keys": [
    "ok",
    (txn) => txn.deleteRange({ prefix: "t/1/old/" }).put("t/1/a", text(1_500)).put("t/1/b", text(1_500)),
  ],
  "a range that is replaced": [
    "ok",
    (txn) => txn.deleteRange({ prefix: "t/1/old/" }).put("t/1/old/0", text(4_000)),
  ],
  "a deletion with a new counter": ["ok", (txn) => txn.delete("t/1/old/0").sum("t/1/n", 1)],
  "a rename that adds a byte": ["bytes", (txn) => txn.delete("t/1/old/0").put("t/1/new/0", text(1_001))],
  "one key for two": ["keys", (txn) => txn.delete("t/1/old/0").put("t/1/a", "").put("t/1/b", "")],
  "a rename that adds a TTL": [
    "keyMemory",
    (txn) => txn.delete("t/1/old/0").put("t/1/new/0", "", { ttlMs: 9_000 }),
  ],
  "the deletion of a missing key": ["bytes", (txn) => txn.delete("t/1/none").append("t/1/events", "")],
  "the deletion of another tenant's key": ["bytes", (txn) => txn.delete("t/2/key").append("t/1/events", "")],
  "a key that is deleted in three ways": [
    "bytes",
    (txn) =>
      txn.delete("t/1/old/0").deleteRange({ start: "t/1/old/0", end: "t/1/old/1" }).deleteRange({
        start: "t/1/old/0",
        end: "t/1/old/1",
      })
        .append("t/1/events", text(1_500)),
  ],
  "a key that is deleted and put back": [
    "bytes",
    (txn) =>
      txn.deleteRange({ start: "t/1/old/0", end: "t/1/old/1" }).put("t/1/old/0", text(1_000)).append(
        "t/1/events",
        "",
      ),
  ],
};

test.each(Object.entries(writes))("above every limit: %s", async (_, [outcome, build]) => {
  await using cluster = await startAlone();
  await fill(cluster);
  await cluster.node("a").kv.put("t/2/key", text(1_000));
  await limit(cluster, exhausted);
  expect(await outcomeOf(build(cluster.node("a").txn()).commit())).toBe(outcome);
});

test("above the limit, an acknowledgement with effects and a revert pass if they free more than they add", async () => {
  await using cluster = await startAlone();
  const node = cluster.node("a");
  const { position } = await node.txn().put("t/1/doc/a", text(100)).commit();
  await node.txn().delete("t/1/doc/a").put("t/1/doc/b", text(1_000)).commit();
  await fill(cluster);
  await node.log("t/1/events").append("job");
  const { jobs: [job] } = await node.log("t/1/events").consumer("c").take();
  await limit(cluster, exhausted);
  expect((await (node.txn() as JobTxn).done(job!).delete("t/1/old/0").put("t/1/result", "").commit()).ok)
    .toBe(true);
  expect(await node.kv.revert({ prefix: "t/1/doc/" }, position)).toMatchObject({ recreated: 1, deleted: 1 });
});

test("above the limit, etcd's keys can shrink and be renamed, with their leases", async () => {
  await using cluster = await startAlone({ options: () => ({ etcd: { host: "127.0.0.1", port: 2_371 } }) });
  const etcd = async (path: string, body: object): Promise<boolean> =>
    (await fetch(`${cluster.node("a").etcdUrl}/v3/${path}`, { method: "POST", body: JSON.stringify(body) }))
      .ok;
  const entry = (key: string, length: number) => ({ key: btoa(key), value: btoa(text(length)), lease: "7" });
  const rename = (from: object, to: object) =>
    etcd("kv/txn", { success: [{ request_delete_range: from }, { request_put: to }] });
  await etcd("lease/grant", { ID: "7", TTL: 30 });
  for (const key of ["a", "a", "b"]) await etcd("kv/put", entry(key, 100));
  await limit(cluster, exhausted, "etcd/");
  expect([
    await etcd("kv/put", entry("a", 100)),
    await etcd("kv/put", entry("a", 101)),
    await rename({ key: btoa("b") }, entry("c", 101)),
    await rename({ key: btoa("b") }, entry("c", 100)),
    await rename({ key: btoa("a"), range_end: btoa("d") }, { ...entry("e", 200), lease: "0" }),
  ]).toEqual([true, false, false, true, true]);
});

test("above the limit, concurrent writes use a deletion once, and those of different keys all pass", async () => {
  await using cluster = await startAlone();
  const node = cluster.node("a");
  await fill(cluster, 500);
  await limit(cluster, { keys: 2 });
  const rename = (from: string, to: string) => node.txn().delete(`t/1/${from}`).put(`t/1/${to}`, "").commit();
  expect(await burst(500, (n) => rename(`old/${n}`, `new/${n}`))).toEqual({ ok: 500 });
  expect(await burst(5, (n) => rename("new/0", `again/${n}`))).toEqual({ ok: 1, keys: 4 });
  const ranged = (n: number) =>
    node.txn().deleteRange({ prefix: "t/1/again/" }).put(`t/1/r/${n}`, "").commit();
  expect(await burst(5, ranged)).toEqual({ ok: 1, keys: 4 });
  const overwrite = [rename("new/1", "moved"), node.kv.put("t/1/new/1", "")];
  expect(await Promise.all(overwrite.map(outcomeOf))).toEqual(["ok", "keys"]);
  // The first frees nothing, so the second may.
  const failing = node.txn().check("t/1/moved", null).delete("t/1/new/2").put("t/1/never", "").commit();
  expect((await Promise.all([failing, rename("new/2", "second")])).map(({ ok }) => ok)).toEqual([
    false,
    true,
  ]);
  expect((await node.usage("t/1/")).keys).toBe(500);
});

slow.test("races between nodes take a tenant only a margin further, and then plain deletions help", async () => {
  await using cluster = await start();
  const [a, b] = [cluster.node("a"), cluster.node("b")];
  await fill(cluster, 40);
  await limit(cluster, { keys: 2 });
  const rename = (node: typeof a, from: string, to: string) =>
    node.txn().delete(`t/1/${from}`).put(`t/1/${to}`, "").commit();
  for (let n = 0; n < 39; n++) {
    await Promise.allSettled([
      rename(a, `old/${n}`, `a/${n}`),
      n % 2 ? rename(b, `old/${n}`, `b/${n}`) : b.kv.put(`t/1/old/${n}`, ""),
    ]);
    await cluster.sleep(20);
  }
  expect((await a.usage("t/1/")).keys).toBe(40 + 2 + 8 + 1);
  await expect(rename(a, "old/39", "last")).rejects.toThrow(/grown too far beyond it.*Delete keys/);
  await a.kv.delete("t/1/a/0");
  expect(await outcomeOf(rename(a, "old/39", "last"))).toBe("ok");
});

describe.each(["a", "c", "far"])("through node %s", (name) => {
  slow.test("a transaction uses in one shard what it frees in another, but not in another region", async () => {
    await using cluster = await start();
    const node = cluster.node(name);
    await fill(cluster, 9);
    await node.place("t/1/old/", "shard");
    await node.place("t/1/us/", "us");
    await node.kv.put("t/1/us/key", text(1_000));
    await limit(cluster, exhausted);
    const move = (from: string, to: string, length = 900, options = {}) =>
      outcomeOf(node.txn().delete(`t/1/${from}`).put(`t/1/${to}`, text(length)).commit(options));
    expect([
      await move("old/0", "new/0"),
      await move("new/0", "old/0", 900, { idempotencyKey: "once" }),
      await move("old/1", "new/1", 1_001),
      await move("us/key", "new/1"),
    ]).toEqual(["ok", "ok", "bytes", "keys"]);
    const outcomes = await Promise.all(["a", "b", "c", "d"].map((to) => move("old/2", to)));
    expect(outcomes.sort()).toEqual(["keys", "keys", "keys", "ok"]);
    const cleared = node.txn().deleteRange({ prefix: "t/1/old/" }).append("t/1/events", text(5_000));
    expect(await outcomeOf(cleared.commit())).toBe("ok");
  });
});

slow.test(
  "a transaction that has waited too long for its turn at another shard passes when it is tried again",
  reaching(["quota: a transaction uses room from another shard"], async () => {
    await using cluster = await start();
    const node = cluster.node("far");
    await fill(cluster, 3);
    await node.place("t/1/old/", "shard");
    await limit(cluster, exhausted);
    const move = (n: number) => node.txn().delete(`t/1/old/${n}`).put(`t/1/new/${n}`, "").commit();
    const { balancing } = cluster.at("far").context.quotas;
    balancing.set("t/1/", cluster.sleep(3_000));
    await expect(move(0)).rejects.toMatchObject({ code: "overloaded", outcome: "none", retryable: true });
    expect([await burst(3, move), balancing.size]).toEqual([{ ok: 3 }, 0]);
  }),
);

test("the advice of each refusal leads to a write that passes", async () => {
  await using cluster = await startAlone();
  const node = cluster.node("a");
  const [{ kv }, log] = [node, node.log("t/1/log")];
  const follow = async (write: () => Promise<unknown>, advice: string, remedy: () => Promise<unknown>) => {
    await expect(write()).rejects.toThrow(advice);
    await remedy();
    expect(await outcomeOf(write())).toBe("ok");
  };
  await log.create({ consumers: ["c"] });
  await kv.put("t/1/a", text(1_000));
  await limit(cluster, { keys: 1, bytes: 2_500, logs: 1 });
  await follow(() => kv.put("t/1/b", text(1_000)), "Delete keys or", () => kv.delete("t/1/a"));
  await log.append(text(1_000));
  await follow(() => log.append(text(1_000)), "Delete keys, trim logs", () => kv.delete("t/1/b"));
  await follow(() => log.append(text(1_000)), "trim logs", () => log.trim(2, { insist: true }));
  await follow(
    () => log.append(text(2_000)),
    "raise the quota",
    () => limit(cluster, { bytes: 9_000, logs: 1 }),
  );
  await follow(() => node.log("t/1/other").create(), "Delete logs", () => log.delete({ insist: true }));

  const jobs = node.log("t/1/other");
  await burst(20, () => jobs.append(""));
  const { jobs: taken } = await jobs.consumer("c").take({ limit: 20 });
  await limit(cluster, { keyMemory: (await node.usage("t/1/")).keyMemory });
  await follow(
    () => kv.put("t/1/c", ""),
    "finish jobs",
    () => jobs.consumer("c").settle({ done: taken.map(({ id }) => id) }),
  );
});
