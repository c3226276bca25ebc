/** Migrations and restores, with every driver. */
import { deepStrictEqual as equal, ok, rejects, throws } from "node:assert";
import { type Case, type Db, machineOn, rows } from "./cases.ts";
import { checkGenerated } from "./generated.ts";

export const restoreCases: Record<string, Case> = {
  async "a migration stops at its first failing statement"(open) {
    const first = { 1: "CREATE TABLE t (a); INSERT INTO t VALUES (1), (1)" };
    const rebuild =
      "CREATE TABLE n (a UNIQUE); INSERT INTO n SELECT a FROM t; DROP TABLE t; ALTER TABLE n RENAME TO t";
    const migrations = [
      () => rebuild,
      (db: Db) => () => void db.exec(rebuild),
      () => "CREATE UNIQUE INDEX i ON t (a);\n",
    ];
    for (const migration of migrations) {
      const db = open();
      await machineOn(db, { migrations: first }).commit("first");
      const next = machineOn(db, { rulesVersion: 2, migrations: { ...first, 2: migration(db) } });
      await rejects(next.run("SELECT 1"), /migration 2 has failed \(UNIQUE/);
      equal(rows(db, "SELECT * FROM t"), ["1", "1"]);
    }
    throws(() => machineOn(open(), { migrations: { 1: `${first[1]}; ${rebuild}` } }), /UNIQUE/);
  },

  "a migration may have semicolons in triggers, strings, names and comments"(open) {
    const { db } = machineOn(open(), {
      migrations: {
        1: `-- first; 'comment
          CREATE TABLE "a;""" ([b;], \`end\`); ; /* ; */
          create trigger t after insert on "a;""" begin
            update "a;""" set \`end\` = case when 1 then '; END;''' end; -- ;
          end;
          INSERT INTO "a;""" VALUES ('--', 0) -- last`,
      },
    });
    equal(rows(db, 'SELECT * FROM "a;"""'), ["--,; END;'"]);
  },

  async "a full-text table may sort before the table or view that has its content"(open) {
    const migrations = {
      1: `CREATE TABLE notes (body); CREATE VIEW shown AS SELECT rowid, body FROM notes; INSERT INTO notes VALUES ('bell');
        CREATE VIRTUAL TABLE b USING fts4(content='notes'); CREATE VIRTUAL TABLE a USING fts4(content='b');
        CREATE VIRTUAL TABLE z USING fts4(content='shown')`,
    };
    const items = await machineOn(open("a.db"), { migrations }).items();
    for (const machine of [machineOn(open()), machineOn(open("a.db"), { migrations })]) {
      await machine.restore(items);
      equal(await machine.items(), items);
      equal(
        ["a", "b", "z"].map((name) =>
          rows(machine.db, `SELECT body FROM ${name} WHERE ${name} MATCH 'bell'`)[0]
        ),
        ["bell", "bell", "bell"],
      );
    }
  },

  async "a row that violates a CHECK constraint is restored"(open) {
    const [source, target] = [machineOn(open()), machineOn(open())];
    await source.run(
      `CREATE TABLE t (a CHECK (a > 0)); PRAGMA ignore_check_constraints = ON; INSERT INTO t VALUES (0)`,
    );
    await target.restore(await source.items());
    equal(rows(target.db, "SELECT * FROM t"), ["0"]);
    await rejects(target.run("INSERT INTO t VALUES (0)"), /CHECK/);
  },

  async "foreign keys cascade in the same order after a restore"(open) {
    const child = (name: string) =>
      `CREATE TABLE ${name} (p REFERENCES p ON DELETE CASCADE); INSERT INTO ${name} VALUES (1);
      CREATE TRIGGER ${name}_deleted AFTER DELETE ON ${name} BEGIN INSERT INTO audit VALUES ('${name}'); END`;
    const migrations = {
      1: `CREATE TABLE audit (a); CREATE TABLE p (id PRIMARY KEY); INSERT INTO p VALUES (1); ${child("z")}; ${
        child("y")
      }`,
    };
    const [source, target] = [machineOn(open(), { migrations }), machineOn(open(), { migrations })];
    await target.restore(await source.items());
    for (const machine of [source, target]) await machine.run("DELETE FROM p");
    equal(await target.items(), await source.items());
  },

  async "a new partition refuses a schema that cannot be restored"(open) {
    const refused: [string, RegExp][] = [
      ["CREATE VIRTUAL TABLE f USING fts5(a, content=missing)", /no such table/],
      ["CREATE TABLE t (b); CREATE VIRTUAL TABLE f USING fts5(a, content=t)", /no such column/],
      ["CREATE VIRTUAL TABLE f USING fts5(a, content=[])", /cannot be created again/],
      ["CREATE VIRTUAL TABLE f USING fts5(a, /* none */ content='')", /does not store its content/],
      ["CREATE TABLE f_content (a); CREATE VIRTUAL TABLE f USING fts5(a, content=f_content)", /f_content/],
      ["CREATE TABLE f_stat (a); CREATE VIRTUAL TABLE f USING fts3(a)", /"f_stat" is left out/],
      [`CREATE TABLE t (${Array.from({ length: 2000 }, (_, at) => `c${at}`)})`, /too many columns/],
    ];
    for (const [sql, why] of refused) {
      await rejects(machineOn(open(), { migrations: { 1: sql } }).items(), why, sql);
    }
  },

  async "a local full-text index of the state is no reason to refuse"(open) {
    const machine = machineOn(open(), { migrations: { 1: "CREATE TABLE t (a)" }, local: ["f"] });
    machine.db.exec("CREATE VIRTUAL TABLE f USING fts4(content=t)");
    equal((await machine.items()).length, 1);
  },

  async "with generated schemas, a restored copy equals the original, and has the same effects"(open) {
    const digests = [];
    for (const seed of [1, 2, 6]) digests.push(...await checkGenerated(open, seed));
    ok(new Set(digests).size > 20);
  },
};
