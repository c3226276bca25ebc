/** Calls of `transact` with one idempotency key are applied at most once. Each of a, m and z is in a group of its own. */
import { describe, expect, test } from "bun:test";
import { checked } from "../../edge/library/checked.ts";
import type { CarillonHandle } from "../../edge/library/handle.ts";
import type { Entry, Transaction } from "../../mod.ts";
import { partitionsOf } from "../../services/call/partitions.ts";
import { root } from "../edge/security/credentials/callers.ts";
import type { Cluster } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";
import { outside } from "../harness/outside.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";
import { started } from "../services/revert/kit.ts";

const groups = [
  { name: "eu", keys: [{ to: "m" }], acceptors: ["n1"] },
  { name: "us", keys: [{ from: "m", to: "z" }], acceptors: ["n2"] },
  { name: "ap", keys: [{ from: "z" }], acceptors: ["n1"] },
];
const keyed = { idempotencyKey: "order-1" };
const applied = { code: "key-reused", outcome: "applied" };
const numberOf = (entry: Entry | null): number => entry?.json<number>() ?? 0;

/** Pays from `a` to an account that depends on its balance. */
async function charge(tx: Transaction): Promise<void> {
  const balance = numberOf(await tx.get("a"));
  if (balance < 10) throw new Error("insufficient funds");
  const to = balance % 20 === 0 ? "m" : "z";
  tx.put(to, { json: numberOf(await tx.get(to)) + 10 });
  tx.put("a", { json: balance - 10 });
}

