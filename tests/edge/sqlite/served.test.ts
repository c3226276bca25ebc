/** The adapter under running mirrors and replicas. */
import { Database } from "bun:sqlite";
import { expect, spyOn, test } from "bun:test";
import { mirror } from "../../../mirror.ts";
import { open } from "../../../mod.ts";
import { sqliteMachine, sqliteSink } from "../../../sqlite.ts";
import { stateMachine } from "../../../state-machine.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { machineOn, rows } from "./cases.ts";

onVirtualTime();

/** Version 2 takes a fee of 1. Returns the balance. */
function ledger(db: Database, version: 1 | 2, poison?: number, rules: object = { readableFrom: 1 }) {
  return sqliteMachine<number, number>(db, {
    rulesVersion: version,
    migrations: {
      1: "CREATE TABLE deposits (id INTEGER PRIMARY KEY, amount, undoes REFERENCES deposits)",
      ...version === 2 && { 2: "ALTER TABLE deposits ADD fee" },
    },
    apply(amount) {
      db.run(
        `INSERT INTO deposits ${version === 1 ? "(amount) VALUES (?)" : "(amount, fee) VALUES (? - 1, 1)"}`,
        [amount],
      );
      if (amount === poison) throw new Error("poison");
      return Number(rows(db, "SELECT sum(amount) FROM deposits"));
    },
    async restoreOther(items) {
      db.run("DELETE FROM deposits");
      for await (const amount of items) {
        db.run("INSERT INTO deposits (amount) VALUES (?)", [amount as number]);
      }
    },
    ...rules,
  });
}

async function start(foreignKeys = "OFF") {
  const carillon = await open();
  const [one, other] = [new Database(), new Database()];
  for (const db of [one, other]) db.run(`PRAGMA foreign_keys = ${foreignKeys}`);
  const bank = stateMachine<number, number>(carillon, { partitions: ["a", "b"] });
  const warn = spyOn(console, "warn").mockImplementation(() => {});
  const dispose = async () => {
    await carillon.close();
    warn.mockRestore();
  };
  return { carillon, bank, one, other, warn, [Symbol.asyncDispose]: dispose };
}

test("a mirror that waits for a lock can be closed, and its successor resumes", async () => {
  await using kit = await start();
  const { carillon, one: db } = kit;
  await carillon.kv.put("a", "1");
  const first = mirror(carillon, {}, sqliteSink(db));
  await first.ready;
  db.run("BEGIN");
  await carillon.kv.put("a", "2");
  expect(await first.sync({ timeoutMs: 500 }).catch(({ code }) => code)).toBe("timeout");
  void first.close();
  await using second = mirror(carillon, {}, {
    ...sqliteSink(db),
    beginLoad: () => Promise.reject(new Error("loads")),
  });
  await first.done;
  db.run("ROLLBACK");
  await second.ready;
  expect(rows(db, "SELECT key, value FROM entries")).toEqual(["a,2"]);
});

for (const foreignKeys of ["OFF", "ON"]) {
  slow.test(`foreign keys ${foreignKeys}: hot reloads take over the database, also with other versions`, async () => {
    await using kit = await start(foreignKeys);
    const { bank, one: db } = kit;
    const [balances, replicas] = [[] as number[], [] as { done: Promise<void>; stop(): Promise<void> }[]];
    for (const version of [1, 1, 2, 1, 2] as const) {
      replicas.push(await bank.serve("a", ledger(db, version)));
      balances.push(await bank.call("a", 100));
    }
    expect(balances).toEqual([100, 200, 299, 399, 498]);
    expect(await bank.serve("b", ledger(db, 2)).catch(String)).toContain("give each partition its own");
    await replicas.at(-1)!.stop();
    await Promise.all(replicas.map(({ done }) => done));
    expect(db.inTransaction).toBe(false);
  });

  slow.test(`foreign keys ${foreignKeys}: replicas agree through a rolling deployment`, async () => {
    await using kit = await start(foreignKeys);
    const { bank, one, other, warn } = kit;
    const options = { snapshotEvery: 3 };
    const old = await bank.serve("a", ledger(one, 1), { onError() {} });
    await bank.call("a", 100);
    await using first = await bank.serve("a", ledger(other, 2), options);
    await until("the new version runs", () => old.waiting && !first.waiting);
    expect(await bank.call("a", 100)).toBe(199);
    await old.stop();
    await using _second = await bank.serve("a", ledger(one, 2), options);
    for (let calls = 0; calls < 10; calls++) await bank.call("a", 2);
    await until(
      "both have committed",
      () =>
        [one, other].every((db) =>
          !db.inTransaction && rows(db, "SELECT sum(amount) FROM deposits")[0] === "209"
        ),
    );
    expect(warn.mock.calls).toEqual([]);
  });

  test(`foreign keys ${foreignKeys}: half a command is rolled back, and mended code finishes it`, async () => {
    await using kit = await start(foreignKeys);
    const { bank, one: db } = kit;
    const broken = await bank.serve("a", ledger(db, 1, 13));
    await bank.call("a", 100);
    const call = bank.call("a", 13, { timeoutMs: 60_000 });
    expect(await broken.done.catch(String)).toContain("poison");
    expect(db.inTransaction).toBe(false);
    await using _ = await bank.serve("a", ledger(db, 2));
    expect(await call).toBe(112);
  });
}

