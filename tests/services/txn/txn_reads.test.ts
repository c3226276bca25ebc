/** What a small request can make the replicas load. */
import { afterEach, expect, spyOn, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import type { Txn } from "../../../services/api.ts";
import { headerBytes } from "../../../services/machines/command.ts";
import { Entries } from "../../../services/machines/kv/entries.ts";
import { KvMachine } from "../../../services/machines/kv/machine.ts";
import type { Stored } from "../../../services/machines/kv/outcome.ts";
import * as command from "../../../services/machines/txn/command.ts";
import { TxnMachine } from "../../../services/machines/txn/machine.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { Decider } from "../../../services/replica/legacy/decider.ts";
import { closedAfterEach } from "../../harness/services_cluster.ts";

const cluster = closedAfterEach(afterEach);
const spies: { mockRestore(): void }[] = [];
afterEach(() => spies.splice(0).forEach((spy) => spy.mockRestore()));

const value = "x".repeat(3_000);
const tooLarge = { code: "too-large", outcome: "none", facts: { limit: 10_000 } };

/** Three nodes and two groups, each with three values; a transaction may read three of them. */
async function filled() {
  const groups = [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }];
  const limits = { pageBytes: 10_000, pageBytesMax: 10_000 };
  const { services } = cluster({ topology: { groups }, nodes: 3, limits });
  const a = services[0]!;
  for (const key of ["a1", "a2", "a3", "z1", "z2", "z3"]) await a.kv.put(key, value);
  const loads = spyOn(Entries.prototype, "read");
  spies.push(loads);
  const agree = async (): Promise<void> => {
    for (const each of services) await each.barrier();
    for (const each of services) expect(each.digest()).toEqual(a.digest());
  };
  return { a, loads, agree };
}

test.each<[string, (txn: Txn) => Txn]>([
  ["lists", (txn) => txn.list("a").list("a")],
  ["gets", (txn) => txn.get("a1").get("a1").get("a1").get("a1")],
  ["two groups, neither of which exceeds it alone", (txn) => txn.list("a", 3).list("z", 2)],
  ["its own writes", (txn) => txn.put("b", value).get("b").get("b").list("b").list("b")],
  ["entries that a delete brings into a list", (txn) => txn.delete("a0").list("a", 1).list("z")],
])("reads beyond the limit write and load nothing: %s", async (_, read) => {
  const { a, loads, agree } = await filled();
  await a.kv.put("a0", "small");
  loads.mockClear();
  await expect(read(a.txn().put("c", "1").sum("y")).commit()).rejects.toMatchObject(tooLarge);
  await agree();
  expect(loads).not.toHaveBeenCalled();
  expect([await a.kv.get("c"), await a.kv.get("y"), await a.kv.get("b")]).toEqual([null, null, null]);
});

test("a transaction that only reads has the same limit", async () => {
  const { a, loads, agree } = await filled();
  await expect(a.txn().list("a", 2).list("z", 2).commit()).rejects.toMatchObject(tooLarge);
  await agree();
  expect(loads).not.toHaveBeenCalled();
});

test("many small entries have a limit, too", async () => {
  const [a] = cluster({ nodes: 1 }).services;
  const fill: Txn = a!.txn();
  for (let n = 0; n < 1_000; n++) fill.put(`k${n}`, "");
  await fill.commit();
  const txn: Txn = a!.txn();
  for (let n = 0; n < 101; n++) txn.list("k", 1_000);
  await expect(txn.commit()).rejects.toMatchObject({ code: "too-large", outcome: "none" });
});

test("only the node that responds loads values", async () => {
  const { a, loads, agree } = await filled();
  // What a transaction has deleted does not count.
  const result = await a.txn().delete("z1").delete("z2").list("z").get("a1").list("a", 1).commit();
  expect(result.ok && [result.results[2].entries.length, result.results[3].entry?.text()]).toEqual([
    1,
    value,
  ]);
  await a.txn().get("a2").commit();
  await agree();
  expect(loads.mock.calls.map(([key]) => key).sort()).toEqual(["a1", "a1", "a2", "z3"]);
});

test("the same goes for a failed condition under an idempotency key", async () => {
  const { a, loads, agree } = await filled();
  const insert = () => a.kv.insert("a1", "new", { idempotencyKey: "once" });
  const first = await insert();
  await agree();
  expect(loads).toHaveBeenCalledTimes(1);
  const again = await insert();
  expect(!first.ok && !again.ok && [again.replayed, again.current?.version === first.current?.version])
    .toEqual([true, true]);
});

test("a large value is not loaded to compare it with a small one, or to parse it as a number", async () => {
  const { a, loads } = await filled();
  expect((await a.txn().checkValue("a1", "x").checkValue("z1", "x").commit()).ok).toBe(false);
  await expect(a.txn().sum("a1").commit()).rejects.toMatchObject({ code: "bad-request" });
  expect(loads).not.toHaveBeenCalled();
  expect((await a.txn().checkValue("a1", value).commit()).ok).toBe(true);
});

test("a value that cannot be loaded after the commit gives an error with the true outcome", async () => {
  const { a, loads } = await filled();
  loads.mockImplementation(() => Promise.reject(new CarillonError("corrupt", "Cannot read a data file")));
  await expect(a.txn().put("c", "1").get("a1").list("z", 2).commit())
    .rejects.toMatchObject({ code: "corrupt", outcome: "applied", retryable: false });
  await expect(a.txn().get("a1").commit()).rejects.toMatchObject({ code: "corrupt", outcome: "none" });
  loads.mockRestore();
  expect((await a.kv.get("c"))?.text()).toBe("1");
});

test("a command of an earlier release leaves out too many reads, and its writes are applied", async () => {
  const { a, loads, agree } = await filled();
  const { encodeTxn } = command;
  spies.push(
    spyOn(command, "encodeTxn").mockImplementation((operations) =>
      encodeTxn(operations.map((one) => {
        const { exact: _, bytesMax: __, ...rest } = one as typeof one & {
          exact?: unknown;
          bytesMax?: number;
        };
        return rest as typeof one;
      }))
    ),
  );
  await expect(a.txn().sum("y").list("a", 2).list("z", 2).commit())
    .rejects.toMatchObject({ code: "too-large", outcome: "applied" });
  await agree();
  expect(loads).not.toHaveBeenCalled();
  expect((await a.kv.get("y"))?.json()).toBe(1);
});

test("a parked transaction is parsed once, and its caller may change what it has read of its own writes", () => {
  const kv = new KvMachine();
  const options = { home: 1, kv, logs: null, decider: new Decider(), refusedMax: 1, readBytesMax: 100 };
  const machine = new TxnMachine(options);
  const bytes = command.encodeTxn([
    { kind: "put", number: 0, group: 1, key: "k", micros: 0, content: { type: "", bytes: Uint8Array.of(7) } },
    { kind: "get", number: 1, group: 1, key: "k" },
  ]);
  const [position, memo] = [{ major: 1, group: 2, minor: 0 }, { parsed: null }];
  const { result } = machine.commitVote(position, new Reader().reset(bytes, headerBytes), null, true, memo)!;
  (result as { done: { entry: Stored }[] }).done[1]!.entry.bytes.fill(0);
  machine.commit(position, new Reader(), memo);
  expect((kv.read("k") as Stored).bytes).toEqual(Uint8Array.of(7));
});