describe.each(["embedded", "HTTP"])("%s", (kind) => {
  async function start(balance: number) {
    const cluster: Cluster = await started(2, { options: () => ({ token: root }) }, { groups });
    const grants = [{ kind: "keys", prefix: "", rights: ["read", "write"] }] as const;
    const { token } = await cluster.node(1).admin.createToken("app", { grants });
    const [one, other] = await Promise.all(
      [1, 2].map((node) => kind === "HTTP" ? cluster.client(node, token!) : checked(cluster.node(node))),
    ) as [CarillonHandle, CarillonHandle];
    await one.kv.put("a", { json: balance });
    const balances = async (): Promise<string> => `${(await one.kv.getMany(["a", "m", "z"])).map(numberOf)}`;
    return { cluster, one, other, balances, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
  }

  test("a repeat writes nothing, whatever it reads, and returns no result that was never committed", async () => {
    await using kit = await start(100);
    const { one, other } = kit;
    for (const options of [keyed, { idempotencyKey: "k".repeat(255) }]) {
      await one.transact(charge, options);
      await other.transact(charge, options);
      await other.transact((tx) => tx.increment("a"), options);
      expect(await failure(other.transact((tx) => charge(tx).then(() => 1), options))).toMatchObject(applied);
    }
    expect(await kit.balances()).toBe("80,10,10");
    expect(await one.transact((tx) => charge(tx).then(() => 1), { idempotencyKey: "k".repeat(254) })).toBe(1);
  });

  slow.test("a call waits while another one with its key runs at the same node", async () => {
    await using kit = await start(100);
    const declines = (tx: Transaction): Promise<void> => tx.get("a").then(() => {});
    await Promise.all([declines, declines, charge, charge].map((body) => kit.one.transact(body, keyed)));
    expect(await kit.balances()).toBe("90,10,0");
  });

  test("a repeat that throws or declines because of the first call reports that it was applied", async () => {
    await using kit = await start(10);
    const { one, other } = kit;
    await one.transact(charge, keyed);
    expect(await failure(other.transact(charge, keyed)))
      .toMatchObject({ ...applied, cause: { message: "insufficient funds" } });
    expect(await failure(other.transact((tx) => charge(tx).catch(() => "declined"), keyed))).toMatchObject(
      applied,
    );
    expect(await kit.balances()).toBe("0,0,10");
  });

  test("a call that has thrown leaves the key usable", async () => {
    await using kit = await start(0);
    const { one, other } = kit;
    for (const handle of [one, other]) {
      expect(await handle.transact(charge, keyed).catch(String)).toBe("Error: insufficient funds");
    }
    await one.kv.put("a", { json: 40 });
    expect(await one.transact((tx) => charge(tx).then(() => "paid"), keyed)).toBe("paid");
    await other.transact(charge, keyed);
    expect(await kit.balances()).toBe("30,10,0");
  });

  slow.test.each([["a", "130,10,0"], ["m", "90,50,0"]])(
    "conflicts on %s do not hide the commit",
    async (key, sums) => {
      await using kit = await start(100);
      const { one, other } = kit;
      let runs = 0;
      await one.transact(async (tx) => {
        await charge(tx);
        if (++runs <= 2) await outside(() => other.kv.increment(key, 20));
      }, keyed);
      await other.transact(charge, keyed);
      expect([runs, await kit.balances()]).toEqual([3, sums]);
    },
  );

  slow.test("concurrent calls apply each key once", async () => {
    await using kit = await start(100);
    await Promise.all(
      Array.from(
        { length: 15 },
        (_, at) => (at % 2 ? kit.one : kit.other).transact(charge, { idempotencyKey: `order-${at % 5}` }),
      ),
    );
    expect(await kit.balances()).toBe("50,30,20");
  });

  slow.test("a repeat writes nothing after the keys have moved", async () => {
    await using kit = await start(100);
    const debit = async (tx: Transaction) => tx.put("a", { json: numberOf(await tx.get("a")) - 10 });
    await kit.one.transact(debit, keyed);
    await kit.cluster.node(1).admin.moveKeys("us", { prefix: "a" });
    await until("the key has moved", () => {
      const partitions = partitionsOf(kit.cluster.at(2).context.orderer.topology);
      return partitions.groupOf("a") === partitions.groupOf("m");
    });
    await kit.other.transact(debit, keyed);
    expect(await kit.balances()).toBe("90,0,0");
  });

  slow.test("a scan in reverse that ends in another group each time is applied once", async () => {
    await using kit = await start(100);
    await kit.one.txn().put("z1", "").put("m1", "").commit();
    const pop = async (tx: Transaction) => tx.delete((await tx.scan({ reverse: true, limit: 1 }))[0]!.key);
    for (const handle of [kit.one, kit.other]) await handle.transact(pop, keyed);
    expect((await kit.one.kv.scan()).entries.map(({ key }) => key)).toEqual(["a", "m1"]);
  });

  slow.test.each([[{}], [keyed]])("an unknown outcome names a key that settles it (%j)", async (options) => {
    await using kit = await start(100);
    let resume = (): void => {};
    const { outcome, message, facts } = await failure(kit.one.transact(async (tx) => {
      await charge(tx);
      resume = kit.cluster.pause(2);
    }, { ...options, timeoutMs: 500 }));
    const idempotencyKey = facts!["idempotencyKey"] as string;
    expect([outcome, message]).toEqual([
      "unknown",
      expect.stringContaining(`idempotencyKey: "${idempotencyKey}"`),
    ]);
    resume();
    await kit.cluster.sleep(2_000);
    for (const handle of [kit.other, kit.one]) await handle.transact(charge, { idempotencyKey });
    expect(await kit.balances()).toBe("90,10,0");
  });
});

test("a second job for a transaction that was applied is acknowledged", async () => {
  await using cluster = await started(1);
  const carillon = checked(cluster.node(1));
  const orders = carillon.log("orders");
  await orders.create({ consumers: ["billing"] });
  await orders.appendAll(["order-1", "order-1"]);
  await orders.work("billing", (job) =>
    carillon.transact((tx) => {
      tx.increment("charged");
      tx.done(job);
    }, { idempotencyKey: job.text() }), { limit: 2 }).stopped;
  expect([numberOf(await carillon.kv.get("charged")), await orders.consumer("billing").info()])
    .toMatchObject([1, { done: 2, waiting: 0 }]);
});
