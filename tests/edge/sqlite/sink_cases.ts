/** What a mirror's sink must do with the user's schema, with every driver. */
import { deepStrictEqual as equal, rejects, throws } from "node:assert";
import type { MirrorChange, MirrorSink } from "../../../mirror.ts";
import { sqliteSink } from "../../../sqlite.ts";
import { type cases, rows } from "./cases.ts";

type Db = Parameters<typeof rows>[0];

export const columns =
  "key TEXT PRIMARY KEY NOT NULL, value NOT NULL, type TEXT NOT NULL, version TEXT NOT NULL, expires INTEGER";
const bytesOf = (text: string): Uint8Array => new TextEncoder().encode(text);
const put = (key: string, value: string): MirrorChange =>
  ({
    kind: "put",
    entry: { keyBytes: bytesOf(key), bytes: () => bytesOf(value), type: "text/plain", version: value },
  }) as unknown as MirrorChange;
const copyOf = (db: Db): string => rows(db, "SELECT key || '=' || value FROM entries ORDER BY key").join(" ");
/** Logs what the triggers see, with a conflict policy that an outer statement could override. */
const logged = `CREATE TABLE seen (event PRIMARY KEY);` +
  [["BEFORE", "INSERT", "new"], ["AFTER", "UPDATE", "new"], ["AFTER", "DELETE", "old"]].map((
    [when, event, row],
  ) =>
    `CREATE TRIGGER "${event}" ${when} ${event} ON entries BEGIN INSERT OR IGNORE INTO seen VALUES ('${event} ' || ${row}.key); END`
  ).join(";");
const seen = (db: Db): string => rows(db, "SELECT event FROM seen ORDER BY event").join();

/** Both take entries such as "a=1 b=2", which must include all keys. */
const writers: Record<string, (sink: MirrorSink, entries: string) => Promise<void>> = {
  apply: async (sink, entries) => await sink.apply(changesOf(entries), entries),
  async load(sink, entries) {
    const load = await sink.beginLoad();
    await load.write(changesOf(entries));
    await load.commit(entries);
  },
};

function changesOf(entries: string): MirrorChange[] {
  return entries.split(" ").map((one) => put(...one.split("=") as [string, string]));
}

async function loaded(db: Db, entries: string, schema = ""): Promise<MirrorSink> {
  if (schema !== "") db.exec(`CREATE TABLE entries (${columns}, ${schema})`);
  const sink = sqliteSink(db);
  await sink.cursor!();
  await writers["load"]!(sink, entries);
  return sink;
}

export const sinkCases: typeof cases = {
  async "a table without a unique key is refused, and works once it is dropped"(open) {
    const db = open();
    db.exec("CREATE TABLE entries (key, value, type, version, expires)");
    throws(() => sqliteSink(db), /no column "key TEXT PRIMARY KEY"; drop it/);
    db.exec("DROP TABLE entries");
    await loaded(db, "a=1");
    equal(copyOf(db), "a=1");
  },

  async "a refused value that the same batch replaces is skipped, and a renewal follows a refused put"(open) {
    const db = open();
    const sink = await loaded(db, "a=1 b=2");
    db.exec("CREATE UNIQUE INDEX mine ON entries (value ->> '$')");
    const renew = { kind: "renew", key: "a", keyBytes: bytesOf("a"), version: "2", expiresAtMs: 7 } as const;
    await sink.apply([put("c", "lock"), put("a", "2"), renew, put("c", "3"), put("b", "1")], "next");
    equal([copyOf(db), rows(db, "SELECT sum(expires) FROM entries")], ["a=2 b=1 c=3", ["7"]]);
  },

  async "a full disk is reported as such, and names no key"(open) {
    const db = open("a.db");
    const sink = await loaded(db, "a=1");
    db.exec("PRAGMA max_page_count = 1");
    await rejects(writers["apply"]!(sink, `a=${"1".repeat(50_000)}`), {
      message: "database or disk is full",
    });
  },

  async "the cursor outlasts what leaves the rows alone"(open) {
    const db = open();
    await loaded(db, "a=1");
    db.exec(
      "CREATE INDEX mine ON entries (value); ALTER TABLE entries ADD note; UPDATE entries SET note = 1; VACUUM",
    );
    equal(await sqliteSink(db).cursor!(), "a=1");
  },
};

