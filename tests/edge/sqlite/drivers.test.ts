/** The adapter's cases with the drivers of Bun and Deno. */
import { Database } from "bun:sqlite";
import { expect, test } from "bun:test";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { splitStatements } from "../../../edge/sqlite/statements.ts";
import { slow } from "../../harness/slow.ts";
import { allCases } from "./all_cases.ts";
import { runCase } from "./cases.ts";

class WithBigints extends Database {
  constructor(path: string) {
    super(path, { safeIntegers: true, strict: true });
  }
}

/** As in Bun 1.4.2, `changes` includes the writes of triggers, and `exec` hides the failure of all statements but the last. */
class LikeOlderBun {
  readonly #db: Database;

  constructor(path: string) {
    this.#db = new Database(path);
  }

  exec(sql: string) {
    const statements = splitStatements(sql);
    return this.#counted(() => {
      for (const [at, one] of statements.entries()) {
        using statement = this.#db.prepare(one);
        try {
          statement.run();
        } catch (error) {
          if (at === statements.length - 1 && !/;\s+$/.test(sql)) throw error;
        }
      }
    });
  }

  prepare(sql: string) {
    const statement = this.#db.prepare(sql);
    const run = statement.run.bind(statement);
    return Object.assign(statement, { run: (...values: never[]) => this.#counted(() => run(...values)) });
  }

  close() {
    this.#db.close();
  }

  #counted(steps: () => unknown) {
    const read = () =>
      this.#db.query("SELECT total_changes(), last_insert_rowid()").values()[0] as [number, number];
    const [before] = read();
    steps();
    const [after, lastInsertRowid] = read();
    return { changes: after - before, lastInsertRowid };
  }
}

for (const Driver of [Database, WithBigints, LikeOlderBun, DatabaseSync]) {
  for (const [name, body] of Object.entries(allCases)) {
    const isSlow = /generated|different changes|observes/.test(name);
    (isSlow ? slow.test : test)(`${Driver.name}: ${name}`, () => runCase(Driver, body));
  }
}

slow.test("Deno's node:sqlite passes the same cases", async () => {
  const deno = join(import.meta.dir, "../../../node_modules/.bin/deno");
  await using child = Bun.spawn([deno, "run", "-A", join(import.meta.dir, "run.ts"), "node:sqlite"]);
  expect([await new Response(child.stdout).text(), await child.exited]).toEqual(["", 0]);
});
