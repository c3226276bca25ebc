/** The digest of a command's changes, with every driver. */
import { deepStrictEqual as equal, match, notEqual, ok, rejects } from "node:assert";
import { sqliteMachine } from "../../../sqlite.ts";
import type { CommandContext } from "../../../state-machine.ts";
import { type Case, type Db, machineOn, rows } from "./cases.ts";

const tables = `
  CREATE TABLE p (id INTEGER PRIMARY KEY, u UNIQUE, v);
  CREATE TABLE c (p REFERENCES p ON DELETE CASCADE, n TEXT, PRIMARY KEY (p, n COLLATE NOCASE)) WITHOUT ROWID;
  CREATE TABLE bag (a, b REAL);
  CREATE TABLE audit (id INTEGER PRIMARY KEY, what);
  CREATE TRIGGER audited AFTER UPDATE OF u ON p BEGIN INSERT INTO audit (what) VALUES (old.u); END;
  
  CREATE VIRTUAL TABLE r USING rtree(id, low, high);
  INSERT INTO p VALUES (1, 'a', 0), (2, 'b', 0), (3, 'c', 0);
  INSERT INTO c VALUES (1, 'x'), (1, 'y');
  INSERT INTO bag VALUES (0, 0), (1, 1), (2, 2);
  DELETE FROM bag WHERE a = 0`;
const rules = { migrations: { 1: tables }, local: ["cache"] };
const withFullText = `${tables}; CREATE VIRTUAL TABLE f USING fts5(body)`;

async function effectsOf(db: Db, sql: string) {
  const machine = machineOn(db, rules);
  db.exec("CREATE TABLE cache (a)");
  return await machine.effectsOf(sql);
}

/** Its commands are functions. */
function calling(db: Db, migration?: string) {
  const machine = sqliteMachine<() => unknown>(db, {
    rulesVersion: 1,
    ...migration && { migrations: { 1: migration } },
    apply: (command) => command(),
  });
  return {
    machine,
    call: async (
      command: () => unknown,
    ) => [await machine.apply(command, {} as CommandContext), machine.digestEffects!()],
  };
}

