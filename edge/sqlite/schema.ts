/** Reads a database's schema. */
import { type Connection, unusable } from "./connection.ts";

export interface SchemaObject {
  readonly type: "table" | "view" | "index" | "trigger";
  readonly name: string;
  /** The table or view that it belongs to, or is. */
  readonly table: string;
  readonly sql: string;
}

/**
 * The user's objects, in an order in which they can be created. Indexes and triggers keep their order, which decides between
 * query plans and which trigger fires first.
 */
export function readSchema(sql: Connection): SchemaObject[] {
  return sql.all<[SchemaObject["type"], string, string, string]>(
    `SELECT type, name, tbl_name, sql FROM sqlite_master
      WHERE name NOT GLOB 'sqlite_*' AND name NOT GLOB 'carillon_loading_*' AND name NOT IN ('carillon_machine', 'carillon_mirrors')
        AND tbl_name NOT IN (SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'shadow')
      ORDER BY instr('table view index trigger', type), iif(type IN ('table', 'view'), name, rowid)`,
  ).map(([type, name, table, sql]) => ({ type, name, table, sql }));
}

/** Whether it holds rows, or decides what a write does. A view or a plain index only serves queries. */
export function affectsState({ type, sql }: SchemaObject): boolean {
  return type === "table" || type === "trigger" || /^CREATE UNIQUE/i.test(sql);
}

/** The module of a virtual table. */
export function moduleOf({ sql }: Pick<SchemaObject, "sql">): string | undefined {
  return /^CREATE VIRTUAL TABLE .*?\bUSING\s+["'`[]?(\w+)/is.exec(sql)?.[1]?.toLowerCase();
}

/** Whether it is a full-text index of another table's rows. */
export function hasExternalContent(table: SchemaObject): boolean {
  return /^fts[45]$/.test(moduleOf(table) ?? "") && /[(,]\s*content\s*=/i.test(table.sql);
}

export function checkReadable(table: SchemaObject): void {
  if (!/^fts[45]$/.test(moduleOf(table) ?? "")) return;
  if (!/[(,]\s*(content\s*=\s*(''|"")?\s*[,)]|(languageid|locale)\s*=)/i.test(table.sql)) return;
  throw unusable(
    `a snapshot cannot read all of the full-text table "${table.name}"; create it without content='', languageid and locale`,
  );
}

/** The columns that make up a row, with its rowid, on which the order of a query may depend. None if the rows are derived. */
export function storedColumns(sql: Connection, table: SchemaObject): string[] {
  const module = moduleOf(table);
  if (hasExternalContent(table) || /^(fts5vocab|fts4aux|fts3tokenize|dbstat)$/.test(module ?? "")) return [];
  const all = sql.all<[string, number]>("SELECT name, hidden FROM pragma_table_xinfo(?, 'main')", table.name);
  const stored = all.filter(([, hidden]) => !hidden).map(([name]) => name);
  const [withoutRowid] = sql.column("SELECT wr FROM pragma_table_list(?) WHERE schema = 'main'", table.name);
  const rowid = ["rowid", "_rowid_", "oid"].find((alias) =>
    all.every(([name]) => name.toLowerCase() !== alias)
  );
  return withoutRowid === "1" || rowid === undefined ? stored : [rowid, ...stored];
}
