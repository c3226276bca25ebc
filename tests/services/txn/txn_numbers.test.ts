/** The arithmetic of transactions, where the order of commands matters. */
import { afterEach, expect, spyOn, test } from "bun:test";
import * as fc from "fast-check";
import { combine } from "../../../services/machines/txn/numbers.ts";
import * as command from "../../../services/machines/txn/command.ts";
import { closedAfterEach } from "../../harness/services_cluster.ts";

const cluster = closedAfterEach(afterEach);
const groups = [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }];
const largest = Number.MAX_SAFE_INTEGER;

test("a sum of integers, or of amounts with two decimal places, is exact or refused", async () => {
  await fc.assert(fc.property(fc.maxSafeInteger(), fc.maxSafeInteger(), (a, b) => {
    const exact = BigInt(a) + BigInt(b);
    expect(combine("sum", a, b)).toBe(exact > largest || exact < -largest ? null : Number(exact));
  }));
  const cents = fc.integer({ min: -4e14, max: 4e14 });
  await fc.assert(fc.property(cents, cents, (a, b) => {
    expect(combine("sum", a / 100, b / 100)).toBe((a + b) / 100);
  }));
});

test("measured values can always be added", async () => {
  const measured = fc.double({ min: -1e9, max: 1e9, noNaN: true });
  await fc.assert(fc.property(measured, measured, (a, b) => {
    expect(combine("sum", a, b)).toBeCloseTo(a + b, 5);
  }));
});

test("of concurrent sums, those beyond 2^53 are refused in all groups and at all replicas", async () => {
  const { services } = cluster({ topology: { groups }, nodes: 3 });
  const a = services[0]!;
  await a.txn().sum("anna", largest - 2).commit();
  const tries = await Promise.allSettled(
    [...services, ...services].map((node, n) =>
      node.txn().sum("zoe").sum("anna").commit(n % 2 === 0 ? { idempotencyKey: `try ${n}` } : {})
    ),
  );
  const errors = tries.flatMap((one) => one.status === "rejected" ? [one.reason] : []);
  expect(errors).toMatchObject(
    Array(4).fill({ code: "bad-request", outcome: "none", facts: { key: "anna" } }),
  );
  for (const node of services) {
    expect([(await node.kv.get("anna"))!.json(), (await node.kv.get("zoe"))!.json()]).toEqual([largest, 2]);
    expect(node.digest()).toEqual(a.digest());
  }
});

test("a repeated increment gets its first result, whatever the entry holds by then", async () => {
  const [a, b] = cluster().services;
  const options = { idempotencyKey: "once", ttlMs: 60_000 };
  const first = await a!.kv.increment("n", 2, options);
  await a!.kv.put("n", "text");
  expect(await b!.kv.increment("n", 2, options)).toEqual({ ...first, replayed: true });
  await expect(b!.kv.increment("n", 2, { ...options, ttlMs: 5 })).rejects.toMatchObject({
    code: "key-reused",
  });
  await expect(b!.kv.increment("n", 2, { idempotencyKey: "other" }))
    .rejects.toMatchObject({ code: "bad-request", outcome: "none" });
});

test("a sum of an earlier release rounds as it always did, and its retry gets the first result", async () => {
  const { services: [a] } = cluster();
  const { encodeTxn } = command;
  const old = spyOn(command, "encodeTxn").mockImplementation((operations) =>
    encodeTxn(operations.map((one) => {
      const { exact: _, ...rest } = one as typeof one & { exact?: unknown };
      return rest as typeof one;
    }))
  );
  try {
    const first = await a!.kv.increment("n", largest - 3, { idempotencyKey: "once" });
    await expect(a!.kv.increment("n", 5, { idempotencyKey: "more" })).rejects.toMatchObject({
      outcome: "applied",
    });
    expect((await a!.kv.get("n"))!.text()).toBe("9007199254740992");
    old.mockRestore();
    expect(await a!.kv.increment("n", largest - 3, { idempotencyKey: "once" })).toEqual({
      ...first,
      replayed: true,
    });
    await expect(a!.kv.increment("n", 5, { idempotencyKey: "more" })).rejects.toMatchObject({
      outcome: "applied",
    });
  } finally {
    old.mockRestore();
  }
});

test("a cluster whose positions do not tell the time refuses a TTL in a transaction", async () => {
  const [a] = cluster({ topology: { merge: "rr" } }).services;
  await expect(a!.kv.increment("n", 1, { ttlMs: 5 })).rejects.toMatchObject({ code: "bad-request" });
  await expect(a!.txn().put("n", "", { ttlMs: 5 }).commit()).rejects.toMatchObject({ code: "bad-request" });
  expect((await a!.kv.increment("n")).value).toBe(1);
});