export const effectsCases: Record<string, Case> = {
  async "different changes have different digests"(open) {
    const commands = [
      "SELECT 1",
      "INSERT INTO p VALUES (4, 'd', 1)",
      "INSERT INTO p VALUES (4, 'd', '1')",
      "INSERT INTO p VALUES (4, 'd', 1.5)",
      "INSERT INTO p VALUES (4, 'd', x'01')",
      "INSERT INTO p VALUES (4, 'd', 9007199254740993)",
      "INSERT INTO p VALUES (4, 'd', 9007199254740992)",
      "INSERT INTO p VALUES (4, 'd', zeroblob(9000))",
      "INSERT INTO p VALUES (4, 'd', zeroblob(9001))",
      "REPLACE INTO p VALUES (4, 'b', 1)",
      "REPLACE INTO p VALUES (4, 'a', 1)",
      "UPDATE p SET v = 1 WHERE id = 2",
      "UPDATE p SET id = 9, u = u WHERE id = 2",
      "UPDATE p SET u = 'z' WHERE id = 2",
      "UPDATE p SET u = 'z' WHERE id = 2; DELETE FROM audit",
      "DELETE FROM p WHERE id = 1",
      "DELETE FROM p WHERE id = 2",
      "DELETE FROM p",
      "DELETE FROM c",
      "UPDATE c SET n = 'X' WHERE n = 'x'",
      "INSERT INTO bag VALUES (1, 1)",
      "INSERT INTO bag VALUES (1, 1), (1, 1)",
      "DELETE FROM bag WHERE a = 1",
      "DELETE FROM bag WHERE a = 2",

      "INSERT INTO r VALUES (1, 2, 3)",
      "CREATE INDEX i ON p (v)",
      "CREATE TABLE n (a); INSERT INTO n VALUES (1)",
      "CREATE TABLE n (a); INSERT INTO n VALUES (2)",
      "DROP TABLE bag",
      "DROP TABLE bag; CREATE TABLE bag (a, b REAL)",
      "ALTER TABLE bag RENAME TO sack",
      "ALTER TABLE bag RENAME a TO z",
      "ALTER TABLE bag ADD z DEFAULT 1",
      ...[0, 1].map((last) =>
        `WITH RECURSIVE n(i) AS (VALUES (10) UNION SELECT i + 1 FROM n WHERE i < 2500) INSERT INTO audit SELECT i, i = 2500 AND ${last} FROM n`
      ),
    ];
    const seen = new Map<string | undefined, string>();
    for (const sql of commands) {
      const digest = await effectsOf(open(), sql);
      match(digest ?? sql, /^a[0-9a-f]{16}$/);
      equal(seen.get(digest), undefined, `${sql} has the digest of ${seen.get(digest)}`);
      seen.set(digest, sql);
    }
  },

  async "a full-text table counts by its last row, unless the driver counts the writes of triggers"(open) {
    const digests: (string | undefined)[] = [];
    for (const word of ["one", "one", "two"]) {
      digests.push(
        await machineOn(open(), { migrations: { 1: withFullText } }).effectsOf(
          `INSERT INTO f VALUES ('${word}')`,
        ),
      );
    }
    const plain = open();
    plain.exec(tables);
    const countsTriggers = plain.prepare("UPDATE p SET u = 'z' WHERE id = 1").run().changes > 1;
    equal(
      digests.map((digest) => digest && digest === digests[0]),
      countsTriggers ? [undefined, undefined, undefined] : [true, true, false],
    );
  },

  async "equal changes have equal digests"(open) {
    const groups = [[
      "SELECT 1",
      "INSERT INTO cache VALUES (random())",
      "INSERT OR IGNORE INTO p VALUES (1, 'a', 5)",
      "SAVEPOINT s; DELETE FROM p; INSERT INTO r VALUES (1, 2, 3); DROP TABLE bag; ROLLBACK TO s; RELEASE s",
      "ANALYZE",
    ], [
      "UPDATE p SET v = 2 WHERE id > 1",
      "UPDATE p SET v = 2.0 WHERE id = 3; UPDATE p SET v = 1 WHERE id = 2; UPDATE p SET v = 2 WHERE id = 2",
      "REPLACE INTO p VALUES (2, 'b', 2), (3, 'c', 2)",
    ], [
      "INSERT INTO bag (rowid, a, b) VALUES (7, 1, 0.3)",
      "INSERT INTO bag (rowid, a, b) VALUES (8, 1, 0.1 + 0.2)",
    ], ["INSERT INTO r VALUES (1, 0.1, 1)", "INSERT INTO r VALUES (1, 0.09999998, 1)"]];
    for (const [first, ...others] of groups) {
      const expected = await effectsOf(open(), first!);
      ok(expected);
      for (const sql of others) equal(await effectsOf(open(), sql), expected, sql);
    }
  },

  async "every driver has the digest of method a, however it binds a number"(open) {
    const db = open();
    const { call } = calling(
      db,
      "CREATE TABLE t (k TEXT PRIMARY KEY, a, b TEXT, c REAL, d); CREATE TABLE bag (a)",
    );
    const [, digest] = await call(() => {
      db.prepare("INSERT INTO t VALUES (?, ?, json_array(?, 'é'), ?, CAST(x'ff41' AS TEXT))").run(
        42,
        42,
        42,
        1 / 3,
      );
      db.prepare("INSERT INTO t VALUES ('long', ? || hex(zeroblob(5000)), 9e999, -0.0, x'00')").run(42);
      db.prepare("INSERT INTO bag VALUES (?), (?)").run(0, 2);
      db.prepare("DELETE FROM bag WHERE a = ?").run(0);
    });
    equal(digest, "a0527166eee2502ec");
  },

  async "a command observes what it would without the adapter"(open) {
    const statements = [
      "INSERT INTO p VALUES (4, 'd', 0), (5, 'e', 0)",
      "UPDATE p SET u = u || '!'",
      "INSERT INTO audit (what) VALUES (changes() || ' ' || last_insert_rowid())",
      "UPDATE p SET v = 1 WHERE id = 99",
      "INSERT OR IGNORE INTO p VALUES (4, 'd', 0)",
      "INSERT OR FAIL INTO p VALUES (6, 'f', 0), (6, 'g', 0)",
      "INSERT OR REPLACE INTO p VALUES (1, 'b!', 0)",
      "INSERT INTO p VALUES (1, 'a', 0) ON CONFLICT DO UPDATE SET v = 7 RETURNING *",
      "INSERT INTO f VALUES ('one')",
      "UPDATE p SET id = 44 WHERE id = 4",
      "DELETE FROM c",
      "CREATE TABLE copy (a, b REAL); CREATE INDEX by_a ON copy (a)",
      "ALTER TABLE p DROP COLUMN v",
      "INSERT INTO copy SELECT * FROM bag",
      "ALTER TABLE bag DROP COLUMN b",
      "ALTER TABLE bag RENAME TO sack",
      "DELETE FROM sack",
    ];
    const observe = (db: Db, sql: string, how: string) => {
      try {
        const result = how === "exec" || sql.includes(";") ? db.exec(sql) : db.prepare(sql).run();
        return [
          Number((result as { changes?: number })?.changes),
          rows(db, "SELECT changes() AS a, last_insert_rowid() AS b"),
        ];
      } catch (error) {
        return String(error);
      }
    };
    const ways = [["run", true, withFullText], ["run", true, tables], ["run", false, tables], [
      "exec",
      false,
      tables,
    ]] as const;
    for (const [how, isOneCommand, schema] of ways) {
      const [plain, db] = [open(), open()];
      plain.exec(`${schema}; BEGIN`);
      const { call, machine } = calling(db, schema);
      const commands = isOneCommand
        ? [statements]
        : statements.flatMap((sql, at) => at === 2 ? [] : [at === 1 ? [sql, statements[2]!] : [sql]]);
      for (const command of commands) {
        // Earlier commands leave other counts, as they always have.
        const all = (one: Db) =>
          ["UPDATE p SET u = u WHERE id = 0", ...command].map((sql) => observe(one, sql, how));
        equal((await call(() => all(db)))[0], all(plain), command.join());
        plain.exec("COMMIT; BEGIN");
        await machine.commit!("next");
      }
      for (const table of ["p", "audit", "copy"]) {
        equal(
          ...[db, plain].map((one) => rows(one, `SELECT rowid AS r, * FROM ${table}`)) as [
            string[],
            string[],
          ],
        );
      }
    }
  },

  async "a row counts although the user's trigger abandons the others"(open) {
    const migrations = {
      1: "CREATE TABLE t (a); CREATE TRIGGER quit AFTER INSERT ON t BEGIN SELECT RAISE(IGNORE); END",
    };
    const digestOf = (a: number) =>
      machineOn(open(), { migrations }).effectsOf(`INSERT INTO t VALUES (${a})`);
    notEqual(await digestOf(1), await digestOf(2));
  },

  async "an update that may depend on the order of its rows runs without triggers"(open) {
    const schema = `CREATE TABLE t (id INTEGER PRIMARY KEY, k, u UNIQUE, n); CREATE INDEX i ON t (k);
    INSERT INTO t VALUES (1, 2, 1, 1), (2, 1, 2, 1)`;
    const updates: [string, boolean][] = [
      ["UPDATE t SET u = u + 1 WHERE k BETWEEN 1 AND 2", false],
      ['UPDATE OR IGNORE main."t" SET [u] = 7 WHERE k BETWEEN 1 AND 2', false],
      [
        "UPDATE t SET n = (SELECT sum(n) FROM t AS other WHERE other.id != t.id) + 1 WHERE k BETWEEN 1 AND 2",
        false,
      ],
      ["UPDATE t SET n = t.n + 1 WHERE k BETWEEN 1 AND 2", true],
      ["UPDATE t SET u = 7 WHERE id = 1", true],
    ];
    for (const [sql, isChecked] of updates) {
      const [plain, machine] = [open(), machineOn(open(), { migrations: { 1: schema } })];
      plain.exec(`${schema}; ${sql}`);
      const digest = await machine.effectsOf(sql);
      equal([rows(machine.db, "SELECT * FROM t"), digest !== undefined], [
        rows(plain, "SELECT * FROM t"),
        isChecked,
      ], sql);
    }
  },

  async "a running query survives a rollback to a savepoint, and an update of a unique column"(open) {
    const schema = `CREATE TABLE t (id INTEGER PRIMARY KEY, k, u UNIQUE); CREATE TABLE other (a);
      INSERT INTO t VALUES (1, 1, 1), (2, 2, 2), (3, 3, 3)`;
    const query = "SELECT k FROM t UNION ALL SELECT a FROM other";
    const steps = [
      [["SAVEPOINT s", "INSERT INTO other VALUES (1)", "ROLLBACK TO s", "RELEASE s"], true],
      [["UPDATE t SET u = u + 10 WHERE k = 1"], false],
    ] as const;
    for (const [statements, isChecked] of steps) {
      const db = open();
      // better-sqlite3 otherwise refuses a write during a query.
      (db as { unsafeMode?(): void }).unsafeMode?.();
      const [count, digest] = await calling(db, schema).call(() => {
        const running = (db.prepare(query) as unknown as { iterate(): Iterable<unknown> }).iterate();
        return Array.from(running, () => statements.forEach((sql) => db.exec(sql))).length;
      });
      equal([count, digest !== undefined], [3, isChecked]);
    }
  },

  async "a running query survives the triggers' removal, a restore, and a copy of a table"(open) {
    const schema = `CREATE TABLE t (id INTEGER PRIMARY KEY, n); CREATE TABLE a (x); CREATE TABLE b (x);
      INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)`;
    const undone = ["SAVEPOINT s", "INSERT INTO a VALUES (1)", "ROLLBACK TO s", "RELEASE s"];
    for (const step of ["update", "restore", "copy"]) {
      const db = open();
      (db as { unsafeMode?(): void }).unsafeMode?.();
      const { call, machine } = calling(db, schema);
      await call(() =>
        step === "update" && db.exec("UPDATE t SET n = (SELECT max(n) FROM t) + 1 WHERE n > 0")
      );
      if (step === "restore") {
        const items: unknown[] = [];
        for await (const item of await machine.snapshot({ resume() {} })) items.push(item);
        await machine.restore(
          (async function* () {
            yield* items;
          })(),
          1,
        );
      }
      const statements = step === "copy" ? ["INSERT INTO b SELECT * FROM a"] : undone;
      const [ids] = await call(() => {
        const query = db.prepare("SELECT id, (SELECT count(*) FROM a WHERE x = id) AS c FROM t");
        return Array.from(
          (query as unknown as { iterate(): Iterable<{ id: number }> }).iterate(),
          ({ id }) => {
            for (const sql of statements) db.exec(sql);
            return Number(id);
          },
        );
      });
      equal(ids, [1, 2, 3]);
    }
  },

  async "numbers within a text, and short fractions, are hashed as they are"(open) {
    const values = ["'release 1.10'", "'release 1.1'", "12345678901.25", "12345678901.29"];
    const digests = new Set();
    for (const value of values) digests.add(await effectsOf(open(), `INSERT INTO bag (a) VALUES (${value})`));
    equal(digests.size, values.length);
  },

  async "a real has one digest, however a version of SQLite prints it"(open) {
    // The digest does not tell a number in a text from a real, so texts stand in for the output of 3.40 and 3.53.
    const digestOf = (printed: string) => effectsOf(open(), `INSERT INTO bag (a) VALUES ('${printed}')`);
    equal(await digestOf("398.00838818681"), await digestOf("398.00838818681001"));
    equal(await digestOf("51171255275.221"), await digestOf("51171255275.221001"));
  },

  async "a frozen handle works"(open) {
    const db = open();
    const frozen = Object.freeze({ exec: db.exec.bind(db), prepare: db.prepare.bind(db), close() {} });
    await machineOn(frozen, rules).effectsOf("DELETE FROM bag");
    equal(rows(db, "SELECT * FROM bag"), []);
  },

  async "an invalid foreign key does not fail an insert into its parent"(open) {
    const machine = machineOn(open(), {
      migrations: { 1: "CREATE TABLE p (a); CREATE TABLE c (a REFERENCES p (a))" },
    });
    equal(await machine.effectsOf("INSERT INTO p VALUES (1)"), undefined);
  },

  async "total_changes() and statements that were prepared first keep their counts"(open) {
    const db = open();
    db.exec("CREATE TABLE t (a PRIMARY KEY)");
    const early = db.prepare("INSERT INTO t VALUES (?)");
    const { call } = calling(db);
    const [changes, digest] = await call(() => Number(early.run("a").changes));
    const other = open();
    other.exec("CREATE TABLE t (a PRIMARY KEY)");
    const [, expected] = await calling(other).call(() => other.exec("INSERT INTO t VALUES ('a')"));
    equal([changes, digest ?? expected], [1, expected]);
    const total = db.prepare("SELECT total_changes()");
    const read = () => Number(Object.values(total.all()[0]!)[0]);
    for (let at = 0; at < 5; at++) {
      equal(await call(() => -read() + Number(early.run(`b${at}`).changes) * 0 + read()), [1, undefined]);
    }
  },

  async "the digest is the same after a restart, a failed command, a migration and the loss of temporary tables"(
    open,
  ) {
    const command = "UPDATE p SET v = 5; DELETE FROM bag WHERE a = 2";
    const expected = await effectsOf(open(), command);
    const first = machineOn(open("a.db"), rules);
    await first.run("SELECT 1");
    await first.commit("first");
    first.db.exec("PRAGMA temp_store = MEMORY");
    equal(await first.effectsOf(command), expected);
    await rejects(first.run("DELETE FROM p; SELECT missing"));
    first.db.exec("ROLLBACK");
    const reloaded = machineOn(first.db, rules);
    equal(await reloaded.effectsOf(command), expected);
    first.db.exec("ROLLBACK");
    const restarted = open("a.db");
    restarted.exec("VACUUM");
    const migrations = { ...rules.migrations, 2: "ALTER TABLE audit DROP what; DELETE FROM c" };
    const next = machineOn(restarted, {
      rulesVersion: 2,
      migrations: { ...migrations, 2: `DROP TRIGGER audited; ${migrations[2]}` },
    });
    await next.run("SELECT 1", 1);
    equal(await next.effectsOf(command), expected);
  },

  async "a column whose default is the time is left out"(open) {
    const migrations = {
      1: "CREATE TABLE t (id DEFAULT (random()) PRIMARY KEY, a, at DEFAULT CURRENT_TIMESTAMP, b DEFAULT (strftime('%f')))",
    };
    const digests = [];
    for (const a of [1, 1, 2]) {
      for (const now = Date.now(); Date.now() === now;);
      digests.push(await machineOn(open(), { migrations }).effectsOf(`INSERT INTO t (a) VALUES (${a})`));
    }
    equal(digests[0], digests[1]);
    notEqual(digests[0], digests[2]);
  },

  async "last_insert_rowid() survives a restart"(open) {
    const first = machineOn(open("a.db"), rules);
    await first.run("INSERT INTO p (id) VALUES (9007199254740993)");
    await first.commit("first");
    const next = machineOn(open("a.db"), rules);
    await next.run("INSERT OR IGNORE INTO p (id) VALUES (1)");
    equal(rows(next.db, "SELECT last_insert_rowid() || ''"), ["9007199254740993"]);
  },

  async "saveStoreCopy saves the committed rows with their rowids, and overwrites nothing"(open) {
    equal(await machineOn(open(), rules).saveStoreCopy(), undefined);
    const machine = machineOn(open("a.db"), rules);
    machine.db.exec("PRAGMA journal_mode = WAL");
    open("a.db.aside-1").exec("CREATE TABLE mine (a)");
    const items = await machine.items();
    await machine.commit("first");
    await machine.run("DELETE FROM bag");
    match((await machine.saveStoreCopy())!, /a\.db\.aside-2$/);
    await machine.restore(await machineOn(open()).items());
    await machine.commit("second");
    match((await machine.saveStoreCopy())!, /a\.db\.aside-3$/);
    const copy = machineOn(open("a.db.aside-2"), rules);
    equal([copy.cursor, await copy.items(), rows(open("a.db.aside-1"), "SELECT * FROM mine")], [
      "first",
      items,
      [],
    ]);
  },
};
