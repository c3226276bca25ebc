/** A function of `transact` reads its own writes, and a put can keep its TTL. The keys before "c" are in another group. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { checked } from "../../edge/library/checked.ts";
import type { Carillon, Entry, Transaction, Txn } from "../../mod.ts";
import type { Cluster } from "../harness/cluster.ts";
import { isExhaustive } from "../harness/exhaustive.ts";
import { failure } from "../harness/failure.ts";
import { testSeed } from "../harness/seed.ts";
import { slow } from "../harness/slow.ts";
import { started } from "../services/revert/kit.ts";

function start(): Promise<Cluster> {
  return started(2, {}, {
    groups: [
      { name: "eu", keys: [{ to: "c" }], acceptors: ["n1"] },
      { name: "us", keys: [{ from: "c" }], acceptors: ["n2"] },
    ],
  });
}

const hourMs = 3_600_000;
const key = fc.constantFrom("a", "b", "b1", "c", "d");
const bound = fc.constantFrom("a", "b", "b0", "c", "d", "e");
const hours = fc.constantFrom(0, 0, 1, 2, 3);
/** In tenths, which doubles cannot add exactly. */
const tenths = fc.integer({ min: -30, max: 30 });
const step = fc.oneof(
  fc.record({ kind: fc.constant("put"), key, tenths, hours, keepTtl: fc.boolean() }),
  fc.record({ kind: fc.constant("increment"), key, tenths, hours }),
  fc.record({ kind: fc.constant("delete"), key }),
  fc.record({ kind: fc.constant("deleteRange"), start: bound, end: bound }),
  fc.record({ kind: fc.constant("get"), keys: fc.array(key, { minLength: 1, maxLength: 2 }) }),
  fc.record({
    kind: fc.constant("scan"),
    start: fc.oneof(fc.constant("a"), bound),
    end: fc.oneof(fc.constant("e"), bound),
    limit: fc.integer({ min: 1, max: 5 }),
    reverse: fc.boolean(),
    keysOnly: fc.boolean(),
  }),
);
type Step = typeof step extends fc.Arbitrary<infer T> ? T : never;
type Model = Map<string, { tenths: number; hours: number; isOwn: boolean }>;

/** Applies a step immediately. Returns what a read shows. */
function inModel(model: Model, step: Step): unknown {
  const shown = (key: string, keysOnly = false) => {
    const one = model.get(key);
    return one ? [key, keysOnly ? "" : `${one.tenths / 10}`, one.hours, one.isOwn] : null;
  };
  if (step.kind === "get") return step.keys.map((key) => shown(key));
  if ("start" in step) {
    const keys = [...model.keys()].filter((key) => key >= step.start && key < step.end).sort();
    if (step.kind === "deleteRange") return keys.forEach((key) => model.delete(key));
    return (step.reverse ? keys.reverse() : keys).slice(0, step.limit).map((key) =>
      shown(key, step.keysOnly)
    );
  }
  if (step.kind === "delete") return void model.delete(step.key);
  const before = model.get(step.key);
  model.set(step.key, {
    tenths: step.tenths + (step.kind === "increment" ? before?.tenths ?? 0 : 0),
    hours: (step.kind === "increment" || step.keepTtl) && before?.hours || step.hours,
    isOwn: true,
  });
}

function shownOf(entry: Entry | null): unknown {
  const hours = entry?.expiresAtMs === undefined ? 0 : Math.round((entry.expiresAtMs - Date.now()) / hourMs);
  return entry && [entry.key, entry.text(), hours, entry.version === "pending"];
}

function inTransaction(tx: Transaction, step: Step): unknown {
  if (step.kind === "get") return tx.getMany(step.keys).then((entries) => entries.map(shownOf));
  if (step.kind === "delete") return tx.delete(step.key);
  if ("start" in step) {
    const { kind, ...range } = step;
    return kind === "scan" ? tx.scan(range).then((entries) => entries.map(shownOf)) : tx.deleteRange(range);
  }
  const ttl = step.hours === 0 ? {} : { ttlMs: step.hours * hourMs };
  if (step.kind === "increment") return tx.increment(step.key, step.tenths / 10, ttl);
  tx.put(step.key, { json: step.tenths / 10 }, { ...ttl, keepTtl: step.keepTtl });
}

slow.test.each([["embedded", 50], ["HTTP", 10]])("%s functions act like a map", async (kind, numRuns) => {
  await using cluster = await start();
  const carillon: Carillon = kind === "HTTP" ? await cluster.client(1) : checked(cluster.node(1));
  const stored = fc.uniqueArray(fc.record({ key, tenths, hours }), {
    selector: ({ key }) => key,
    maxLength: 5,
  });
  const steps = fc.array(step, { maxLength: 14, size: "max" });
  await fc.assert(
    fc.property(stored, steps, fc.boolean(), async (stored, steps, awaitsEach) => {
      const model: Model = new Map(stored.map(({ key, ...rest }) => [key, { ...rest, isOwn: false }]));
      const txn: Txn = carillon.txn().deleteRange({ everything: true });
      for (const { key, tenths, hours } of stored) {
        txn.put(key, { json: tenths / 10 }, hours === 0 ? {} : { ttlMs: hours * hourMs });
      }
      await txn.commit();
      const results = await carillon.transact(async (tx) => {
        const results: unknown[] = [];
        for (const one of steps) {
          results.push(awaitsEach ? await inTransaction(tx, one) : inTransaction(tx, one));
        }
        return await Promise.all(results);
      }).catch((error: Error) => error);
      // Steps that may lose an update are refused, and must then write nothing.
      if (results instanceof Error) expect(results.message).toContain("holds an older read");
      else expect(results).toEqual(steps.map((one) => inModel(model, one)));
      for (const one of model.values()) one.isOwn = false;
      const all = { kind: "scan", start: "a", end: "e", limit: 9, reverse: false, keysOnly: false } as const;
      expect((await carillon.kv.scan()).entries.map(shownOf)).toEqual(inModel(model, all) as unknown[]);
    }),
    { numRuns: isExhaustive ? 20 * numRuns : numRuns, seed: testSeed },
  );
});

