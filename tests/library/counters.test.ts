/** Counters as programs use them: exact or refused, with a TTL, embedded and over HTTP. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { encodeCbor } from "../../edge/codec/cbor.ts";
import {
  type Carillon,
  type Entry,
  type LocalCarillon,
  open,
  type Txn,
  type TxnOutcome,
  type TxnResult,
} from "../../mod.ts";
import { until } from "../harness/until.ts";

let node: LocalCarillon;
let client: Carillon;
beforeAll(async () => {
  node = await open({ http: { host: "127.0.0.1", port: 0 } });
  client = await open(node.url!);
});
afterAll(async () => {
  await client.close();
  await node.close();
});

const refused = { code: "bad-request", outcome: "none" };

describe.each(["embedded", "remote"])("%s", (flavour) => {
  const carillon = (): Carillon => flavour === "remote" ? client : node;

  test.each<[stored: string, "sum" | "min" | "max", number | bigint, result: string | null]>([
    ["1798278752565000001", "max", 1, null],
    ["1798278752565000001", "min", 1, null],
    ["-1798278752565000001", "sum", 0, null],
    ["9007199254740992", "sum", 1, null],
    ["9007199254740991", "sum", 2, null],
    ["-9007199254740991", "sum", -2, null],
    ["9007199254740990", "sum", 0.25, null],
    ["0.1234567890123456789", "max", 0, null],
    ["1e-400", "max", 0, null],
    ["1e300", "sum", 1, null],
    ["0", "max", 2 ** 60, null],
    ["0", "sum", 9007199254740993n, null],
    ["9007199254740990", "sum", 1n, "9007199254740991"],
    ["0.1", "sum", 0.2, "0.3"],
    ["0.10000000000000001", "sum", 1, "1.1"],
    [" 1.50E2\n", "sum", -150, "0"],
    ["1e300", "min", 1e21, "1e+21"],
  ])("%j %s %p gives %p", async (stored, how, operand, result) => {
    const { kv } = carillon();
    await kv.put("n", stored);
    await kv.delete("other");
    const commit = async () => await carillon().txn().put("other", "x")[how]("n", operand).commit();
    if (result === null) await expect(commit()).rejects.toMatchObject(refused);
    else await commit();
    expect([(await kv.get("n"))!.text(), await kv.get("other") !== null]).toEqual([
      result ?? stored,
      result !== null,
    ]);
  });

  test("a rate limiter counts every request once, in one window, and leaves no key", async () => {
    const { kv } = carillon();
    const key = `rate/${flavour}`;
    const hits = await Promise.all(
      Array.from({ length: 20 }, () => kv.increment(key, 1, { ttlMs: 600_000 })),
    );
    expect(hits.map(({ value }) => value).sort((a, b) => a - b)).toEqual(hits.map((_, n) => n + 1));
    const { expiresAtMs } = (await kv.get(key))!;
    expect(new Set(hits.map((hit) => hit.expiresAtMs))).toEqual(new Set([expiresAtMs!]));
    expect(await kv.increment(key, -20)).toMatchObject({ value: 0, expiresAtMs });

    // A counter that was written without a TTL gets one, too.
    await kv.put(key, "7");
    const result = await carillon().txn().increment(key, 1, { ttlMs: 30 }).commit();
    expect(result).toMatchObject({ results: [{ value: 8, expiresAtMs: expect.any(Number) }] });
    await until("the counter has expired", async () => await kv.get(key) === null);
  });

  test("results have the types of their operations", async () => {
    const c = carillon();
    const result = await c.txn().check("typed", null).sum("typed", 2).get("typed").list("typed").delete(
      "none",
    ).commit();
    if (!result.ok) throw new Error("The check failed");
    const [sum, get, list, deleted] = result.results;
    const typed: [number, Entry | null, readonly Entry[], boolean] = [
      sum.value,
      get.entry,
      list.entries,
      deleted.existed,
    ];
    expect([typed[0], typed[1]?.text(), typed[2].length, typed[3]]).toEqual([2, "2", 1, false]);
    // @ts-expect-error A sum has no entry.
    expect(sum.entry).toBeUndefined();

    // Ways to build a transaction that compiled before there were such types.
    let growing = c.txn().get("typed");
    for (const key of ["a", "b"]) growing = growing.list(key).delete(key);
    const withGet = (txn: Txn): Txn => txn.get("typed");
    let empty = c.txn();
    empty = withGet(empty.delete("typed"));
    const folded = ["a", "b"].reduce((txn, key) => txn.get(key), c.txn());
    const withDelete = <T extends Txn>(txn: T): T => txn.delete("a");
    const stated = withDelete(c.txn());
    const either = result.replayed ? c.txn().get("a") : c.txn().delete("a");
    expect((await either.get("b").commit()).ok).toBe(true);
    const viaParameter = async (txn: Txn) => {
      const done = await txn.get("a").commit();
      return done.ok && done.results[0]?.kind === "delete";
    };
    expect(await viaParameter(stated)).toBe(true);
    const all: TxnResult[] = [await growing.commit(), await empty.commit(), await folded.commit()];
    expect(all.map((one) => one.ok && one.results.length)).toEqual([5, 2, 2]);
    expect(result.results.some(({ kind }) => kind === "append")).toBe(false);

    let reused = c.txn().list("a");
    reused = withGet(reused);
    let last = await c.txn().get("a").commit();
    last = await reused.commit();
    const stepwise = c.txn();
    stepwise.delete("a");
    last = await stepwise.get("a").commit();
    expect(last.ok && last.results[0].kind === "delete" && last.results[0].existed).toBe(false);
    // A generic helper keeps the types.
    const resultsOf = <R extends readonly TxnOutcome[]>(one: TxnResult<R>): R | null =>
      one.ok ? one.results : null;
    expect(resultsOf(result)?.[0].value).toBe(2);
    const kindsOf = <R extends readonly TxnOutcome[]>(one: TxnResult<R>) =>
      one.ok && one.results.map(({ kind }) => kind);
    expect(kindsOf(last)).toEqual(["delete", "get"]);
  });
});

test("operands in JSON, CBOR and URLs are not rounded", async () => {
  const post = async (
    path: string,
    body: string | Uint8Array<ArrayBuffer> | null,
    type = "application/json",
  ) =>
    await (await fetch(node.url + path, { method: "POST", body, headers: { "content-type": type } })).json();
  for (
    const number of ["1798278752565000001", "-9007199254740993", "1.0000000000000000001", "1e-400", "1e400"]
  ) {
    expect(await post("/v1/txn", `{"ops":[{"max":"m","value":${number}}]}`)).toMatchObject(refused);
    expect(await post("/v1/txn", `{"ops":[{"sum":"m","by":${number}}]}`)).toMatchObject(refused);
    expect(await post(`/v1/increment?key=m&by=${number}`, null)).toMatchObject(refused);
  }
  for (const by of ["", "0x10", "one"]) {
    expect(await post(`/v1/increment?key=m&by=${by}`, null)).toMatchObject(refused);
  }
  expect(await post("/v1/increment?key=m", "5")).toMatchObject(refused);
  // The operand is the last eight bytes.
  const body = encodeCbor({ ops: [{ sum: "m", by: 2 ** 40 }] });
  new DataView(body.buffer).setBigUint64(body.byteLength - 8, 1798278752565000001n);
  expect(await post("/v1/txn", body, "application/cbor")).toMatchObject(refused);
  expect(await node.kv.get("m")).toBe(null);
  const by = -(2 ** 52) - 3;
  expect(await post("/v1/txn", encodeCbor({ ops: [{ sum: "m", by }] }), "application/cbor"))
    .toMatchObject({ results: [{ value: by }] });
});
