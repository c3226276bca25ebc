/** The adapter's warnings and refusals, and the advice in each. */
import { Database } from "bun:sqlite";
import { expect, spyOn, test } from "bun:test";
import { existsSync, mkdirSync, mkdtempSync, rmdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import * as warnings from "../../../edge/util/warnings.ts";
import { open } from "../../../mod.ts";
import { sqliteMachine } from "../../../sqlite.ts";
import { stateMachine } from "../../../state-machine.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { machineOn, rows } from "./cases.ts";
import { checkGenerated } from "./generated.ts";

onVirtualTime();

/** Other tests of this process may have printed the same warnings. */
function watchWarnings() {
  const spy = spyOn(warnings, "warnOnce").mockImplementation(() => {});
  const take = () => [...new Set(spy.mock.calls.map(String))].map((text) => (spy.mockClear(), text));
  return { take, [Symbol.dispose]: () => spy.mockRestore() };
}

test("a new partition refuses a schema that cannot be restored, and starts with a corrected one", async () => {
  using _ = watchWarnings();
  await using carillon = await open();
  const notes = stateMachine(carillon, { partitions: ["notes"] });
  const serve = (table: string) =>
    notes.serve(
      "notes",
      sqliteMachine(new Database(), {
        rulesVersion: 1,
        migrations: { 1: `CREATE TABLE ${table} (a); CREATE VIRTUAL TABLE f USING fts4(content=${table})` },
        apply: () => true,
      }),
    );
  expect(await serve("f_content").catch(String)).toContain("correct the schema, and start on a new file");
  await using _replica = await serve("texts");
  expect(await notes.call("notes", 1)).toBe(true);
});

test("an existing partition with such a schema starts with a warning, and a migration corrects it", async () => {
  using warned = watchWarnings();
  const db = new Database();
  const first = { 1: "CREATE VIRTUAL TABLE f USING fts5(a, content=texts)" };
  await machineOn(db, { migrations: first }).commit("from 0.4.0");
  const next = machineOn(db, { rulesVersion: 2, migrations: { ...first, 2: "CREATE TABLE texts (a)" } });
  await next.items();
  expect(warned.take()).toEqual([expect.stringMatching(/can be restored.*no such table.*new migration/)]);
  await next.run("INSERT INTO texts VALUES ('bell')");
  const copy = machineOn(new Database());
  await copy.restore(await next.items());
  expect([rows(copy.db, "SELECT * FROM f('bell')"), warned.take()]).toEqual([["bell"], []]);
});

test("a schema that needs the program's function is accepted", async () => {
  const db = new DatabaseSync(":memory:");
  db.function("twice", { deterministic: true }, (a) => 2 * Number(a));
  const machine = machineOn(db, { migrations: { 1: "CREATE TABLE t (a, b AS (twice(a)))" } });
  expect(await machine.items()).toHaveLength(1);
});

test("after a rollback, an edited migration warns on every file, and a new version applies the change", async () => {
  using warned = watchWarnings();
  const first = { 1: "CREATE TABLE t (a)" };
  const deployed = { ...first, 2: "ALTER TABLE t ADD b; UPDATE t SET b = 1" };
  const own = machineOn(new Database(), { rulesVersion: 2, migrations: deployed });
  await own.commit("deployed");
  const items = await own.items();
  const rollBack = async (db: Database) => {
    const machine = machineOn(db, { migrations: first });
    await machine.restore(items);
    await machine.commit("rolled back");
    return db;
  };
  const deploy = (db: Database, migrations: Record<number, string>) =>
    machineOn(db, { rulesVersion: Object.keys(migrations).length, migrations });
  const [used, fresh] = [await rollBack(own.db as Database), await rollBack(new Database())];
  for (const db of [used, fresh]) deploy(db, deployed);
  expect(warned.take()).toEqual([]);
  deploy(used, { ...first, 2: "ALTER TABLE t ADD b; UPDATE t SET b = 2" });
  expect(warned.take()).toEqual([expect.stringContaining("migration 2 was added or edited")]);
  const edited = { ...first, 2: "ALTER TABLE t ADD c" };
  deploy(fresh, edited);
  expect(warned.take()).toEqual([expect.stringContaining("give the change a new version")]);
  await deploy(new Database(), edited).restore(items);
  expect(warned.take()).toEqual([expect.stringContaining("give the change a new version")]);
  await deploy(fresh, { ...deployed, 3: edited[2] }).run("SELECT b, c FROM t");
  expect(warned.take()).toEqual([]);
});

test.each([
  ["PRAGMA user_version = 7", "PRAGMA user_version is in no snapshot"],
  ["PRAGMA application_id = 7", "PRAGMA application_id is in no snapshot"],
  ["CREATE TEMP TABLE kept AS SELECT 1", 'pass { local: ["kept"] }'],
  ["CREATE TEMP TABLE listed AS SELECT 1; CREATE TEMP TABLE empty (a)", null],
  ["INSERT INTO t (n) VALUES (unixepoch('now'))", "uses random() or the current time"],
  ["CREATE TRIGGER r AFTER INSERT ON t BEGIN SELECT random(); END", "uses random() or the current time"],
  ["INSERT INTO t (s) VALUES (42.0)", "CAST(? AS INTEGER)"],
  ["INSERT INTO t VALUES (42.0, CAST(42.0 AS INTEGER))", null],
])("%s warns: %p", async (sql, warning) => {
  using warned = watchWarnings();
  const rules = { migrations: { 1: "CREATE TABLE t (n INTEGER, s TEXT)" }, local: ["listed"] };
  const machine = machineOn(new DatabaseSync(":memory:"), rules);
  expect(await machine.effectsOf(sql) === undefined).toBe(/now|random/.test(sql));
  await machine.commit("first");
  expect(warned.take()).toEqual(warning === null ? [] : [expect.stringContaining(warning)]);
});

test("lastInsertRowid warns only if it is read after a skipped insert", async () => {
  using warned = watchWarnings();
  const db = new Database();
  const machine = machineOn(db, {
    migrations: { 1: "CREATE TABLE t (a UNIQUE)" },
    apply(field) {
      expect(db.prepare("INSERT OR IGNORE INTO t VALUES (1)").run()[field as "changes"]).toBeNumber();
    },
  });
  for (const field of ["lastInsertRowid", "changes"]) await machine.run(field);
  expect(warned.take()).toEqual([]);
  await machine.run("lastInsertRowid");
  expect(warned.take()).toEqual([expect.stringContaining("use RETURNING")]);
});

test("saveStoreCopy throws if it cannot save the copy, and succeeds once it can", async () => {
  const folder = mkdtempSync(join(tmpdir(), "carillon-sqlite-"));
  using _ = { [Symbol.dispose]: () => rmSync(folder, { recursive: true }) };
  using db = new Database(join(folder, "it's.db"));
  const machine = machineOn(db, { migrations: { 1: "CREATE TABLE t (a)" } });
  const path = join(folder, "it's.db.aside-1");
  mkdirSync(path);
  expect(await machine.saveStoreCopy().catch(String)).toContain("no copy could be saved");
  rmdirSync(path);
  expect(existsSync((await machine.saveStoreCopy())!)).toBe(true);
});

test("a stopped replica leaves no trigger on the state's tables, and passes its build on", async () => {
  await using carillon = await open();
  const [db, bank] = [new Database(), stateMachine(carillon, { partitions: ["a"] })];
  const machine = sqliteMachine(db, {
    rulesVersion: 1,
    build: "abc",
    migrations: { 1: "CREATE TABLE t (a, b)" },
    apply: () => db.run("INSERT INTO t VALUES (1, 2)").changes,
  });
  const replica = await bank.serve("a", machine);
  expect([machine.build, await bank.call("a", 1)]).toEqual(["abc", 1]);
  await replica.stop();
  expect(rows(db, "SELECT name FROM sqlite_temp_master WHERE tbl_name = 't'")).toEqual([]);
});

slow.test("a replay with a fee stops, and the earlier code continues with another driver", async () => {
  using _ = watchWarnings();
  await using carillon = await open();
  const bank = stateMachine<number, true>(carillon, { partitions: ["bank"] });
  const serve = (db: Database | DatabaseSync, fee: number) =>
    bank.serve(
      "bank",
      sqliteMachine<number, true>(db, {
        rulesVersion: 1,
        migrations: { 1: "CREATE TABLE deposits (amount INTEGER)" },
        apply: (amount) => (db.prepare("INSERT INTO deposits VALUES (?)").run(amount - fee), true),
      }),
      { onError() {} },
    );
  const db = new Database();
  const first = await serve(db, 0);
  await bank.call("bank", 100);
  // The replica ends without a final snapshot.
  db.close();
  const call = bank.call("bank", 50, { timeoutMs: 120_000 });
  await first.done.catch(() => {});
  const stopped = await serve(new Database(), 1).then(({ done }) => done).catch((error) =>
    error.facts.reason
  );
  expect(stopped).toBe("diverged");
  const other = new DatabaseSync(":memory:");
  await using _replica = await serve(other, 0);
  await call;
  expect(rows(other, "SELECT amount FROM deposits")).toEqual(["100", "50"]);
});

slow.test("with generated schemas, both of Bun's drivers give the same digests", async () => {
  using _ = watchWarnings();
  for (let seed = 10; seed < 25; seed++) {
    const digests = [];
    for (const Driver of [Database, DatabaseSync]) {
      digests.push(
        await checkGenerated(() => {
          const db = new Driver(":memory:");
          db.exec("PRAGMA foreign_keys = ON");
          return db;
        }, seed),
      );
    }
    expect(digests[1], `seed ${seed}`).toEqual(digests[0]!);
  }
}, 60_000);
