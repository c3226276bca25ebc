/** `transact`, on an embedded node and through HTTP. The keys before "m" and the others are in different groups. */
import { describe, expect, spyOn, test } from "bun:test";
import { CarillonError } from "../../core/errors.ts";
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document.ts";
import { transact } from "../../edge/transact.ts";
import { globalPlatform } from "../../edge/client/platform.ts";
import { checked } from "../../edge/warnings/calls.ts";
import type { Carillon, Entry, Transaction, Txn } from "../../mod.ts";
import { Cluster } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";

async function start(): Promise<Cluster> {
  const topology = withMeta(parseTopology({
    nodes: [{ name: "n1" }, { name: "n2" }],
    groups: [
      { name: "eu", keys: [{ to: "m" }], acceptors: ["n1"] },
      { name: "us", keys: [{ from: "m" }], acceptors: ["n2"] },
    ],
  }));
  const cluster = await Cluster.start(topology, { delayMs: () => 5 });
  await cluster.settled();
  await cluster.node(1).txn().put("a", { json: 50 }).put("z", { json: 50 }).commit();
  return cluster;
}

const numberOf = (entry: Entry | null): number => entry?.json<number>() ?? 0;
const keysOf = (entries: readonly Entry[]): string => entries.map(({ key }) => key).join(" ");

async function transfer(tx: Transaction): Promise<number> {
  const [a, z] = (await tx.getMany(["a", "z"])).map(numberOf) as [number, number];
  tx.put("a", { json: a - 1 });
  tx.put("z", { json: z + 1 });
  return a;
}

describe.each(["embedded", "HTTP"])("%s", (kind) => {
  const handleOf = async (cluster: Cluster, node = 1): Promise<Carillon> =>
    kind === "HTTP" ? await cluster.client(node) : checked(cluster.node(node));

  /** Runs `body`, with `interfere` after its first run. Returns the results of all runs. */
  async function runsOf<T>(
    carillon: Carillon,
    body: (tx: Transaction) => Promise<T>,
    interfere: () => Promise<unknown>,
  ): Promise<T[]> {
    const runs: T[] = [];
    await carillon.transact(async (tx) => {
      if (runs.push(await body(tx)) === 1) await interfere();
      tx.increment("commits");
    });
    return runs;
  }

  test("concurrent transactions all commit, each once", async () => {
    await using cluster = await start();
    const handles = [await handleOf(cluster, 1), await handleOf(cluster, 2)];
    const seen = await Promise.all(
      Array.from({ length: 12 }, (_, at) => handles[at % 2]!.transact(transfer)),
    );
    expect(seen.sort()).toEqual(Array.from({ length: 12 }, (_, at) => 39 + at));
    expect((await handles[0]!.kv.getMany(["a", "z"])).map(numberOf)).toEqual([38, 62]);
  });

  test("an absent key, and a range up to its limit, are checked", async () => {
    await using cluster = await start();
    const carillon = await handleOf(cluster);
    const put = (key: string) => () => carillon.kv.put(key, "1");
    const scan = (range: object) => async (tx: Transaction) => keysOf(await tx.scan(range));
    expect(await runsOf(carillon, async (tx) => await tx.get("p") === null, put("p"))).toEqual([true, false]);
    expect(await runsOf(carillon, scan({ start: "d" }), put("e"))).toEqual(["p z", "e p z"]);
    expect(await runsOf(carillon, scan({ start: "d", limit: 2 }), put("q"))).toEqual(["e p"]);
    expect(await runsOf(carillon, scan({ start: "d", limit: 2 }), put("p"))).toEqual(["e p", "e p"]);
    expect(await runsOf(carillon, scan({ reverse: true, limit: 2 }), put("o"))).toEqual(["z q"]);
    expect(await runsOf(carillon, scan({ reverse: true, limit: 2 }), put("r"))).toEqual(["z q", "z r"]);
    expect(numberOf(await carillon.kv.get("commits"))).toBe(6);
  });

  test("a scan of several pages returns and checks them all", async () => {
    await using cluster = await start();
    const carillon = await handleOf(cluster);
    for (const prefix of ["k/a", "k/b"]) {
      const txn: Txn = carillon.txn();
      for (let at = 0; at < 600; at++) txn.put(prefix + at, "");
      await txn.commit();
    }
    const count = async (tx: Transaction): Promise<number> => (await tx.scan({ prefix: "k/" })).length;
    expect(await runsOf(carillon, count, () => carillon.kv.delete("k/b99"))).toEqual([1_200, 1_199]);
  });

  test("a function that only reads, or throws, runs again if it saw parts of two states", async () => {
    await using cluster = await start();
    const carillon = await handleOf(cluster);
    const sums: number[] = [];
    const sum = async (tx: Transaction): Promise<number> => {
      const a = numberOf(await tx.get("a"));
      if (sums.length % 2 === 0) await carillon.transact(transfer);
      sums.push(a + numberOf(await tx.get("z")));
      return sums.at(-1)!;
    };
    expect(await carillon.transact(sum)).toBe(100);
    const thrown = await carillon.transact(async (tx) => {
      const total = await sum(tx);
      tx.put("b", "1");
      throw new Error(`the sum is ${total}`);
    }).catch((error: Error) => error.message);
    expect([thrown, sums, await carillon.kv.get("b")]).toEqual([
      "the sum is 100",
      [101, 100, 101, 100],
      null,
    ]);
  });

  test("endless conflicts end at the timeout or the signal, with nothing written", async () => {
    await using cluster = await start();
    const carillon = await handleOf(cluster);
    const stop = new AbortController();
    let runs = 0;
    const loses = async (tx: Transaction): Promise<void> => {
      await tx.get("a");
      await carillon.kv.increment("a");
      tx.put("b", "1");
      runs++;
    };
    expect(await failure(carillon.transact(loses, { timeoutMs: 3_000 }))).toMatchObject({
      code: "timeout",
      outcome: "none",
      message: expect.stringContaining('the last on "a"'),
    });
    expect(runs, "it backs off").toBeLessThan(25);
    void cluster.sleep(500).then(() => stop.abort());
    expect(await failure(carillon.transact(loses, { signal: stop.signal })))
      .toMatchObject({ code: "cancelled", outcome: "none" });
    expect(await carillon.kv.get("b")).toBeNull();
  });

  test("mistakes are refused, and write nothing", async () => {
    await using cluster = await start();
    const carillon = await handleOf(cluster);
    const refusal = async (body: (tx: Transaction) => unknown, options?: object): Promise<string> =>
      (await failure(carillon.transact(body, options))).message;
    expect(await refusal((tx) => (tx.put("b", "1"), tx.get("b")))).toContain('read "b" after writing it');
    expect(await refusal((tx) => (tx.put("b", "1"), tx.scan()))).toContain('read "b" after writing it');
    expect(await refusal((tx) => tx.put("b", "1", { ifVersion: null } as object))).toContain("ifVersion");
    using warn = spyOn(console, "warn");
    const keyed: object = { idempotencyKey: "k" };
    expect(await refusal((tx) => tx.put("b", "1"), keyed)).toContain("idempotency key");
    expect((await failure(carillon.log("jobs").create(keyed))).message).toContain("idempotency key");
    expect(warn).not.toHaveBeenCalled();
    expect(await refusal((tx) => tx.put("b", "1"), { dryRun: true })).toContain("dryRun");
    expect(await refusal(null as never)).toContain("pass a function");
    const leaked = await carillon.transact((tx) => tx);
    expect(() => leaked.put("b", "1")).toThrow("after its function has returned");
    expect(await carillon.kv.get("b")).toBeNull();
  });
});