test("increments conflict only if the function reads their key, and own values never do", async () => {
  await using cluster = await start();
  const carillon = cluster.node(1);
  const runsOf = async (body: (tx: Transaction) => unknown): Promise<number> => {
    let runs = 0;
    await carillon.transact(async (tx) => {
      await body(tx);
      if (runs++ === 0) await carillon.kv.increment("n", 100);
    });
    return runs;
  };
  expect(await runsOf((tx) => (tx.increment("n"), tx.increment("n", 2), tx.get("other")))).toBe(1);
  expect(await runsOf((tx) => (tx.increment("n"), tx.get("n")))).toBe(2);
  expect(await runsOf((tx) => (tx.increment("n"), tx.scan({ prefix: "n" })))).toBe(2);
  expect((await carillon.kv.get("n"))!.text()).toBe("305");
  expect(await runsOf((tx) => (tx.put("n", "1"), tx.get("n")))).toBe(1);
  expect(await runsOf((tx) => (tx.deleteRange({ start: "n", end: "o" }), tx.scan()))).toBe(1);
});

test("a scan fills its limit after own deletions", async () => {
  await using cluster = await start();
  const { txn, transact } = cluster.node(1);
  await txn().put("a", "").put("b", "").put("c", "").put("d", "").commit();
  const entries = await transact((tx) => (tx.delete("a"), tx.put("e", ""), tx.scan({ limit: 2 })));
  expect(entries.map(({ key }) => key)).toEqual(["b", "c"]);
});

test("a key counts once towards the limits, and its pending version is no position", async () => {
  await using cluster = await start();
  const { kv, transact } = cluster.node(1);
  const entry = await transact(async (tx) => {
    tx.put("n", "0");
    for (let count = 0; count < 2_000; count++) tx.increment("n");
    (await tx.get("n"))!.bytes().fill(0);
    tx.add("x/", "deleted");
    tx.deleteRange({ start: "x", end: "y" });
    expect(await tx.scan({ prefix: "x" })).toEqual([]);
    return (await tx.get("n"))!;
  });
  expect((await kv.scan()).entries.map((one) => [one.key, one.type, one.text()]))
    .toEqual([["n", entry.type, "2000"]]);
  expect((await failure(kv.put("n", "1", { ifEntry: entry }))).code).toBe("bad-position");
});

test("keepTtl keeps a concurrent renewal, which conflicts only with a use of the expiry time", async () => {
  await using cluster = await start();
  const { kv, transact } = cluster.node(1);
  for (const usesExpiry of [false, true]) {
    await kv.put("session", "old", { ttlMs: hourMs });
    let [runs, renewed] = [0, 0];
    await transact(async (tx) => {
      const { version } = (await tx.get("session"))!;
      tx.put("session", "new", { keepTtl: true });
      const own = (await tx.get("session"))!;
      if (usesExpiry) tx.put("a", `${own.expiresAtMs}`);
      if (runs++ > 0) return;
      renewed = (await kv.renew("session", version, 2 * hourMs) as { expiresAtMs: number }).expiresAtMs;
    });
    expect([runs, (await kv.get("session"))!.expiresAtMs]).toEqual([usesExpiry ? 2 : 1, renewed]);
  }
});

test("keepTtl works in txn(), also across groups, and in the CLI", async () => {
  await using cluster = await start();
  const client = await cluster.client(2);
  await client.txn().put("a", "1", { ttlMs: hourMs }).put("d", "1", { ttlMs: 3_000 }).commit();
  const keep = { keepTtl: true, ttlMs: 2 * hourMs };
  const result = await client.txn().put("a", "2", keep).put("c", "2", keep).get("a").get("c").commit();
  expect(result.ok && result.results.slice(2).map((one) => one.kind === "get" && shownOf(one.entry)))
    .toEqual([["a", "2", 1, false], ["c", "2", 2, false]]);
  await cluster.carillon(1, ["txn", "--put", "d=2", "--keep-ttl"]);
  expect((await client.kv.get("d"))!.text()).toBe("2");
  await cluster.sleep(4_000);
  expect(await client.kv.get("d")).toBeNull();
  const body = '{"ops":[{"put":"a","text":"3","keepTtl":false}]}';
  await fetch(`${cluster.url(1)}/v1/txn`, { method: "POST", body });
  expect(shownOf(await client.kv.get("a"))).toEqual(["a", "3", 0, false]);
});
