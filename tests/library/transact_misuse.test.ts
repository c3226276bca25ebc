/** `transact` refuses a function that would commit a wrong sum, and then writes nothing. */
import { describe, expect, test } from "bun:test";
import { checked } from "../../edge/library/checked.ts";
import type { Carillon, Entry, Transaction } from "../../mod.ts";
import { failure } from "../harness/failure.ts";
import { slow } from "../harness/slow.ts";
import { started } from "../services/revert/kit.ts";

type Body = (tx: Transaction) => unknown;

const names = ["ada", "bob", "eve"];
const numberOf = (entry: Entry | null | undefined): number => entry?.json<number>() ?? 0;
const balances = async ({ kv }: Carillon): Promise<string> => `${(await kv.getMany(names)).map(numberOf)}`;

async function add(tx: Transaction, key: string, amount: number): Promise<void> {
  tx.put(key, { json: numberOf(await tx.get(key)) + amount });
}

async function pay(tx: Transaction, to: string): Promise<void> {
  await add(tx, "ada", -10);
  await add(tx, to, 10);
}

describe.each(["embedded", "HTTP"])("%s", (kind) => {
  async function start() {
    const cluster = await started(1);
    const carillon: Carillon = kind === "HTTP" ? await cluster.client(1) : checked(cluster.node(1));
    await carillon.kv.put("ada", { json: 100 });
    /** Each body is refused, also if it hides the error. */
    const refuses = async (text: string, bodies: readonly Body[]): Promise<void> => {
      for (const body of bodies) {
        const hiding = (tx: Transaction) => Promise.try(body, tx).catch(() => tx.put("eve", { json: 1 }));
        for (const one of [body, hiding]) {
          expect(await failure(carillon.transact(one)), `${body}`)
            .toMatchObject({ code: "bad-request", outcome: "none", message: expect.stringContaining(text) });
        }
      }
      expect(await balances(carillon)).toBe("100,0,0");
    };
    return { cluster, carillon, refuses, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
  }

  slow.test("updates of one key that overlap are refused", async () => {
    await using kit = await start();
    const twice = (update: Body): Body => (tx) => Promise.all([update(tx), update(tx)]);
    await kit.refuses("holds an older read", [
      (tx) => Promise.all([pay(tx, "bob"), pay(tx, "eve")]),
      (tx) => Promise.all([add(tx, "ada", 1), tx.increment("ada")]),
      twice(async (tx) => tx.put("ada", { json: numberOf((await tx.getMany(names))[0]) - 1 })),
      twice(async (tx) => tx.put("ada", { json: numberOf((await tx.scan({ prefix: "a" }))[0]) - 1 })),
      twice(async (tx) => tx.put(`id/${(await tx.scan({ prefix: "id/" })).length}`, "")),
      twice(async (tx) => await tx.get("ada") && (tx.delete("ada"), tx.increment("bob", 100))),
      twice((tx) => add(tx, "ada", 1).then(() => tx.get("ada"))),
      async (tx) => {
        const slowly = tx.get("ada").then(async (ada) => {
          await kit.cluster.sleep(50);
          tx.put("ada", { json: numberOf(ada) - 1 });
        });
        await kit.cluster.sleep(20);
        await Promise.all([slowly, add(tx, "ada", -1)]);
      },
      async (tx) => {
        const [from, to] = await tx.getMany(["ada", "ada"]);
        tx.put("ada", { json: numberOf(from) - 10 });
        tx.put("ada", { json: numberOf(to) + 10 });
      },
    ]);
  });

  test("updates of different keys, repeated reads and successive updates commit", async () => {
    await using kit = await start();
    await kit.carillon.transact(async (tx) => {
      await Promise.all([tx.get("ada"), tx.get("ada"), tx.scan()]);
      await Promise.all(names.map((name) => add(tx, name, 1)));
      for (const name of ["bob", "eve"]) await pay(tx, name);
      await Promise.all([1, 2].map(async (by) => await tx.get("bob") && tx.increment("bob", by)));
    });
    await kit.carillon.transact(async (tx) => {
      const eve = numberOf(await tx.get("eve"));
      for (const more of [1, 2]) tx.put("eve", { json: eve + more });
    });
    expect(await balances(kit.carillon)).toBe("81,14,13");
  });

  slow.test("a nested call and a write that bypasses tx are refused, through every handle", async () => {
    await using kit = await start();
    for (const other of [kit.carillon, kit.carillon.session(), await kit.cluster.client(1)]) {
      await kit.refuses("on its own", [
        () => other.transact((tx) => pay(tx, "bob")),
        (tx) => pay(tx, "eve").then(() => other.transact((tx) => pay(tx, "bob"))),
        (tx) => pay(tx, "eve").then(() => other.kv.increment("bob")),
        () => other.txn().sum("bob", 1).commit(),
        () => other.log("audit").append("paid"),
      ]);
    }
  });

  test("a write that is based on a read without tx is refused, unless that is of the past or of another handle", async () => {
    await using kit = await start();
    const { kv } = kit.carillon;
    const plus = (entry: Entry | null | undefined) => ({ json: numberOf(entry) + 1 });
    await kit.refuses("has read it without tx", [
      async (tx) => tx.put("ada", plus(await kv.get("ada"))),
      async (tx) => tx.put("bob", plus((await kv.getMany(names))[1])),
      async (tx) => (await kit.carillon.session().kv.read("ada")).entry && tx.delete("ada"),
      async (tx) => tx.put("ada", plus((await kv.scan({ prefix: "ada" })).entries[0])),
      async (tx) => {
        for await (const entry of kv.list({ prefix: "ada" })) tx.put(entry.key, plus(entry));
      },
    ]);
    await kit.carillon.transact(async (tx) => {
      for await (const { key } of kv.list({ prefix: "eve" })) tx.put(key, plus(await tx.get(key)));
      for await (const { key } of kv.list({ prefix: "bob", keysOnly: true })) tx.put(key, { json: 0 });
      throw new RangeError("not refused");
    }).catch((error) => expect(error).toBeInstanceOf(RangeError));
    const [{ position: at }, other] = [await kv.read("ada"), await kit.cluster.client(1)];
    await kit.carillon.transact(async (tx) => {
      tx.put("ada", plus(await kv.get("ada", { at })));
      tx.put("bob", plus(await other.kv.get("bob")));
      if (await kv.get("eve") === null) tx.increment("eve");
    });
    expect(await balances(kit.carillon)).toBe("101,1,1");
  });

  test("concurrent calls, calls that a function leaves in a timer, and reads without tx are not nested", async () => {
    await using kit = await start();
    const { carillon } = kit;
    const later: Promise<void>[] = [];
    const payBob = (): Promise<void> => carillon.transact((tx) => pay(tx, "bob"));
    const long = carillon.transact(async (tx) => {
      await Promise.all([carillon.kv.get("ada"), carillon.txn().get("ada").commit(), kit.cluster.sleep(200)]);
      await pay(tx, "eve");
    });
    await carillon.transact(() => void later.push(kit.cluster.sleep(20).then(payBob)));
    await Promise.all([long, payBob(), payBob(), ...later]);
    expect(await balances(carillon)).toBe("60,30,10");
  });
});

slow.test("without AsyncLocalStorage, a nested call is refused at the start and right after a read", async () => {
  const program = `
    const { open } = await import(${JSON.stringify(import.meta.resolve("../../mod.ts"))});
    const db = await open();
    process.getBuiltinModule = undefined;
    const count = (tx) => tx.get("n").then((n) => tx.put("n", { json: (n?.json() ?? 0) + 1 }));
    const nested = [() => db.transact(count), async (tx) => (await tx.get("a"), await db.transact(count))];
    const ends = await Promise.allSettled([...nested, count, count, count].map((body) => db.transact(body)));
    console.log(ends.map((end) => end.reason?.code ?? "ok").join(), (await db.kv.get("n")).text());
    await db.close();`;
  const { stdout } = Bun.spawn([process.execPath, "--eval", program]);
  expect(await new Response(stdout).text()).toBe("bad-request,bad-request,ok,ok,ok 3\n");
});