for (const version of [undefined, 1]) {
  test(`a partition moves to the adapter from another store of version ${version}`, async () => {
    await using kit = await start();
    const { bank, one: db } = kit;
    let sum = 0;
    const old = await bank.serve<number>("a", {
      ...version && { rulesVersion: version },
      apply: (amount) => sum += amount,
      snapshot: () => [sum],
      async restore(items) {
        for await (sum of items);
      },
    });
    await bank.call("a", 100);
    await old.snapshot();
    await old.stop();
    await using _ = await bank.serve("a", ledger(db, 2));
    expect(await bank.call("a", 100)).toBe(199);
  });
}

test("a migration that is edited or added too late gives a warning", async () => {
  using warn = spyOn(console, "warn").mockImplementation(() => {});
  using db = new Database();
  for (
    const migrations of [{ 1: "SELECT 1", 3: "SELECT 3" }, { 1: "SELECT  1", 2: "SELECT 2", 3: "SELECT 4" }]
  ) {
    await machineOn(db, { rulesVersion: 3, migrations }).commit("cursor");
  }
  expect(warn.mock.calls.map(([text]) => /migration (\d)/.exec(text)?.[1])).toEqual(["2", "3"]);
});

test("a view that the program creates during an exchange is local", async () => {
  using db = new Database();
  const machine = sqliteMachine(db, {
    rulesVersion: 1,
    async apply(_, { exchange }) {
      db.run("CREATE VIEW first AS SELECT 1");
      await exchange(null);
      db.run("CREATE VIEW last AS SELECT 1");
    },
  });
  const exchange = () =>
    new Promise((resolve) => setImmediate(() => resolve(db.run("CREATE VIEW mine AS SELECT 1"))));
  await machine.apply(null, { exchange } as never);
  const [header] = await Array.fromAsync(await machine.snapshot({ resume() {} }));
  expect(header).toMatchObject({ objects: [{ name: "first" }, { name: "last" }] });
});

test("by default, a lower version does not take over after a migration", async () => {
  await using kit = await start();
  const { bank, one, other } = kit;
  const migrated = await bank.serve("a", ledger(one, 2, undefined, {}));
  await bank.call("a", 100);
  await migrated.stop();
  await using old = await bank.serve("a", ledger(other, 1));
  expect([await bank.call("a", 100).catch(({ code }) => code), old.waiting]).toEqual(["timeout", true]);
});

test("a deployment whose migration fails can be rolled back", async () => {
  await using kit = await start("ON");
  const { bank, one: db } = kit;
  await bank.serve("a", ledger(db, 1));
  await bank.call("a", 100);
  const broken = await bank.serve(
    "a",
    ledger(db, 2, undefined, { migrations: { 2: "DELETE FROM deposits; DROP TABLE missing" } }),
  );
  const call = bank.call("a", 100, { timeoutMs: 30_000 });
  expect(await broken.done.catch(String)).toContain("migration 2 has failed (no such table");
  await using _ = await bank.serve("a", ledger(db, 1));
  expect(await call).toBe(200);
});

test("a migration that has passed only on an empty database can be corrected without a warning", async () => {
  using warn = spyOn(console, "warn").mockImplementation(() => {});
  using source = new Database();
  const first = { 4: "CREATE TABLE t (a)" };
  const old = machineOn(source, { rulesVersion: 4, migrations: first });
  await old.run("INSERT INTO t VALUES (1), (1)");
  for (const commits of [false, true]) {
    using db = new Database();
    const on = (kind: string) =>
      machineOn(db, { rulesVersion: 5, migrations: { ...first, 5: `CREATE ${kind} i ON t (a)` } });
    const broken = on("UNIQUE INDEX");
    await broken.restore(await old.items());
    if (commits) await broken.commit("restored");
    expect(await broken.run("SELECT 1").catch(String)).toContain("migration 5 has failed");
    db.run("ROLLBACK");
    const mended = on("INDEX");
    if (!commits) await mended.restore(await old.items());
    await mended.run("SELECT 1");
    await mended.commit("migrated");
    on("INDEX");
  }
  expect(warn.mock.calls).toEqual([]);
});