/** Runs a transfer whose commits reach the cluster, and then throw these errors in turn. */
async function withErrors(
  { kv, txn: newTxn }: Carillon,
  errors: CarillonError[],
): Promise<{ readonly runs: number; readonly result: unknown; readonly a: number }> {
  const txn = (): Txn => {
    const made: Txn = newTxn();
    const commit = made.commit.bind(made);
    made.commit = async (options) => {
      const result = await commit(options);
      if (errors.length > 0) throw errors.shift();
      return result;
    };
    return made;
  };
  let runs = 0;
  const result = await transact({ kv, txn }, globalPlatform, (tx) => (runs++, transfer(tx)), {})
    .catch(({ code, outcome }: CarillonError) => `${code} ${outcome}`);
  return { runs, result, a: numberOf(await kv.get("a")) };
}

const lost = new CarillonError("timeout", "Cannot commit: no response", {
  outcome: "unknown",
  retryable: true,
});

test("a commit whose response is lost is sent again, and the function does not run again", async () => {
  await using cluster = await start();
  const outage = new CarillonError("no-quorum", "Cannot commit: no quorum", { retryable: true });
  expect(await withErrors(cluster.node(1), [lost, outage, lost])).toEqual({ runs: 1, result: 50, a: 49 });
});

test("an error after a lost response does not claim that nothing was written", async () => {
  await using cluster = await start();
  const denied = new CarillonError("forbidden", "Cannot commit: no right");
  expect(await withErrors(cluster.node(1), [lost, denied]))
    .toEqual({ runs: 1, result: "forbidden unknown", a: 49 });
});
