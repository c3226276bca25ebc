/**
 * A mirror's sink in a table. A load fills a second table, and then applies only the differences, so that whatever the user has
 * attached to the first one stays, and its triggers see real changes.
 *
 * Renaming the loaded table would drop the user's indexes and triggers, and fails if a view uses it. Rows that swap a unique value
 * are not deleted and inserted again, because the user's delete triggers and foreign keys would act on that.
 */
import type { MirrorSink } from "../mirror/api.ts";
import { hex } from "../mirror/cursor.ts";
import { checkCopy, needingLoad, onStart, type Startable } from "../mirror/writers.ts";
import { checkOptions } from "../util/check_options.ts";
import type { SqliteSinkOptions } from "./api.ts";
import { type Connection, quoted, unusable } from "./connection.ts";
import { TableGuard } from "./sink_guard.ts";
import { isIndexOfKey, isRefusal, Refused, type StoredKey } from "./sink_refusals.ts";
import { fields, Rows, textOrBytes } from "./sink_rows.ts";

const definition =
  "(key TEXT PRIMARY KEY NOT NULL, value NOT NULL, type TEXT NOT NULL, version TEXT NOT NULL, expires INTEGER)";
const namedKeysMax = 5;

export function tableSink(sql: Connection, options: SqliteSinkOptions): MirrorSink & Startable {
  checkOptions("sqliteSink", options, { table: true });
  const { table: name = "entries" } = options;
  if (typeof name !== "string" || /^(carillon_|sqlite_|$)/i.test(name)) {
    throw unusable(
      'the name of the table must be a string that does not begin with "carillon_" or "sqlite_"',
    );
  }
  const [table, loading] = [quoted(name), quoted(`carillon_loading_${name}`)];
  const [rows, loadingRows] = [new Rows(sql, name), new Rows(sql, `carillon_loading_${name}`)];
  const guard = new TableGuard(sql, name);
  let signal: AbortSignal | undefined;
  /** A fencing token. Each start raises it, which stops an earlier mirror of the table in any process. */
  let writer: string | undefined;
  /** The cursor that this sink has last read or committed. */
  let committed: string | null = null;

  const stored = (): [writer: string, cursor: string | null] | undefined =>
    sql.all<[string, string | null]>(
      "SELECT CAST(writer AS TEXT), cursor FROM carillon_mirrors WHERE name = ?",
      name,
    )[0];
  const atomically = <T>(steps: () => T): Promise<T> =>
    sql.whenUnlocked(() => sql.transaction(steps), signal);
  const fenced = (steps: () => void): Promise<void> => atomically(() => (checkWriter(), steps()));

  function save(cursor: string | null): void {
    sql.run("UPDATE carillon_mirrors SET cursor = ? WHERE name = ?", cursor, name);
    guard.save(cursor);
  }

  function checkWriter(): void {
    if (stored()?.[0] === writer) return;
    throw unusable(
      `a later mirror has taken over the table ${table}; close this one first, or give each its own table`,
    );
  }

  function checkRows(): void {
    if (guard.holds(committed)) return;
    checkWriter();
    const why =
      `the table ${table} was replaced, or its rows were changed, by something else than the mirror`;
    throw needingLoad(unusable(`${why}; start the mirror again`), why);
  }

  function create(): void {
    sql.exec(
      "CREATE TABLE IF NOT EXISTS carillon_mirrors (name TEXT COLLATE NOCASE PRIMARY KEY, writer INTEGER, cursor TEXT) WITHOUT ROWID",
    );
    sql.run("INSERT OR IGNORE INTO carillon_mirrors VALUES (?, 0, NULL)", name);
    if (!sql.has(name)) save(null);
    for (const one of [table, loading]) sql.exec(`CREATE TABLE IF NOT EXISTS ${one} ${definition}`);
    const existing = sql.column("SELECT lower(name) FROM pragma_table_info(?)", name);
    const missing = ["key", ...fields].find((field) => !existing.includes(field));
    const unique = sql.column('SELECT name FROM pragma_index_list(?) WHERE "unique" AND NOT partial', name);
    if (missing !== undefined || !unique.some((index) => isIndexOfKey(sql, index))) {
      const lacks = missing === undefined ? '"key TEXT PRIMARY KEY"' : `"${missing}"`;
      throw unusable(`the table ${table} has no column ${lacks}; drop it, or choose another with { table }`);
    }
    guard.install(stored()![1]);
  }

  /** `write` returns the keys that the commit may refuse. `allKeys` are named if SQLite does not tell which it refuses. */
  async function commit(
    cursor: string,
    write: (isCareful: boolean) => readonly StoredKey[],
    allKeys: () => readonly StoredKey[],
  ): Promise<void> {
    for (let isCareful = false;; isCareful = true) {
      let suspects: readonly StoredKey[] | undefined;
      try {
        await fenced(() => {
          suspects = undefined;
          const keys = write(isCareful);
          save(cursor);
          suspects = keys;
        });
        committed = cursor;
        return;
      } catch (error) {
        if (error instanceof Refused) {
          // A trigger has rolled back the attempt to write all rows at once.
          if (error.keys.length === 0 && !isCareful) continue;
          throw refusal(table, error.keys, error.cause as Error);
        }
        if (suspects === undefined || !isRefusal(error) || !String(error).includes("FOREIGN KEY")) {
          throw error;
        }
        throw refusal(table, suspects.length > 0 ? suspects : allKeys(), error);
      }
    }
  }

  // The program may go on to create its indexes.
  sql.attempt(() => sql.transaction(create));
  return {
    [onStart]: (stop) => void (signal = stop),
    [checkCopy]: () => sql.whenUnlocked(checkRows, signal),
    cursor: () =>
      atomically(() => {
        create();
        sql.run("UPDATE carillon_mirrors SET writer = writer + 1 WHERE name = ?", name);
        sql.exec(`DELETE FROM ${loading}`);
        [writer, committed] = stored()!;
        if (guard.holds(committed)) return committed;
        guard.recount();
        save(null);
        return committed = null;
      }),
    apply: (changes, cursor) =>
      commit(
        cursor,
        (isCareful) => (checkRows(), rows.apply(changes, isCareful)),
        () => changes.map((change) => textOrBytes((change.kind === "put" ? change.entry : change).keyBytes)),
      ),
    async beginLoad() {
      await fenced(() => sql.exec(`DELETE FROM ${loading}`));
      return {
        write: (changes) => fenced(() => loadingRows.load(changes)),
        commit: (cursor) =>
          commit(cursor, (isCareful) => {
            create();
            const keys = rows.copy(loading, isCareful);
            sql.exec(`DELETE FROM ${loading}`);
            guard.recount();
            return keys;
          }, () => differingKeys(sql, table, loading)),
      };
    },
  };
}

