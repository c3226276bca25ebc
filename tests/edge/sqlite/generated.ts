/** A property of the adapter, for seeded schemas and commands: a restored copy behaves like the original, and both like plain SQLite. */
import { deepStrictEqual as equal } from "node:assert";
import { type Db, machineOn, rows } from "./cases.ts";

const values = [
  ...[
    "NULL",
    "0",
    "1",
    "2",
    "3",
    "-1",
    "9223372036854770000",
    "1.0",
    "0.1",
    "-2.5e-7",
    "9e999",
    "''",
    "'1'",
    "'a'",
    "'A'",
  ],
  ...["'one bell'", "'it''s é'", "x''", "x'00ff'", "CAST(x'6100ff' AS TEXT)"],
];

class Generator {
  readonly #tables: string[] = [];
  readonly #virtual: string[] = [];
  readonly #indexes: string[] = [];
  #state: number;
  #count = 0;

  constructor(seed: number) {
    this.#state = Math.imul(seed, 0x9e3779b1);
  }

  below(bound: number): number {
    this.#state = Math.imul(this.#state, 1664525) + 1013904223 >>> 0;
    return Math.floor(this.#state / 2 ** 32 * bound);
  }

  pick<T>(...choices: T[]): T {
    return choices[this.below(choices.length)]!;
  }

  /** Names sort in any order. */
  #name(): string {
    return `${this.pick("a", "M", "z", "é ", "x'")}${this.#count++}`;
  }

