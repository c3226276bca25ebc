/**
 * Writes rows of a mirror that the user's schema has refused in their first order. SQLite checks constraints row by row, so it may
 * refuse a step on the way to a state that it allows. Deleting the row first would help, but fire the user's delete triggers.
 */
import { type Connection, quoted } from "./connection.ts";

export type StoredKey = string | Uint8Array;

/** The last change of one key. */
export interface RowWrite {
  readonly key: StoredKey;
  readonly run: () => void;
  /** What SQLite has thrown at the last try. */
  error?: unknown;
}

/** Its message has no key, which `Connection.attempt` could take for the report of a lock. */
export class Refused extends Error {
  readonly keys: readonly StoredKey[];

  constructor(keys: readonly StoredKey[], cause: unknown) {
    super("The schema refuses a row", { cause });
    this.keys = keys;
  }
}

/** No other row or order would fare better. */
const ofDatabase =
  /^[^:]+: (database (table |schema )?is locked|database or disk is full|disk I\/O error|database disk image|attempt to write a readonly|out of memory|unable to open|interrupted)|connection is busy/;

export function isRefusal(error: unknown): error is Error {
  return error instanceof Error && !ofDatabase.test(String(error));
}

/** Undoes the steps if the schema refuses them, and returns its error. Throws if that has ended the whole transaction. */
export function refusalOf(sql: Connection, steps: () => void, keys: readonly StoredKey[]): Error | null {
  sql.run("SAVEPOINT carillon");
  try {
    steps();
    sql.run("RELEASE carillon");
    return null;
  } catch (error) {
    if (!isRefusal(error)) throw error;
    try {
      sql.exec("ROLLBACK TO carillon", "RELEASE carillon");
    } catch {
      // The policy was ROLLBACK.
      throw new Refused(keys, error);
    }
    return error;
  }
}

/** Returns whether the row was written. */
export function tryWrite(sql: Connection, write: RowWrite): boolean {
  return (write.error = refusalOf(sql, write.run, [write.key])) === null;
}

/**
 * Tries the refused writes again, and then without the table's unique indexes and with deferred foreign keys, which allows a swap.
 * Returns the keys that needed this, since the commit may still refuse them. Throws `Refused`.
 */
export function writeRefused(sql: Connection, table: string, refused: readonly RowWrite[]): StoredKey[] {
  let left = repeat(sql, refused, 2);
  if (left.length === 0) return [];
  const keys = left.map(({ key }) => key);
  const indexes = left.some(({ error }) => String(error).includes("UNIQUE constraint"))
    ? sql.all<[string, string]>(
      `SELECT name, sql FROM sqlite_master
        WHERE type = 'index' AND tbl_name = ? COLLATE NOCASE AND sql LIKE 'CREATE UNIQUE%' ORDER BY rowid`,
      table,
    ).filter(([name]) => !isIndexOfKey(sql, name))
    : [];
  sql.exec("PRAGMA defer_foreign_keys = ON", ...indexes.map(([name]) => `DROP INDEX ${quoted(name)}`));
  left = repeat(sql, left, Infinity);
  if (left.length > 0) throw new Refused(left.map(({ key }) => key), left[0]!.error);
  const duplicate = refusalOf(sql, () => sql.exec(...indexes.map(([, text]) => text)), keys);
  if (duplicate !== null) throw new Refused(keys, duplicate);
  return keys;
}

export function isIndexOfKey(sql: Connection, index: string): boolean {
  return sql.column("SELECT lower(name) FROM pragma_index_info(?)", index).join() === "key";
}

/** Each pass runs in the opposite direction, so that a chain of rows which each take the next one's value needs only one. */
function repeat(sql: Connection, writes: readonly RowWrite[], passes: number): readonly RowWrite[] {
  for (; passes > 0; passes--) {
    const left = writes.toReversed().filter((write) => !tryWrite(sql, write));
    if (left.length === writes.length) break;
    writes = left;
  }
  return writes;
}