function differingKeys(sql: Connection, one: string, other: string): StoredKey[] {
  const only = (a: string, b: string): string =>
    `SELECT key FROM (SELECT key, version FROM ${a} EXCEPT SELECT key, version FROM ${b})`;
  return sql.all<[StoredKey]>(`${only(one, other)} UNION ${only(other, one)}`).flat() as StoredKey[];
}

/** It has the driver's `code`, like the error that it wraps. */
function refusal(
  table: string,
  all: readonly StoredKey[],
  cause: Error & { readonly code?: unknown },
): Error {
  const keys = [
    ...new Set(all.map((key) => typeof key === "string" ? JSON.stringify(key) : `x'${hex(key)}'`)),
  ];
  const more = keys.length > namedKeysMax ? ` and ${keys.length - namedKeysMax} more` : "";
  const named = `${keys.length === 1 ? "key" : "keys"} ${keys.slice(0, namedKeysMax).join(", ")}${more}`;
  const why = `the schema of the table ${table} refuses the change of ${named} (${cause.message})`;
  const swap = String(cause).includes("UNIQUE constraint")
    ? ". If keys have swapped their values, delete their rows from the table instead"
    : "";
  const advice =
    `the copy is unchanged. Correct or delete the entry, or change the schema or the rows that refer to it${swap}. Then start the mirror again`;
  const error = new Error(`Cannot continue the mirror: ${why}; ${advice}`, { cause });
  return needingLoad(Object.assign(error, { code: cause.code }), why);
}