for (const [how, write] of Object.entries(writers)) {
  sinkCases[`${how}: triggers see an update as an update, with their own conflict policies`] = async (
    open,
  ) => {
    const db = open();
    const sink = await loaded(db, "a=1 b=1");
    db.exec(`${logged}; CREATE TABLE latest (key PRIMARY KEY, value);
      CREATE TRIGGER mine AFTER UPDATE ON entries BEGIN REPLACE INTO latest VALUES (new.key, old.value || new.value); END`);
    await write(sink, "a=2 b=2");
    await write(sink, "a=3 b=3 c=1");
    equal([seen(db), rows(db, "SELECT value FROM latest")], ["INSERT c,UPDATE a,UPDATE b", ["23", "23"]]);
  };

  sinkCases[`${how}: keys swap or pass on unique values without a deletion`] = async (open) => {
    const db = open();
    const sink = await loaded(db, "a=1 b=2 c=3");
    db.exec(`${logged}; CREATE UNIQUE INDEX mine ON entries (value);
      CREATE TABLE stars (key REFERENCES entries ON DELETE CASCADE); INSERT INTO stars VALUES ('a')`);
    for (const entries of ["a=2 b=3 c=4", "a=3 b=4 c=2"]) {
      await write(sink, entries);
      equal([copyOf(db), await sink.cursor!()], [entries, entries]);
    }
    equal([seen(db), rows(db, "SELECT * FROM stars")], ["UPDATE a,UPDATE b,UPDATE c", ["a"]]);
    await rejects(write(sink, "a=3 b=4 c=2 d=2"), /of key "d" \(UNIQUE/);
    throws(() => db.exec("UPDATE entries SET value = 1"), /UNIQUE/);
  };

  for (const policy of ["", "ON CONFLICT REPLACE", "ON CONFLICT IGNORE"]) {
    sinkCases[
      `${how}: a swap under UNIQUE ${policy} names its keys, and passes once their rows are deleted`
    ] = async (open) => {
      const db = open();
      const sink = await loaded(db, "a=1 b=2", `UNIQUE (value) ${policy}`);
      db.exec(logged);
      await write(sink, "a=2 b=3");
      await write(sink, "a=4 b=5");
      await rejects(write(sink, "a=5 b=4"), /of keys "a", "b" \(UNIQUE.*delete their rows/);
      equal([copyOf(db), seen(db)], ["a=4 b=5", "UPDATE a,UPDATE b"]);
      db.exec("DELETE FROM entries WHERE key IN ('a', 'b')");
      await loaded(db, "a=5 b=4");
      equal(copyOf(db), "a=5 b=4");
    };
  }

  const raising = (policy: string): string =>
    `CREATE TRIGGER mine AFTER INSERT ON entries WHEN new.value = 'bad' BEGIN SELECT RAISE(${policy}, 'no'); END`;
  const referring = (when: string): string =>
    `CREATE TABLE known (value PRIMARY KEY); INSERT INTO known VALUES ('1'), ('2');
      CREATE TABLE uses (value REFERENCES known ${when});
      CREATE TRIGGER mine AFTER INSERT ON entries BEGIN INSERT INTO uses VALUES (new.value); END`;
  const schemas = {
    "an index": "CREATE INDEX mine ON entries (value ->> 'city')",
    "ABORT": raising("ABORT"),
    "FAIL": raising("FAIL"),
    "ROLLBACK": raising("ROLLBACK"),
    "a foreign key": referring(""),
    "a deferred foreign key": referring("DEFERRABLE INITIALLY DEFERRED"),
  };
  for (const [name, schema] of Object.entries(schemas)) {
    sinkCases[`${how}: a refusal by ${name} names the key, and changes nothing`] = async (open) => {
      const db = open();
      const sink = await loaded(db, "a=1");
      db.exec(schema);
      const named = name.includes("deferred")
        ? /of keys .*"database is locked"/
        : /of key "database is locked" \(/;
      const changes = [put("a", "2"), put("database is locked", "bad"), put("z", "1")];
      await rejects(async () => {
        if (how === "apply") return await sink.apply(changes, "refused");
        const load = await sink.beginLoad();
        await load.write(changes);
        await load.commit("refused");
      }, named);
      equal([copyOf(db), await sink.cursor!()], ["a=1", "a=1"]);
      await write(sink, "a=2 z=1");
      equal(copyOf(db), "a=2 z=1");
    };
  }
}