  table(): string {
    const [name, parent] = [this.#name(), this.pick(...this.#tables)];
    this.#tables.push(name);
    const type = () => this.pick("", "", "TEXT", "INT", "REAL", "BLOB", "NUMERIC", "TEXT COLLATE NOCASE");
    const policy = this.pick("", "", " ON CONFLICT REPLACE", " ON CONFLICT IGNORE");
    const action = this.pick("CASCADE", "SET NULL");
    const b = this.pick("", "", `UNIQUE${policy}`, "NOT NULL DEFAULT 1", "CHECK (b IS NOT 3)");
    const reference = parent && this.below(2)
      ? `REFERENCES "${parent}" ON DELETE ${action} ON UPDATE ${action}`
      : "";
    const rest = `b ${type()} ${b}, c ${type()} ${reference}${
      this.pick("", "", ", g AS (typeof(b))", ", g AS (length(b)) STORED", ", oid")
    }`;
    return `CREATE TABLE "${name}" ${
      this.pick(
        `(a ${type()}, ${rest})`,
        `(a INTEGER PRIMARY KEY${this.pick("", " AUTOINCREMENT", " DESC")}, ${rest})`,
        `(a ${type()} PRIMARY KEY${policy}, ${rest})`,
        `(a ${type()}, ${rest}, PRIMARY KEY (a COLLATE NOCASE DESC, b)) WITHOUT ROWID`,
        `(a ${type()} PRIMARY KEY, ${rest}) WITHOUT ROWID`,
        "(a ANY PRIMARY KEY, b ANY, c TEXT) STRICT",
      )
    }`;
  }

  definition(): string {
    const [name, table, other] = [this.#name(), this.pick(...this.#tables), this.pick(...this.#tables)];
    return this.pick<() => string>(
      () => this.table(),
      () =>
        `CREATE ${this.pick("", "UNIQUE")} INDEX "${name}" ON "${table}" ${
          this.pick("(b)", "(c DESC, a)", "(length(b)) WHERE c > 1")
        }`,
      () => `CREATE VIEW "${name}" AS SELECT a, b FROM "${table}"`,
      () =>
        `CREATE TRIGGER "${name}" ${this.pick("BEFORE", "AFTER", "AFTER")} ${
          this.pick("INSERT", "UPDATE", "DELETE")
        } ON "${table}" BEGIN ${
          this.pick(
            `INSERT OR IGNORE INTO "${other}" (a, b, c) VALUES ${this.#row()}`,
            "SELECT RAISE(IGNORE) WHERE 0",
          )
        }; END`,
      () => {
        this.#virtual.push(name);
        const module = this.pick(
          "fts3(a, b, c)",
          "fts4(a, b, c, order=desc)",
          "fts5(a, b, c UNINDEXED, prefix=2)",
          "rtree(a, b, c)",
          "rtree_i32(a, b, c, +d)",
        );
        return `CREATE VIRTUAL TABLE "${name}" USING ${module}`;
      },
      () => {
        const content = this.#name();
        this.#indexes.push(name);
        this.#virtual.push(content);
        return `CREATE TABLE "${content}" (a, b, c); CREATE VIRTUAL TABLE "${name}" USING ${
          this.pick("fts4(", "fts5(a, b, c, ")
        }content="${content}");
          CREATE TRIGGER "${this.#name()}" AFTER INSERT ON "${content}" BEGIN INSERT INTO "${name}" (rowid, a, b, c) VALUES (new.rowid, new.a, new.b, new.c); END`;
      },
      () =>
        `ALTER TABLE "${table}" ADD "${name}" ${this.pick("", "TEXT", "REAL", "INT")} DEFAULT ${
          this.pick("1", "1.5", "'2'", "x'01'")
        }`,
      () => `ALTER TABLE "${table}" DROP g`,
      () => `ALTER TABLE "${table}" RENAME TO "${name}"; ALTER TABLE "${name}" RENAME TO "${table}"`,
    )();
  }

  #row(): string {
    return `(${[0, 1, 2].map(() => this.below(2) ? this.below(5) : this.pick(...values))})`;
  }

  command(): string {
    const [table, policy] = [`"${this.pick(...this.#tables)}"`, this.pick("", "OR IGNORE", "OR REPLACE")];
    const where = `WHERE ${this.pick("a", "b", "c")} ${this.pick("=", "<", "IS NOT")} ${this.below(5)}`;
    const insert = () => `INSERT ${policy} INTO ${table} (a, b, c) VALUES ${this.#row()}`;
    return this.pick<() => string>(
      insert,
      insert,
      () => `${insert()}, ${this.#row()}`,
      () => `${insert()} ON CONFLICT DO UPDATE SET c = excluded.c`,
      () => `UPDATE ${table} SET ${this.pick("a", "b", "c")} = ${this.pick(...values)} ${where}`,
      () => `DELETE FROM ${table} ${this.pick(where, where, where, "")}`,
      () => `SAVEPOINT s; ${insert()}; ROLLBACK TO s; RELEASE s`,
      () =>
        `INSERT INTO "${this.pick(...this.#virtual)}" (a, b, c) VALUES ${
          this.pick(`(${this.below(5)}, 0.1, ${this.pick(...values)})`, "(NULL, 1, 2.5)", "(9, 'bell', 'x')")
        }`,
      () => this.below(3) ? insert() : this.definition(),
    )();
  }

  /** What queries see, read without the adapter. */
  contents(db: Db): string[][] {
    const tables = db.prepare(
      "SELECT name, wr FROM pragma_table_list WHERE schema = 'main' AND type IN ('table', 'virtual') ORDER BY name",
    )
      .all() as { name: string; wr: unknown }[];
    return tables.filter(({ name }) => !/^(carillon_|sqlite_)/.test(name)).map(({ name, wr }) => {
      const literal = `'${name.replaceAll("'", "''")}'`;
      const columns = rows(db, `SELECT name FROM pragma_table_xinfo(${literal}) WHERE hidden != 1`);
      const all = [wr ? "0" : "_rowid_", ...columns.map((column) => `"${column}"`)].map((one) =>
        `typeof(${one}) || hex(${one})`
      );
      const matches = this.#indexes.includes(name)
        ? rows(db, `SELECT rowid FROM "${name}" WHERE "${name}" MATCH 'bell'`)
        : [];
      return [name, ...rows(db, `SELECT ${all.join(" || ' ' || ")} FROM "${name}" ORDER BY 1`), ...matches];
    });
  }
}

/** Runs a command as a whole or not at all, and returns its error. */
function attempt(db: Db, sql: string): string {
  db.exec("SAVEPOINT attempt");
  try {
    // Some drivers continue after a statement that fails.
    for (const one of sql.split(/;(?! END)/)) db.exec(one);
    return "";
  } catch (error) {
    db.exec("ROLLBACK TO attempt");
    return String(error);
  } finally {
    db.exec("RELEASE attempt");
  }
}

/** Returns the digests of the commands. Some schemas have none. */
export async function checkGenerated(open: () => Db, seed: number): Promise<(string | undefined)[]> {
  const random = new Generator(seed);
  const plain = open();
  const schema = [random.table(), ...Array.from({ length: 2 + random.below(10) }, () => random.definition())]
    .filter((sql) => attempt(plain, sql) === "");
  const start = () => {
    const db = open();
    const errors: string[] = [];
    const apply = (sql: string) => void errors.push(attempt(db, sql));
    return { errors, ...machineOn(db, { migrations: { 1: schema.join(";") }, apply }) };
  };
  const [original, fresh, used] = [start(), start(), start()];
  await original.items();
  const digests: (string | undefined)[] = [];
  const run = async (...copies: (typeof original)[]) => {
    const sql = random.command();
    const where = `seed ${seed}: ${sql}`;
    const digest = await original.effectsOf(sql);
    digests.push(digest);
    equal(original.errors.at(-1), attempt(plain, sql), where);

    for (const copy of copies) {
      equal([await copy.effectsOf(sql), copy.errors.at(-1)], [digest, original.errors.at(-1)], where);
    }
    for (const one of [original, ...copies]) {
      // Several commands without a digest would end the checks until the next commit.
      if (random.below(8) === 0 || digest === undefined) await one.commit("cursor");
    }
  };
  const compare = async () => {
    const [items, contents] = [await original.items(), random.contents(plain)];
    for (const one of [original, fresh, used]) {
      equal([await one.items(), random.contents(one.db)], [items, contents], `seed ${seed}`);
    }
  };
  for (let count = 0; count < 30; count++) await run(...count < 15 ? [used] : []);
  for (let count = 0; count < 5; count++) await used.run(random.command());
  await used.commit("used");
  for (const copy of [fresh, used]) await copy.restore(await original.items());
  await compare();
  for (let count = 0; count < 30; count++) await run(fresh, used);
  await compare();
  return digests;
}
