/** Saves a copy of a database beside its file. */
import { type Connection, literal, quoted, unusable } from "./connection.ts";

/** No transaction may be open. Returns the copy's path. */
export function saveCopy(sql: Connection, file: string): string {
  for (let number = 1;; number++) {
    const path = `${file}.aside-${number}`;
    try {
      // It refuses a file that has content. Unlike VACUUM, it keeps rowids, which `check` confirms.
      sql.exec(`VACUUM main INTO ${literal(path)}`);
    } catch (error) {
      if (/already exists|not a database|malformed/.test(String(error))) continue;
      discard(sql, path);
      throw failed(path, error);
    }
    try {
      check(sql, path);
      return path;
    } catch (error) {
      throw failed(path, error);
    }
  }
}

/** Opening an unfinished copy rolls it back, which frees its space. */
function discard(sql: Connection, path: string): void {
  try {
    sql.exec(`ATTACH ${literal(path)} AS carillon_copy`, "DETACH carillon_copy");
  } catch {
    // The next attempt reuses the file.
  }
}

function check(sql: Connection, path: string): void {
  sql.exec(`ATTACH ${literal(path)} AS carillon_copy`);
  try {
    const [problem] = sql.column("PRAGMA carillon_copy.quick_check(1)");
    // A row that violates a constraint, or a stale full-text index, is in both files.
    if (problem !== "ok" && sql.column("PRAGMA main.quick_check(1)")[0] === "ok") throw new Error(problem);
    const tables = sql.all<[string, unknown]>(
      "SELECT name, wr FROM pragma_table_list WHERE schema = 'main' AND type IN ('table', 'shadow') AND name NOT GLOB 'sqlite_*'",
    );
    for (const [name, withoutRowid] of tables) {
      const summary = `SELECT count(*) || ' ' || total(${withoutRowid ? 0 : "_rowid_ % 1000003"}) FROM`;
      const [own, copied] = ["main", "carillon_copy"].map((schema) =>
        sql.column(`${summary} ${schema}.${quoted(name)}`)[0]
      );
      if (own !== copied) throw new Error(`the rows of "${name}" differ in the copy`);
    }
  } finally {
    sql.exec("DETACH carillon_copy");
  }
}

function failed(path: string, cause: unknown): Error {
  const why = cause instanceof Error ? cause.message : cause;
  return unusable(
    `its state must be replaced, and no copy could be saved as "${path}" (${why}); make room there, or start on a new file`,
    cause,
  );
}
