/** A mirror in SQLite checks its table, and gets past values that the schema has refused. */
import { Database } from "bun:sqlite";
import { describe, expect, spyOn, test } from "bun:test";
import { mirror } from "../../../mirror.ts";
import { open } from "../../../mod.ts";
import { sqliteSink } from "../../../sqlite.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import fixture from "../../data/sqlite_mirror_2.json" with { type: "json" };
import { rows } from "./cases.ts";
import { columns } from "./sink_cases.ts";

onVirtualTime();

async function start() {
  const [carillon, db] = [await open(), new Database()];
  await carillon.txn().put("ada", { json: 1 }).put("bob", { json: 2 }).commit();
  const follow = () => mirror(carillon, {}, sqliteSink(db), { onStatus() {} });
  return {
    carillon,
    db,
    follow,
    copy: () => rows(db, "SELECT key || '=' || value FROM entries ORDER BY key").join(" "),
    async run() {
      await using copy = follow();
      await copy.sync();
    },
    [Symbol.asyncDispose]: () => carillon.close(),
  };
}

/** SQLite's procedure for changing a table, which also copies its triggers. */
const rebuild = (where: string) => (db: Database) => {
  const triggers = rows(db, "SELECT sql FROM sqlite_master WHERE type = 'trigger'");
  db.run(`CREATE TABLE next (${columns}); INSERT INTO next SELECT * FROM entries WHERE ${where};
    DROP TABLE entries; ALTER TABLE next RENAME TO entries`);
  for (const sql of triggers) db.run(sql);
};

const changes: Record<string, string | ((db: Database) => void)> = {
  "dropped": "DROP TABLE entries",
  "dropped and created again":
    `DROP TABLE entries; CREATE TABLE entries (${columns}, twice AS (value * 2) STORED)`,
  "emptied": "DELETE FROM entries",
  "missing a row": "DELETE FROM entries WHERE key = 'ada'",
  "edited": "UPDATE entries SET value = 9 WHERE key = 'ada'",
  "given a row": "INSERT INTO entries VALUES ('eve', 1, '', '', NULL)",
  "renamed": "ALTER TABLE entries RENAME TO old",
  "renamed and replaced": `ALTER TABLE entries RENAME TO old; CREATE TABLE entries (${columns})`,
  "rebuilt with its rows": rebuild("true"),
  "rebuilt with some rows": rebuild("key = 'bob'"),
};

/** Leaves what 0.4.0 stores. */
function downgrade(db: Database): void {
  for (const name of rows(db, "SELECT name FROM sqlite_master WHERE type = 'trigger'")) {
    db.run(`DROP TRIGGER ${name}`);
  }
  db.run("DELETE FROM carillon_mirrors WHERE name != 'entries'");
}

describe.each(Object.entries(changes))("a table that is %s becomes complete", (_, change) => {
  const alter = (db: Database) => typeof change === "string" ? db.run(change) : change(db);

  test.each(["this release", "0.4.0"])("at the next start, in a file of %s", async (release) => {
    await using kit = await start();
    await kit.run();
    if (release === "0.4.0") downgrade(kit.db);
    alter(kit.db);
    await kit.run();
    expect(kit.copy()).toBe("ada=1 bob=2");
  });

  test.each(["idle", "busy"])("while the mirror is %s", async (state) => {
    await using kit = await start();
    await using copy = kit.follow();
    await copy.sync();
    alter(kit.db);
    const written = state === "busy" ? await kit.carillon.txn().put("bob", { json: 2 }).commit() : undefined;
    await copy.sync(written && { after: written.position });
    expect(kit.copy()).toBe("ada=1 bob=2");
  });
});

test("an untouched table is not loaded again, also beside the program's own writes", async () => {
  await using kit = await start();
  await kit.run();
  const sink = { ...sqliteSink(kit.db), beginLoad: () => Promise.reject(new Error("loads")) };
  await using copy = mirror(kit.carillon, {}, sink);
  await copy.sync();
  await kit.carillon.txn().delete("ada").put("eve", "3").put("joe", "4").commit();
  await copy.sync();
  kit.db.run("CREATE TABLE mine (a); INSERT INTO mine VALUES (1)");
  await copy.sync();
  expect(kit.copy()).toBe("bob=2 eve=3 joe=4");
});

test("a file of 0.5.0 resumes, unless 0.4.0 has written to it since", async () => {
  const db = new Database();
  db.run(fixture.file.join(";"));
  expect(await sqliteSink(db).cursor!()).toBe(fixture.cursor);
  db.run(
    "UPDATE entries SET version = '2'; UPDATE carillon_mirrors SET cursor = 'later' WHERE name = 'entries'",
  );
  expect(await sqliteSink(db).cursor!()).toBeNull();
});

test.each(["deleted", "corrected", "allowed"])(
  "a refused entry stops the mirror until it is %s",
  async (remedy) => {
    await using kit = await start();
    const { kv } = kit.carillon;
    const copy = kit.follow();
    await copy.ready;
    kit.db.run("CREATE INDEX mine ON entries (value ->> 'city')");
    await kv.put("ada", "text");
    await expect(copy.done).rejects.toThrow(
      'Cannot continue the mirror: the schema of the table "entries" refuses the change of key "ada" (malformed JSON); the copy is ' +
        "unchanged. Correct or delete the entry, or change the schema or the rows that refer to it. Then start the mirror again",
    );
    await expect(kit.run()).rejects.toThrow('key "ada"');
    expect(kit.copy()).toBe("ada=1 bob=2");
    if (remedy === "deleted") await kv.delete("ada");
    else if (remedy === "corrected") await kv.put("ada", { json: 3 });
    else kit.db.run("DROP INDEX mine");
    await kit.run();
    expect(kit.copy()).toBe(`${{ deleted: "", corrected: "ada=3 ", allowed: "ada=text " }[remedy]}bob=2`);
  },
);

test("a refused entry that is gone before the mirror sees it only causes a load, and a warning", async () => {
  await using kit = await start();
  const { kv } = kit.carillon;
  await kit.run();
  kit.db.run("CREATE INDEX mine ON entries (value ->> 'city')");
  await kv.put("lock", "text");
  const sink = sqliteSink(kit.db);
  using warn = spyOn(console, "warn").mockImplementation(() => {});
  await using copy = mirror(kit.carillon, {}, {
    ...sink,
    apply: async (changes, cursor) => (await kv.delete("lock"), await sink.apply(changes, cursor)),
  });
  await copy.sync();
  expect(kit.copy()).toBe("ada=1 bob=2");
  expect(warn.mock.calls.join()).toContain('key "lock" (malformed JSON); the range is loaded again');
});
