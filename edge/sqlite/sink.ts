/**
 * A mirror's sink in a table. A load fills a second table, and then applies only the differences, so that whatever the user has
 * attached to the first one stays, and its triggers see real changes.
 */
import type { MirrorChange, MirrorSink } from "../mirror/api.ts";
import { hex } from "../mirror/cursor.ts";
import { onStart, type Startable } from "../mirror/writers.ts";
import { checkOptions } from "../util/warnings.ts";
import type { SqliteSinkOptions } from "./api.ts";
import { type Connection, quoted, unusable } from "./connection.ts";

const fields = ["value", "type", "version", "expires"];
const columns = `key, ${fields}`;
const definition =
  "(key TEXT PRIMARY KEY NOT NULL, value NOT NULL, type TEXT NOT NULL, version TEXT NOT NULL, expires INTEGER)";
const fieldsOf = (table: string): string => `(${fields.map((field) => `${table}.${field}`)})`;
/** `REPLACE` would skip the delete triggers, and cascade to the rows that refer to this one. */
const orUpdate = `ON CONFLICT (key) DO UPDATE SET (${fields}) = ${fieldsOf("excluded")}`;
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export function tableSink(sql: Connection, options: SqliteSinkOptions): MirrorSink & Startable {
  checkOptions("sqliteSink", options, { table: true });
  const { table: name = "entries" } = options;
  if (typeof name !== "string" || /^(carillon_|sqlite_|$)/i.test(name)) {
    throw unusable(
      'the name of the table must be a string that does not begin with "carillon_" or "sqlite_"',
    );
  }
  const [table, loading] = [quoted(name), quoted(`carillon_loading_${name}`)];
  let signal: AbortSignal | undefined;
  /** A fencing token. Each start raises it, which stops an earlier mirror of the table in any process. */
  let writer: string | undefined;

  const stored = (): [writer: string, cursor: string | null] | undefined =>
    sql.all<[string, string | null]>(
      "SELECT CAST(writer AS TEXT), cursor FROM carillon_mirrors WHERE name = ?",
      name,
    )[0];
  const save = (cursor: string | null): void =>
    sql.run("UPDATE carillon_mirrors SET cursor = ? WHERE name = ?", cursor, name);
  const atomically = <T>(steps: () => T): Promise<T> =>
    sql.whenUnlocked(() => sql.transaction(steps), signal);
  const fenced = (steps: () => void): Promise<void> =>
    atomically(() => {
      if (stored()?.[0] === writer) return steps();
      throw unusable(
        `a later mirror has taken over the table ${table}; close this one first, or give each its own table`,
      );
    });

  function create(): void {
    sql.exec(
      "CREATE TABLE IF NOT EXISTS carillon_mirrors (name TEXT COLLATE NOCASE PRIMARY KEY, writer INTEGER, cursor TEXT) WITHOUT ROWID",
    );
    sql.run("INSERT OR IGNORE INTO carillon_mirrors VALUES (?, 0, NULL)", name);
    if (!sql.has(name)) save(null);
    for (const one of [table, loading]) sql.exec(`CREATE TABLE IF NOT EXISTS ${one} ${definition}`);
    const existing = sql.column("SELECT lower(name) FROM pragma_table_info(?)", name);
    const missing = ["key", ...fields].find((field) => !existing.includes(field));
    if (missing === undefined) return;
    throw unusable(
      `the table ${table} has no column "${missing}"; drop it, or choose another with { table }`,
    );
  }

  /**
   * SQLite checks a unique index row by row, so it refuses two keys that swap their values. `replace` deletes the old rows first,
   * which is not tried if that could cascade to the user's rows.
   */
  function updateOr(update: () => void, replace: () => void): void {
    sql.exec("PRAGMA defer_foreign_keys = ON", "SAVEPOINT carillon");
    try {
      update();
    } catch (error) {
      const cascades = `SELECT 1 FROM sqlite_master AS t, pragma_foreign_key_list(t.name) AS f
        WHERE t.type = 'table' AND f."table" = ? COLLATE NOCASE AND f.on_delete != 'NO ACTION'`;
      if (!String(error).includes("UNIQUE constraint") || sql.all(cascades, name).length > 0) throw error;
      sql.exec("ROLLBACK TO carillon");
      replace();
    }
  }

  function copyLoaded(isKept: string): void {
    sql.exec(
      `DELETE FROM ${table} AS here WHERE NOT EXISTS (SELECT 1 FROM ${loading} AS loaded WHERE loaded.key = here.key AND ${isKept})`,
      `INSERT INTO ${table} AS here (${columns}) SELECT ${columns} FROM ${loading} WHERE true
        ${orUpdate} WHERE ${fieldsOf("here")} IS NOT ${fieldsOf("excluded")}`,
    );
  }

  // The program may go on to create its indexes.
  sql.attempt(() => sql.transaction(create));
  return {
    [onStart]: (stop) => void (signal = stop),
    cursor: () =>
      atomically(() => {
        create();
        sql.run("UPDATE carillon_mirrors SET writer = writer + 1 WHERE name = ?", name);
        sql.exec(`DELETE FROM ${loading}`);
        const [own, cursor] = stored()!;
        writer = own;
        return cursor;
      }),
    apply: (changes, cursor) =>
      fenced(() => {
        updateOr(() => write(sql, table, changes), () => write(sql, table, deletingFirst(changes)));
        save(cursor);
      }),
    async beginLoad() {
      await fenced(() => sql.exec(`DELETE FROM ${loading}`));
      return {
        write: (changes) => fenced(() => write(sql, loading, changes)),
        commit: (cursor) =>
          fenced(() => {
            updateOr(() => copyLoaded("true"), () =>
              copyLoaded(`${fieldsOf("here")} IS ${fieldsOf("loaded")}`));
            sql.exec(`DELETE FROM ${loading}`);
            save(cursor);
          }),
      };
    },
  };
}

