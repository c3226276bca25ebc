/** `transact`, on an embedded node and through HTTP. The keys before "m" and the others are in different groups. */
import { describe, expect, test } from "bun:test";
import { CarillonError } from "../../core/errors.ts";
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { transact } from "../../edge/library/transact.ts";
import { continuations } from "../../edge/library/transact_misuse.ts";
import { checked } from "../../edge/library/checked.ts";
import { globalPlatform } from "../../edge/requests/platform.ts";
import type { Carillon, Entry, Transaction, Txn } from "../../mod.ts";
import { root } from "../edge/security/credentials/callers.ts";
import { Cluster } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";
import { outside } from "../harness/outside.ts";
import { slow } from "../harness/slow.ts";
import { started } from "../services/revert/kit.ts";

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
      if (runs.push(await body(tx)) === 1) await outside(interfere);
      tx.increment("commits");
    });
    return runs;
  }

  slow.test("concurrent transactions all commit, each once", async () => {
    await using cluster = await start();
    const handles = [await handleOf(cluster, 1), await handleOf(cluster, 2)];
    const seen = await Promise.all(
      Array.from({ length: 12 }, (_, at) => handles[at % 2]!.transact(transfer)),
    );
    expect(seen.sort()).toEqual(Array.from({ length: 12 }, (_, at) => 39 + at));
    expect((await handles[0]!.kv.getMany(["a", "z"])).map(numberOf)).toEqual([38, 62]);
  });

  slow.test("an absent key, and a range up to its limit, are checked", async () => {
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

  slow.test("a scan of several pages returns and checks them all", async () => {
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

  slow.test("a function that only reads, or throws, runs again if it saw parts of two states", async () => {
    await using cluster = await start();
    const carillon = await handleOf(cluster);
    const sums: number[] = [];
    const sum = async (tx: Transaction): Promise<number> => {
      const a = numberOf(await tx.get("a"));
      if (sums.length % 2 === 0) await outside(() => carillon.transact(transfer));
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

  slow.test("endless conflicts end at the timeout or the signal, with nothing written", async () => {
    await using cluster = await start();
    const carillon = await handleOf(cluster);
    const stop = new AbortController();
    let runs = 0;
    const loses = async (tx: Transaction): Promise<void> => {
      await tx.get("a");
      await outside(() => carillon.kv.increment("a"));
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

  slow.test("a function that returns before its work has ended commits nothing", async () => {
    await using cluster = await start();
    const carillon = await handleOf(cluster);
    const debit = async (tx: Transaction, key: string): Promise<void> => {
      const entry = await tx.get(key);
      tx.put(key, { json: numberOf(entry) - 1 });
    };
    const bodies: ((tx: Transaction) => unknown)[] = [
      (tx) => ["a", "z"].forEach((key) => debit(tx, key)),
      (tx) => void tx.get("z").catch(() => null).then(() => tx.delete("z")),
      (tx) => {
        const far = tx.get("z");
        void tx.get("a").then(() => far).then(() => tx.delete("z"));
      },
      (tx) => void continuations().then(() => tx.delete("a")),
      (tx) => void tx.scan({ prefix: "z" }).then(() => tx.delete("z")),
      (tx) => void tx.getMany(["z"]).then(() => tx.delete("z")),
      (tx) => void tx.get("z").then(() => cluster.sleep(50)).then(() => tx.delete("z")),
      (tx) => void tx.get("z"),
    ];
    for (const body of bodies) {
      expect(await failure(carillon.transact((tx) => (tx.put("order", "paid"), body(tx)))))
        .toMatchObject({ code: "bad-request", outcome: "none", message: expect.stringContaining("forEach") });
    }
    await cluster.sleep(200);
    expect((await carillon.kv.getMany(["order", "a", "z"])).map(numberOf)).toEqual([0, 50, 50]);
  });

  slow.test("code that misses the commit learns what has become of the rest", async () => {
    await using cluster = await start();
    const carillon = await handleOf(cluster);
    const late: Promise<string>[] = [];
    const body = (tx: Transaction): void => {
      tx.increment("z");
      for (const ms of [2, 500]) {
        const writing = cluster.sleep(ms).then(() => tx.delete("a"));
        late.push(failure(writing).then(({ message }) => /effect, (.*);/.exec(message)![1]!));
      }
    };
    await carillon.transact(body);
    await carillon.transact((tx) => (body(tx), Promise.reject(new Error("no")))).catch(() => {});
    expect(await Promise.all(late)).toEqual([
      "but the rest was sent, and may have been committed without it",
      "but the rest was committed without it",
      ...Array(2).fill("and that run of the function has written nothing"),
    ]);
    expect((await carillon.kv.getMany(["a", "z"])).map(numberOf)).toEqual([50, 51]);
  });

  test("the timeout and the signal end a function that hangs, which commits nothing later", async () => {
    await using cluster = await start();
    const carillon = await handleOf(cluster);
    const resume = Promise.withResolvers<void>();
    let finished = 0;
    const hangs = async (tx: Transaction): Promise<void> => {
      await transfer(tx);
      await resume.promise;
      tx.put("b", "1");
      finished++;
    };
    const [later, inside] = [new AbortController(), new AbortController()];
    void cluster.sleep(300).then(() => later.abort());
    const ends: string[] = [];
    for (
      const call of [
        carillon.transact(hangs, { timeoutMs: 300 }),
        carillon.session().transact(hangs, { signal: later.signal }),
        carillon.transact(() => (inside.abort(), resume.promise), { signal: inside.signal }),
      ]
    ) call.catch(({ code, outcome }: CarillonError) => ends.push(`${code} ${outcome}`));
    await cluster.sleep(350);
    expect(ends.sort()).toEqual(["cancelled none", "cancelled none", "timeout none"]);
    resume.resolve();
    await cluster.sleep(200);
    expect([finished, ...(await carillon.kv.getMany(["a", "b"])).map(numberOf)]).toEqual([2, 50, 0]);
  });

  test("a read that uses up the timeout reports its own error", async () => {
    await using cluster = await start();
    const carillon = await handleOf(cluster);
    cluster.pause(2);
    expect((await failure(carillon.transact(transfer, { timeoutMs: 300 }))).message).toContain('"z"');
  });

  test("a strict function with one read waits for every group", async () => {
    await using cluster = await start();
    const carillon = await handleOf(cluster);
    cluster.pause(2);
    await carillon.kv.put("a", "1");
    expect(await failure(carillon.transact((tx) => tx.get("a"), { strict: true, timeoutMs: 500 })))
      .toMatchObject({ outcome: "none" });
  });

  slow.test.each(["login", "session"])(
    "a renewal of %s conflicts if the function has used the expiry time",
    async (key) => {
      await using cluster = await start();
      const carillon = await handleOf(cluster);
      await carillon.kv.put(key, "v", { ttlMs: 60_000 });
      const entry = (await carillon.kv.get(key))!;
      let ttlMs = 60_000;
      const renew = () => carillon.kv.renew(key, entry.version, ttlMs *= 2);
      const runs = async (body: (tx: Transaction) => Promise<unknown>) =>
        (await runsOf(carillon, body, renew)).length;
      expect(await runs(async (tx) => (await tx.get(key))!.expiresAtMs)).toBe(2);
      expect(await runs(async (tx) => (await tx.scan({ start: "d" })).map((one) => one.expiresAtMs))).toBe(2);
      expect(await runs(async (tx) => (await tx.get(key))!.text())).toBe(1);
      expect((await carillon.txn().check(key, entry).commit()).ok).toBeTrue();
    },
  );

  test("a deletion is refused after a scan whose limit has no effect", async () => {
    await using cluster = await start();
    const carillon = await handleOf(cluster);
    const clear = (range: object): Promise<void> =>
      carillon.transact(async (tx) => (await tx.scan(range)).forEach(({ key }) => tx.delete(key)));
    for (
      const range of [
        { prefix: undefined },
        { prefix: undefined, limit: 9 },
        { start: "a", end: undefined },
        { key: "a" },
      ]
    ) {
      expect(await failure(clear(range))).toMatchObject({ code: "bad-request", outcome: "none" });
    }
    await clear({ prefix: "z", start: undefined });
    await clear({ start: undefined, limit: 1 });
    expect((await carillon.kv.count()).count).toBe(0);
  });

  test("each option of a transaction has its effect, or is reported", async () => {
    await using cluster = await start();
    const carillon = await handleOf(cluster);
    const ttl = { ttlMs: 60_000 };
    const write = (tx: Pick<Transaction, "put" | "increment" | "add">, prefix: string): void => {
      tx.put(`${prefix}put`, "1", ttl);
      tx.increment(`${prefix}sum`, 1, ttl);
      tx.add(prefix, "1", { ...ttl, suffix: "add" });
    };
    const txn: Txn = carillon.txn();
    write(txn, "k/1");
    await txn.commit();
    await carillon.transact((tx) => write(tx, "k/2"));
    const entries = await carillon.transact((tx) => tx.scan({ prefix: "k/", keysOnly: true }));
    expect(entries.map((one) => [one.key.slice(-3), one.text(), typeof one.expiresAtMs]))
      .toEqual(["add", "put", "sum", "add", "put", "sum"].map((name) => [name, "", "number"]));
    expect(await failure(carillon.transact(() => 1, { signal: AbortSignal.abort() }))).toMatchObject({
      code: "cancelled",
    });
    expect(() => txn.put("late", "1")).toThrow("after commit()");
  });

  test("mistakes are refused, and write nothing", async () => {
    await using cluster = await start();
    const carillon = await handleOf(cluster);
    const refusal = async (body: (tx: Transaction) => unknown, options?: object): Promise<string> =>
      (await failure(carillon.transact(body, options))).message;
    expect(await refusal((tx) => (tx.add("b", "1"), tx.scan()))).toContain('after adding to "b"');
    expect(await refusal((tx) => (tx.put("b", "x"), tx.increment("b")))).toContain('"b" holds no number');
    expect(await refusal((tx) => (tx.increment("b", 2 ** 53 - 1), tx.increment("b")))).toContain("rounded");
    expect(await refusal((tx) => tx.put("b", "1", { keepTtl: 1 } as object))).toContain("true or false");
    expect(await refusal((tx) => tx.put("b", "1", { ifVersion: null } as object))).toContain("ifVersion");
    expect(await refusal((tx) => tx.put("b", "1"), { idempotencyKey: "" })).toContain("idempotency key");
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
  const snapshot = () => Promise.reject(new Error("a function that writes takes no snapshot"));
  let runs = 0;
  const result = await transact({ kv, txn, snapshot }, globalPlatform, (tx) => (runs++, transfer(tx)), {})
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

test("a renewal that is ordered just before the commit fails its check", async () => {
  await using cluster = await start();
  const { kv, txn } = cluster.node(1);
  await kv.put("session", "v", { ttlMs: 60_000 });
  const { entry, position } = await kv.read("session");
  const [, result] = await Promise.all([
    kv.renew("session", entry!.version, 120_000),
    txn().check("session", entry, { unrenewedSince: position }).delete("session").commit(),
  ]);
  expect(result).toMatchObject({ ok: false, failed: [{ check: 0, version: entry!.version }] });
});

test("a function may read more keys than its credential's rate allows in a second", async () => {
  await using cluster = await started(1, { options: () => ({ token: root }) });
  const grants = [{ kind: "keys", prefix: "k", rights: ["read"] }] as const;
  const { token } = await cluster.node(1).admin.createToken("app", { grants, rate: 20 });
  const client = await cluster.client(1, token!);
  const keys = Array.from({ length: 25 }, (_, at) => `k${at}`);
  expect(await client.transact((tx) => tx.getMany(keys))).toEqual(keys.map(() => null));
  const afterFailure = client.transact(async (tx) => {
    expect((await failure(tx.get("secret"))).code).toBe("forbidden");
    return await tx.getMany(keys);
  });
  expect(await afterFailure).toHaveLength(25);
});
