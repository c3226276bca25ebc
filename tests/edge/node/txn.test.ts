// Transactions on a node whose groups have a range of keys each, in this process and over HTTP.
import { afterEach, beforeEach, describe, expect, test } from "bun:test";
import { type Carillon, open } from "../../../mod.ts";
import type { TxnOutcome, TxnResult } from "../../../services/api.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

let close = () => Promise.resolve();
afterEach(() => close());

/** The outcomes of a transaction that must have happened. */
function results(result: TxnResult): readonly TxnOutcome[] {
  if (!result.ok) throw new Error(`Cannot go on: checks have failed: ${JSON.stringify(result.failed)}`);
  return result.results;
}

/** What a `get` or a `list` has found, as JSON. */
function found(outcome: TxnOutcome | undefined): unknown {
  if (outcome?.kind === "list") return outcome.entries.map((entry) => entry.json());
  return outcome?.kind === "get" ? outcome.entry?.json() : undefined;
}

let isRemote = false;

async function node(): Promise<Carillon> {
  const groups = [{ name: "a", keys: [{ from: "", to: "m" }] }, { name: "b", keys: [{ from: "m" }] }];
  const topology = { nodes: [{ name: "n1" }], groups };
  const carillon = await open({ topology, ...(isRemote ? { http: { host: "127.0.0.1", port: 0 } } : {}) });
  close = () => carillon.close();
  return isRemote ? await open(carillon.url!) : carillon;
}

describe.each(["embedded", "remote"])("%s", (flavour) => {
  beforeEach(() => {
    isRemote = flavour === "remote";
  });

  test("a transaction over two groups writes all or nothing, at one position", async () => {
    const { kv, txn } = await node().then((carillon) => ({ kv: carillon.kv, txn: () => carillon.txn() }));
    const first = await txn().put("anna", { json: 90 }).put("zoe", { json: 10 }).commit();
    expect(first).toEqual({
      ok: true,
      position: expect.any(String),
      results: [{ kind: "put" }, { kind: "put" }],
    });
    const [anna, zoe] = [(await kv.get("anna"))!, (await kv.get("zoe"))!];
    expect([anna.version, zoe.version]).toEqual([first.position, first.position]);

    const refused = await txn().check("anna", anna.version).check("zoe", null).put("anna", "no").put(
      "zoe",
      "no",
    ).commit();
    expect(refused).toEqual({
      ok: false,
      position: expect.any(String),
      failed: [{ check: 1, version: zoe.version }],
    });
    expect((await kv.get("anna"))!.json()).toBe(90);

    const moved = await txn().check("anna", anna.version).sum("anna", -30).sum("zoe", 30).get("zoe").commit();
    expect(results(moved).slice(0, 2)).toEqual([{ kind: "number", value: 60 }, {
      kind: "number",
      value: 40,
    }]);
    expect(found(results(moved)[2])).toBe(40);
  });

  test("transactions that are made at the same moment see what the others have written", async () => {
    const carillon = await node();
    const { position } = await carillon.txn().put("anna", "old").put("zoe", "old").commit();
    // Each of them checks the entry of another group and changes both, so only one can happen.
    const all = await Promise.all(
      ["anna", "zoe", "anna", "zoe"].map((key, index) =>
        carillon.txn().check(key, position).put("anna", `${index}`).put("zoe", `${index}`).commit()
      ),
    );
    // Requests over connections of their own arrive in any order.
    const winner = isRemote ? all.findIndex(({ ok }) => ok) : 0;
    expect(all.map(({ ok }) => ok)).toEqual(all.map((_, index) => index === winner));
    const seen = await carillon.txn().get("anna").get("zoe").commit();
    expect(results(seen).map(found)).toEqual([winner, winner]);
  });

  test("concurrent additions to a number do not conflict", async () => {
    const carillon = await node();
    await Promise.all(
      Array.from(
        { length: 200 },
        (_, index) => carillon.txn().sum("hits").sum(`z/${index % 3}`, 2).max("most", index).commit(),
      ),
    );
    const seen = await carillon.txn().get("hits").list("z/").get("most").commit();
    expect(results(seen).map(found)).toEqual([200, [134, 134, 132], 199]);
  });

  test("a record in a log belongs to the transaction", async () => {
    const carillon = await node();
    await carillon.log("audit").create({ group: "b" });
    const txn = carillon.txn().put("anna", "1").append("audit", "anna").append("audit", "again");
    expect(results(await txn.commit())).toEqual([
      { kind: "put" },
      { kind: "append", offset: 0 },
      { kind: "append", offset: 1 },
    ]);
    const { records } = await carillon.log("audit").read();
    expect(records.map((record) => record.text())).toEqual(["anna", "again"]);
    await expect(carillon.txn().append("missing", "x").commit()).rejects.toThrow(
      "it does not exist",
    );
  });

  test("a transaction retried with its idempotency key is not applied twice", async () => {
    const carillon = await node();
    const commit = () => carillon.txn().sum("anna", 1).sum("zoe", 1).commit({ idempotencyKey: "t-1" });
    const first = await commit();
    expect(await commit()).toEqual({ ...first, replayed: true });
    expect((await carillon.kv.get("zoe"))!.json()).toBe(1);
  });

  test("a check of a value knows the transaction that has changed it, by its key", async () => {
    const carillon = await node();
    await carillon.kv.put("anna", "old");
    const commit = (value: string) =>
      carillon.txn().checkValue("anna", value).put("anna", "new").put("zoe", "new").commit({
        idempotencyKey: "t-1",
      });
    const first = await commit("old");
    expect(await commit("old")).toEqual({ ...first, replayed: true });
    await expect(commit("new")).rejects.toThrow("it belongs to another request");
    const { version } = (await carillon.kv.get("anna"))!;
    const refused = carillon.txn().check("zoe", version).checkValue("anna", "old").delete("zoe");
    expect(await refused.commit({ idempotencyKey: "t-2" })).toMatchObject({
      ok: false,
      failed: [{ check: 1, version }],
    });
  });

  test("a sum stays a number, however large", async () => {
    const carillon = await node();
    const add = () => carillon.txn().sum("anna", Number.MAX_VALUE).commit();
    await add();
    await expect(add()).rejects.toMatchObject({ code: "bad-request", outcome: "none" });
    expect((await carillon.kv.get("anna"))!.json()).toBe(Number.MAX_VALUE);
  });

  test("a list over two groups is in the order of the keys as bytes", async () => {
    const carillon = await node();
    for (const key of ["\u{1f600}", "\uff5e", "b"]) await carillon.kv.put(key, { json: key });
    const listed = await carillon.txn().list("").commit();
    expect(found(results(listed)[0])).toEqual(["b", "\uff5e", "\u{1f600}"]);
  });

  test("more checks than a transaction may have are refused", async () => {
    const txn = (await node()).txn();
    for (let n = 0; n < 1_000; n++) txn.check("anna", null);
    expect(() => txn.check("anna", null)).toThrow("it has 1000 checks already");
  });

  test("all values of a transaction together are as large as a batch may be", async () => {
    const carillon = await node();
    const txn = carillon.txn().put("anna", new Uint8Array(1 << 19)).put("zoe", new Uint8Array(1 << 19));
    const refusal = "its values would have 1048577 bytes, and at most 1048576 are allowed";
    // The limit is a setting of the node, which a client does not know.
    if (isRemote) await expect(txn.put("more", "x").commit()).rejects.toThrow(refusal);
    else expect(() => txn.put("more", "x")).toThrow(refusal);
    expect((await carillon.txn().put("anna", new Uint8Array(1 << 20)).commit()).ok).toBe(true);
  });
});
