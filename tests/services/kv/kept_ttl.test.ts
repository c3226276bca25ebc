/** Updates and compare-and-sets keep a TTL, and calls that destroy refuse a prefix that ends inside a name. */
import { expect, test } from "bun:test";
import type { PurgingKv } from "../../../services/api.ts";
import { defaultServiceLimits } from "../../../services/limits.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { started } from "../revert/kit.ts";
import { failure } from "../../harness/failure.ts";

async function kvOf(cluster: Cluster, how: string): Promise<PurgingKv> {
  return (how === "embedded" ? cluster.node(1) : await cluster.client(1)).kv;
}

test.each(["embedded", "client"])(
  "%s: a conditional write keeps the expiry time, unless it is told not to",
  async (how) => {
    await using cluster = await started(1);
    const kv = await kvOf(cluster, how);
    await kv.put("login", "1", { ttlMs: 60_000 });
    const { expiresAtMs } = (await kv.get("login"))!;
    const kept = { ok: true, created: false, expiresAtMs };
    const updates = await Promise.all(["2", "3", "4"].map((text) => kv.update("login", text)));
    expect(updates).toMatchObject([kept, kept, kept]);
    const entry = (await kv.get("login"))!;
    const once = { ifEntry: entry, idempotencyKey: "once" };
    expect(await kv.put("login", "5", once)).toMatchObject(kept);
    expect(await kv.put("login", "5", once)).toMatchObject({ ...kept, replayed: true });
    expect(await failure(kv.put("login", "other", once))).toMatchObject({ code: "key-reused" });
    const { version } = (await kv.get("login"))!;
    const [won, lost] = await Promise.all(
      ["6", "7"].map((text) => kv.put("login", text, { ifVersion: version })),
    );
    expect([won, !lost!.ok && lost!.current?.text()]).toMatchObject([kept, "6"]);
    expect(await kv.get("login")).toMatchObject({ expiresAtMs });
    expect(await kv.update("missing", "1")).toMatchObject({ ok: false, current: null });

    await kv.update("login", "8", { keepTtl: false });
    expect((await kv.get("login"))!.expiresAtMs).toBeUndefined();
    expect(await kv.update("login", "9")).not.toHaveProperty("expiresAtMs");
    await kv.update("login", "10", { ttlMs: 60_000 });
    await kv.put("login", "11");
    expect((await kv.get("login"))!.expiresAtMs).toBeUndefined();
  },
);

test.each(["embedded", "client"])("%s: a prefix that ends inside a name needs insist", async (how) => {
  await using cluster = await started(1);
  const kv = await kvOf(cluster, how);
  await kv.put("other", "");
  const { position } = await kv.read("tenant/42/name");
  await kv.put("tenant/42/name", "Acme");
  const range = { prefix: "tenant/4" };
  for (const call of [kv.deleteRange(range), kv.revert(range, position), kv.purge(range)].map(failure)) {
    expect(await call).toMatchObject({ outcome: "none", facts: { because: { kind: "covers-neighbour" } } });
  }
  for (const pattern of [{ prefix: "tenant/42/*" }, { prefix: "tenant/*/" }]) {
    for (
      const call of [kv.deleteRange(pattern), kv.revert(pattern, position), kv.purge(pattern)].map(failure)
    ) {
      expect(await call).toMatchObject({ outcome: "none", facts: { because: { kind: "invalid-value" } } });
    }
    expect(await kv.deleteRange(pattern, { insist: true })).toMatchObject({ deleted: 0 });
  }
  expect(await kv.revert(range, position, { insist: true, dryRun: true })).toMatchObject({ deleted: 1 });
  expect(await kv.deleteRange(range, { insist: true })).toMatchObject({ deleted: 1 });
  await kv.purge(range, { insist: true });
});

test("a transaction with such a prefix is refused, unless its idempotency key shows that it was applied", async () => {
  await using cluster = await started(1);
  const [node, client] = [cluster.node(1), await cluster.client(1)];
  await node.kv.put("tenant/42/name", "Acme");
  const options = { idempotencyKey: "once" };
  const unclear = { prefix: "tenant/4" };
  for (const handle of [node, client]) {
    const calls = [
      () => handle.txn().deleteRange(unclear).commit(),
      () => handle.txn().deleteRange(unclear).commit(options),
      () => handle.transact((tx) => tx.deleteRange(unclear)),
    ];
    for (const call of calls) {
      expect(await failure(call()))
        .toMatchObject({ outcome: "none", facts: { because: { kind: "covers-neighbour" } } });
    }
  }
  // The same steps, as 0.5.0 has applied them.
  const first = await node.txn().deleteRange({ start: "tenant/4", end: "tenant/5" }).commit(options);
  expect(first).toMatchObject({ results: [{ deleted: 1 }] });
  expect(await node.txn().deleteRange(unclear).commit(options)).toEqual({ ...first, replayed: true });
});

test("an update that keeps a TTL takes the largest key and value, and is one change to a watch", async () => {
  await using cluster = await started(1);
  const { kv } = cluster.node(1);
  const { keyBytesMax, valueBytesMax } = defaultServiceLimits;
  const key = "k".repeat(keyBytesMax);
  const first = await kv.put(key, "1", { ttlMs: 60_000 });
  if (!first.ok) throw new Error("the put was refused");
  const result = await kv.update(key, new Uint8Array(valueBytesMax), { idempotencyKey: "once" });
  expect(result).toMatchObject({ ok: true, expiresAtMs: first.expiresAtMs });
  for await (const change of kv.watch({ key }, { after: first.version })) {
    expect(change).toMatchObject({ kind: "put", entry: { expiresAtMs: first.expiresAtMs } });
    break;
  }
  await kv.delete(key);
  expect(await kv.update(key, "2")).toMatchObject({ ok: false, current: null });
});

test("updates keep the TTL while their key moves, and a repeat is recognized afterwards", async () => {
  const groups = [{ name: "a", keys: [{ from: "", to: "m" }] }, { name: "b", keys: [{ from: "m" }] }];
  await using cluster = await started(1, {}, { groups });
  const { kv, admin } = cluster.node(1);
  const ttl = { ttlMs: 600_000 };
  await Promise.all([kv.put("a/k", "1", ttl), kv.put("a/expires", "1", ttl), kv.put("a/stays", "1")]);
  const [entry, expires, stays] = await kv.getMany(["a/k", "a/expires", "a/stays"]);
  const writes = async (): Promise<object[]> => [
    await kv.update("a/k", "2", { idempotencyKey: "1" }),
    await kv.put("a/expires", "2", { ifEntry: expires!, idempotencyKey: "2" }),
    await kv.put("a/stays", "2", { ifEntry: stays!, idempotencyKey: "3" }),
  ];
  const replayed = (await writes()).map((first) => ({ ...first, replayed: true }));
  await admin.moveKeys("b", { prefix: "a/" });
  for (let isMoving = true; isMoving; isMoving = (await admin.config()).moves!.length > 0) {
    expect(await kv.update("a/k", "3")).toMatchObject({ ok: true, expiresAtMs: entry!.expiresAtMs });
  }
  expect([await writes(), await writes()]).toEqual([replayed, replayed]);
  expect((await kv.get("a/k"))!.text()).toBe("3");
});

test("an update works with the merge rr, which has neither TTLs nor transactions", async () => {
  await using cluster = await started(1, {}, { order: { merge: "rr" } });
  const { kv } = cluster.node(1);
  await kv.put("k", "1");
  expect(await kv.update("k", "2")).toMatchObject({ ok: true });
});
