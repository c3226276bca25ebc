/** What the adapter must do with every driver. It uses no test runner and no node, so that Deno and Node can run it too. */
import { deepStrictEqual as equal, rejects, throws } from "node:assert";
import { Buffer } from "node:buffer";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { MirrorChange, MirrorSink } from "../../../mirror.ts";
import { sqliteMachine, type SqliteRules, sqliteSink } from "../../../sqlite.ts";
import type { CommandContext } from "../../../state-machine.ts";
import fixture from "../../data/sqlite_adapter_1.json" with { type: "json" };

export interface Db {
  exec(sql: string): unknown;
  prepare(
    sql: string,
  ): { all(): unknown[]; run(...values: (string | number)[]): { changes: number | bigint } };
  close(): unknown;
}
export type Case = (open: (file?: string) => Db) => Promise<void> | void;

export async function runCase(Driver: new (path: string) => Db, body: Case): Promise<void> {
  const folder = mkdtempSync(join(tmpdir(), "carillon-sqlite-"));
  const opened: Db[] = [];
  try {
    await body((file) => {
      const db = new Driver(file === undefined ? ":memory:" : join(folder, file));
      db.exec("PRAGMA foreign_keys = ON; PRAGMA synchronous = OFF");
      opened.push(db);
      return db;
    });
  } finally {
    for (const db of opened) db.close();
    rmSync(folder, { recursive: true });
  }
}

export const rows = (db: Db, sql: string): string[] =>
  db.prepare(sql).all().map((row) => Object.values(row as object).join());
const bytesOf = (value: string | number[]) => new Uint8Array(Buffer.from(value as string));
const put = (key: string | number[], value: string | number[], type = "text/plain") =>
  ({
    kind: "put",
    entry: { keyBytes: bytesOf(key), bytes: () => bytesOf(value), type, version: "1" },
  }) as unknown as MirrorChange;
const copyOf = (db: Db) => rows(db, "SELECT key, value FROM entries ORDER BY key");

async function load(sink: MirrorSink, ...changes: MirrorChange[]) {
  await sink.cursor!();
  const loading = await sink.beginLoad();
  await loading.write(changes);
  await loading.commit("loaded");
}

/** Its commands are SQL. */
export function machineOn(db: Db, rules: Partial<SqliteRules<string, void>> = {}) {
  const machine = sqliteMachine<string, void>(db, {
    rulesVersion: 1,
    apply: (sql) => void db.exec(sql),
    ...rules,
  });
  return {
    db,
    cursor: machine.cursor,
    commit: async (cursor: string) => await machine.commit!(cursor),
    run: async (sql: string, version = machine.rulesVersion) =>
      await machine.apply(sql, { version } as CommandContext),
    async effectsOf(sql: string) {
      await machine.apply(sql, { version: machine.rulesVersion } as CommandContext);
      return machine.digestEffects!();
    },
    saveStoreCopy: async () => await machine.saveStoreCopy!(),
    async items() {
      const items: unknown[] = [];
      for await (const item of await machine.snapshot({ resume() {} })) {
        items.push(item instanceof Uint8Array ? Buffer.from(item).toString("hex") : item);
      }
      return items;
    },
    restore: async (items: unknown[]) =>
      await machine.restore(
        (async function* () {
          for (const item of items) {
            if (item instanceof Error) throw item;
            yield typeof item === "string" ? Buffer.from(item, "hex") : item;
          }
        })(),
        1,
      ),
  };
}

export const everything = `
  CREATE TABLE any ("a ""b", "1" TEXT, rowid REAL);
  INSERT INTO any ("a ""b") VALUES ('deleted'), (NULL), (9223372036854775807), (-9007199254740993), (1.0), (0.1), (9e999), ('1'), (''),
    (x''), (x'00ff00'), (CAST(x'efbbbf6100ff' AS TEXT));
  DELETE FROM any WHERE oid = 1;
  CREATE TABLE parent (id INTEGER PRIMARY KEY AUTOINCREMENT, name UNIQUE, loud AS (upper(name)), size AS (length(name)) STORED);
  CREATE TABLE child (parent INT REFERENCES parent ON DELETE CASCADE, n ANY, PRIMARY KEY (parent, n)) WITHOUT ROWID, STRICT;
  CREATE VIRTUAL TABLE names USING fts5(name, content=parent, content_rowid=id);
  CREATE TRIGGER born AFTER INSERT ON parent BEGIN
    INSERT INTO child VALUES (new.id, 1); INSERT INTO names (rowid, name) VALUES (new.id, new.name);
  END;
  CREATE VIEW family AS SELECT loud, size, n FROM parent JOIN child ON id = parent;
  CREATE INDEX by_n ON child (n);
  INSERT INTO parent (name) VALUES ('ada'), ('bob');
  DELETE FROM parent WHERE id = 2;
  CREATE VIRTUAL TABLE notes USING fts5(body);
  CREATE VIRTUAL TABLE words USING fts5vocab(notes, row);
  INSERT INTO notes (notes, rank) VALUES ('rank', 'bm25(2.0)'), ('automerge', 8);
  INSERT INTO notes (rowid, body) VALUES (7, 'one bell');
  CREATE VIRTUAL TABLE spans USING rtree(id, low, high);
  INSERT INTO spans VALUES (5, 0.5, 2)`;