function write(sql: Connection, table: string, changes: readonly MirrorChange[]): void {
  // node:sqlite may bind an empty array as NULL.
  const put = `INSERT INTO ${table} (${columns}) VALUES (?, coalesce(?, x''), ?, ?, ?) ${orUpdate}`;
  for (const change of changes) {
    if (change.kind === "put") {
      const { entry } = change;
      const value = /^text\/|[/+]json\b/i.test(entry.type) ? textOrBytes(entry.bytes()) : entry.bytes();
      sql.run(put, textOrBytes(entry.keyBytes), value, entry.type, entry.version, entry.expiresAtMs ?? null);
    } else if (change.kind === "delete") {
      sql.run(`DELETE FROM ${table} WHERE key = ?`, textOrBytes(change.keyBytes));
    } else {sql.run(
        `UPDATE ${table} SET expires = ? WHERE key = ?`,
        change.expiresAtMs,
        textOrBytes(change.keyBytes),
      );}
  }
}

/** Changes with the same effect: all written keys are deleted, and then get their final values. */
function deletingFirst(changes: readonly MirrorChange[]): MirrorChange[] {
  const deletions: MirrorChange[] = [];
  const final = new Map<string, MirrorChange[]>();
  for (const change of changes) {
    const { key, keyBytes } = change.kind === "put" ? change.entry : change;
    const name = hex(keyBytes);
    if (change.kind !== "renew") deletions.push({ kind: "delete", key, keyBytes });
    final.set(name, [...change.kind === "renew" && final.get(name) || [], change]);
  }
  return [deletions, ...final.values()].flat();
}

/** Drivers may cut a text at a NUL, or take its first character for a byte order mark. */
function textOrBytes(bytes: Uint8Array): string | Uint8Array {
  try {
    const text = decoder.decode(bytes);
    return text.includes("\0") || /^[\ufeff\ufffe]/.test(text) ? bytes : text;
  } catch {
    return bytes;
  }
}