const simple = { migrations: { 1: "CREATE TABLE t (a UNIQUE)" } };

export const cases: Record<string, Case> = {
  async "a sink keeps bytes and types"(open) {
    const db = open();
    const sink = sqliteSink(db, { table: 'my "copy' });
    await load(
      sink,
      put("1", "2"),
      put("b", [], "a/b"),
      put("c\0", "{}", "application/json"),
      put([255], [254]),
      put("d", ""),
    );
    await sink.apply([
      { kind: "renew", key: "1", keyBytes: bytesOf("1"), version: "1", expiresAtMs: 2e12 },
      { kind: "delete", key: "d", keyBytes: bytesOf("d") },
    ], "next");
    equal(rows(db, 'SELECT quote(key), quote(value), quote(expires) FROM "my ""copy" ORDER BY key'), [
      "'1','2',2000000000000",
      "'b',X'',NULL",
      "X'6300','{}',NULL",
      "X'FF',X'FE',NULL",
    ]);
    equal(await sink.cursor!(), "next");
    db.exec('DROP TABLE "my ""copy"; CREATE TABLE entries (key, value)');
    equal(await sink.cursor!(), null);
    throws(() => sqliteSink(db), /no column "type"/);
    throws(() => sqliteSink("copy.db" as never), /pass an open database/);
  },

  async "a load applies only the differences, and keeps what the user has attached"(open) {
    const db = open();
    const sink = sqliteSink(db);
    await load(sink, put("a", "1"), put("b", "1"), put("c", "1"));
    db.exec(`CREATE INDEX mine ON entries (value); ALTER TABLE entries ADD twice AS (value * 2);
      CREATE VIEW doubled AS SELECT key, twice FROM entries INDEXED BY mine WHERE value > '';
      CREATE TABLE stars (key REFERENCES entries ON DELETE CASCADE); INSERT INTO stars VALUES ('a'), ('b'), ('c');
      CREATE TABLE seen (key); CREATE TRIGGER updated AFTER UPDATE ON entries BEGIN INSERT INTO seen VALUES (new.key); END`);
    await (await sink.beginLoad()).write([put("abandoned", "1")]);
    equal(copyOf(db), ["a,1", "b,1", "c,1"]);
    await load(sink, put("a", "1"), put("b", "2"), put("d", "3"));
    equal(["doubled", "stars", "seen"].map((name) => rows(db, `SELECT * FROM ${name}`)), [
      ["a,2", "b,4", "d,6"],
      ["a", "b"],
      ["b"],
    ]);
  },

  async "a unique index allows a swap, and a duplicate changes nothing"(open) {
    const db = open();
    const sink = sqliteSink(db);
    db.exec("CREATE UNIQUE INDEX mine ON entries (value)");
    await load(sink, put("a", "1"), put("b", "2"));
    await load(sink, put("a", "2"), put("b", "1"));
    await sink.apply([put("a", "1"), put("b", "2")], "swapped");
    await rejects(async () => await sink.apply([put("c", "3"), put("d", "1")], "refused"), /UNIQUE/);
    equal([copyOf(db), await sink.cursor!()], [["a,1", "b,2"], "swapped"]);
  },

  async "a sink waits for readers, writers and its own handle, and a later one fences it"(open) {
    const [db, other] = [open("a.db"), open("a.db")];
    const sink = sqliteSink(db);
    await load(sink);
    db.exec("PRAGMA busy_timeout = 600000");
    for (
      const [user, sql] of [[other, "BEGIN; SELECT * FROM entries"], [other, "BEGIN EXCLUSIVE"], [
        db,
        "BEGIN",
      ]] as const
    ) {
      user.exec(sql);
      const applied = sink.apply([put("a", sql)], sql);
      user.exec("ROLLBACK");
      await applied;
      equal(copyOf(other), [`a,${sql}`]);
    }
    equal(rows(db, "PRAGMA busy_timeout"), ["600000"]);
    equal(await sqliteSink(other).cursor!(), "BEGIN");
    await rejects(async () => await sink.apply([], "late"), /taken over/);
  },

  async "every driver writes and restores the snapshot of format 1"(open) {
    const [source, target] = [machineOn(open()), machineOn(open(), simple)];
    await source.run(everything);
    equal(await source.items(), fixture.items);
    for (let round = 0; round < 2; round++) await target.restore(fixture.items);
    equal(await target.items(), fixture.items);
    for (const machine of [source, target]) {
      await machine.run("INSERT INTO parent (name) VALUES ('eve'); INSERT INTO notes VALUES ('two bell')");
      await rejects(machine.run("INSERT INTO child VALUES (9, 1)"), /FOREIGN KEY/);
    }
    const values = `oid, typeof("a ""b"), hex("a ""b") FROM any`;
    for (
      const query of [
        values,
        "* FROM family",
        "rowid FROM names('ada OR eve')",
        "rowid, rank FROM notes('bell')",
        "* FROM words",
        "* FROM spans",
      ]
    ) {
      equal(rows(target.db, `SELECT ${query}`), rows(source.db, `SELECT ${query}`));
    }
    equal(await target.items(), await source.items());
    await rejects(target.restore([{ carillonSqlite: 2 }]), /newer release/);
  },

  async "a file of format 1 resumes"(open) {
    const db = open();
    db.exec(fixture.file.join(";"));
    equal([machineOn(db, simple).cursor, await sqliteSink(db).cursor!()], ["machine", "mirror"]);
  },

  async "only a commit saves, and it waits for a reader"(open) {
    const [machine, reader] = [machineOn(open("a.db"), simple), open("a.db")];
    const rival = machineOn(open("a.db"), simple);
    await machine.run("INSERT INTO t VALUES (1)");
    reader.exec("BEGIN");
    equal(rows(reader, "SELECT * FROM t"), []);
    const committed = machine.commit("first");
    await machine.items();
    reader.exec("COMMIT");
    await committed;
    await rejects(machine.restore([fixture.items[0], new Error("broken")]), /broken/);
    equal([rows(reader, "SELECT * FROM t"), machineOn(reader, simple).cursor], [["1"], "first"]);
    await rejects(machine.commit("second"), /incomplete/);
    await rejects(rival.run("SELECT 1"), /another replica/);
  },

  async "a command that ends the transaction costs the cursor"(open) {
    for (
      const sql of [
        "COMMIT; BEGIN",
        "ROLLBACK; INSERT INTO t VALUES (2)",
        "INSERT OR ROLLBACK INTO t VALUES (1)",
      ]
    ) {
      const machine = machineOn(open(), simple);
      const items = await machine.items();
      await machine.commit("first");
      await machine.run("SAVEPOINT mine; INSERT INTO t VALUES (1); RELEASE mine");
      await rejects(machine.run(sql), /use savepoints/);
      const next = machineOn(machine.db, simple);
      equal(next.cursor, null);
      await rejects(next.run("SELECT 1"), /incomplete/);
      await next.restore(items);
      equal(await next.items(), items);
    }
  },

  async "a migration runs once, at its version's first command, and does not cascade"(open) {
    const first = {
      1: "CREATE TABLE p (id PRIMARY KEY); CREATE TABLE c (p REFERENCES p ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED)",
    };
    const rebuild =
      "CREATE TABLE n (id PRIMARY KEY, fee); INSERT INTO n SELECT id, 5 FROM p; DROP TABLE p; ALTER TABLE n RENAME TO p";
    const second = { rulesVersion: 2, migrations: { ...first, 2: rebuild } };
    const old = machineOn(open(), { migrations: first });
    await old.run("INSERT INTO c VALUES (1); INSERT INTO p VALUES (1)");
    await old.commit("old");
    const before = await old.items();
    const [resumed, fresh] = [machineOn(old.db, second), machineOn(open(), second)];
    await fresh.restore(before);
    for (const machine of [resumed, fresh]) {
      await machine.run("SELECT 1", 1);
      equal(await machine.items(), before);
      await machine.run("UPDATE p SET fee = fee + 1");
    }
    const rolledBack = machineOn(open(), { migrations: first });
    await rolledBack.restore(await fresh.items());
    await rolledBack.run("SELECT 1");
    equal(await rolledBack.items(), await resumed.items());
    await fresh.restore(await rolledBack.items());
    await fresh.run("SELECT 1");
    equal(rows(fresh.db, "SELECT * FROM p, c"), ["1,6,1"]);
    await rejects(fresh.run("INSERT INTO c VALUES (2)"), /violates its foreign key/);
    const orphaning = machineOn(open(), { ...second, migrations: { ...first, 2: "DELETE FROM p" } });
    await orphaning.restore(before);
    await rejects(orphaning.run("SELECT 1"), /migration 2 has failed.*violates/);
  },

  async "local tables, indexes, views and mirrors are outside the state"(open) {
    const [db, other] = [open(), machineOn(open(), simple)];
    db.exec("CREATE TABLE cache (a); INSERT INTO cache VALUES ('mine')");
    throws(() => machineOn(db, simple), /local: \["cache"\]/);
    const sink = sqliteSink(db);
    const machine = machineOn(db, { ...simple, local: ["Cache"] });
    db.exec("CREATE INDEX mine ON t (a); CREATE VIEW v AS SELECT a FROM t INDEXED BY mine WHERE a > 0");
    await load(sink);
    await other.run("INSERT INTO t VALUES (1)");
    await machine.restore(await other.items());
    const applied = sink.apply([put("a", "b")], "beside");
    await machine.commit("first");
    await machine.run("SELECT 1");
    equal([rows(db, "SELECT v.a AS v, cache.a FROM v, cache"), copyOf(db)], [["1,mine"], ["a,b"]]);
    await applied;
    equal(await machine.items(), await other.items());
    await other.run("CREATE TABLE cache (b)");
    await rejects(machine.restore(await other.items()), /is local here/);
  },

  async "what the program creates in the machine's transaction is local, and no obstacle to a migration"(
    open,
  ) {
    const migrations = { 1: "CREATE TABLE t (a)", 2: "CREATE INDEX later ON t (a)" };
    const before = await machineOn(open(), { migrations: { 1: migrations[1] } }).items();
    const [machine, other] = [
      machineOn(open(), { rulesVersion: 2, migrations }),
      machineOn(open(), { rulesVersion: 2, migrations }),
    ];
    for (const one of [machine, other]) await one.restore(before);
    machine.db.exec("CREATE INDEX later ON t (a DESC); CREATE VIEW mine AS SELECT a FROM t");
    await machine.run("SELECT 1", 1);
    equal(await machine.items(), before);
    for (const one of [machine, other]) await one.run("INSERT INTO t VALUES (1)");
    machine.db.exec("CREATE INDEX last ON t (a)");
    await machine.commit("first");
    equal([await machine.items(), rows(machine.db, "SELECT * FROM mine")], [await other.items(), ["1"]]);
  },

  async "existing tables are the initial state, and no restore drops one"(open) {
    const db = open();
    db.exec("CREATE TABLE t (a); INSERT INTO t VALUES (1)");
    const [machine, other] = [machineOn(db), machineOn(open())];
    const empty = await other.items();
    await other.restore(await machine.items());
    await rejects(machine.restore(empty), /"t" is not part of/);
    equal([db, other.db].map((one) => rows(one, "SELECT * FROM t")), [["1"], ["1"]]);
  },

  async "another store's snapshot needs restoreOther, and wrong rules are refused"(open) {
    await rejects(machineOn(open()).restore([1]), /restoreOther/);
    const db = open();
    const restoreOther = async (items: AsyncIterable<unknown>) => {
      for await (const item of items) db.exec(`INSERT INTO t VALUES (${item})`);
    };
    await machineOn(db, { ...simple, restoreOther }).restore([1, 2]);
    equal(rows(db, "SELECT * FROM t"), ["1", "2"]);
    throws(() => machineOn(open(), { rulesVersion: 0 }), /positive integer/);
    throws(() => machineOn(open(), { migrations: ["SELECT 1"] }), /must map versions/);
    throws(() => machineOn(open(), { migrations: { 2: "SELECT 1" } }), /must map versions/);
    throws(() => machineOn(open(), { migrations: { 1: async () => {} } }), /synchronous/);
    throws(
      () => machineOn(open(), { migrations: { 1: "CREATE VIRTUAL TABLE f USING fts5(a, content='')" } }),
      /cannot read/,
    );
  },
};
