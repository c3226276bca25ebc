/**
 * Checks that a restore could create a schema, by running its steps on an empty database in memory, which the user's
 * driver opens. The migrations are run there too, to detect one that was edited after a rollback.
 */
import { warnOnce } from "../util/warnings.ts";
import { type Connection, quoted } from "./connection.ts";
import { hasExternalContent, moduleOf, readSchema, type SchemaObject } from "./schema.ts";
import { createTables, finishLoad, headerOf, itemsOf } from "./snapshot.ts";
import { splitStatements } from "./statements.ts";

/**
 * The empty database lacks the functions and modules that the program has added to its handle. Errors about those prove
 * nothing, so the schema is not refused.
 */
const needsHandle = /no such (function|collation|module)|unknown function|tokenizer|string literal|is locked/;

/** Why a restore would fail or lose something. Undefined if it would not, or if that is unknown. */
export function whyNotRestorable(sql: Connection, owned: readonly SchemaObject[]): string | undefined {
  return sql.withScratch((scratch) => {
    const names = new Set(owned.map(({ name }) => name));
    const locals = readSchema(sql).filter(({ name }) => !names.has(name));
    const belongsToLocal = (name: string): boolean =>
      locals.some((local) => moduleOf(local) && name.startsWith(local.name));
    for (const local of locals) {
      try {
        scratch.run(local.sql);
      } catch {
        // It belongs to one of the state's tables.
      }
    }
    try {
      const header = headerOf(sql, owned, 0);
      createTables(scratch, header, []);
      finishLoad(scratch, header);
      // This also shows that each table can be read.
      Array.from(itemsOf(scratch, owned, 0));
    } catch (error) {
      if (needsHandle.test(String(error))) return undefined;
      return `its schema cannot be created again (${error instanceof Error ? error.message : error})`;
    }
    const unread = owned.find((table) =>
      /^fts[45]$/.test(moduleOf(table) ?? "") && !hasExternalContent(table) &&
      !scratch.has(`${table.name}_content`)
    );
    if (unread !== undefined) return `the full-text table "${unread.name}" does not store its content`;
    // FTS3 creates its table of settings on demand.
    const omitted = sql.column(
      `SELECT name FROM sqlite_master WHERE name NOT GLOB 'sqlite_*' AND sql NOT GLOB '*_stat?(id INTEGER PRIMARY KEY, value BLOB)'
        AND tbl_name IN (SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'shadow')`,
    ).find((name) => !scratch.has(name) && !belongsToLocal(name));
    return omitted && `"${omitted}" is left out, because SQLite takes it for a part of a virtual table`;
  });
}

/** Warns if these migrations, all of which count as done, give another schema than the database has. */
export function checkMigrated(sql: Connection, migrations: readonly (readonly [string, unknown])[]): void {
  if (migrations.length === 0 || migrations.some(([, migration]) => typeof migration !== "string")) return;
  const differing = sql.withScratch((scratch) => {
    try {
      scratch.exec("PRAGMA foreign_keys = OFF");
      for (const [, migration] of migrations) scratch.exec(...splitStatements(migration as string));
      return readSchema(scratch).find((object) => {
        const actual = partsOf(sql, object);
        return partsOf(scratch, object).some((part) => !actual.includes(part));
      });
    } catch {
      // They need the program's own tables or functions.
    }
  });
  if (differing === undefined) return;
  warnOnce(
    `the ${differing.type} "${differing.name}" differs from what the migrations up to ${
      migrations.at(-1)![0]
    } create. ` +
      "Unless a command has changed it, a migration was edited after the partition had passed that version, and does not run; give the change a new version",
  );
}

/** Warns of the temporary tables that have rows. */
export function checkTemporary(sql: Connection, local: readonly string[]): void {
  const tables = sql.column(
    "SELECT name FROM sqlite_temp_master WHERE type = 'table' AND name NOT GLOB 'carillon_*' AND name NOT GLOB 'sqlite_*' AND rootpage > 0",
  );
  for (const name of tables) {
    if (local.some((one) => one.toLowerCase() === name.toLowerCase())) continue;
    if (sql.all(`SELECT 1 FROM temp.${quoted(name)} LIMIT 1`).length === 0) continue;
    if (sql.column("SELECT type FROM pragma_table_list(?) WHERE schema = 'temp'", name)[0] === "shadow") {
      continue;
    }
    warnOnce(
      `the temporary table "${name}" is in no snapshot, and is lost at a restart. If \`apply\` needs its rows later, ` +
        `make it an ordinary table; otherwise pass { local: [${JSON.stringify(name)}] }`,
    );
  }
}

/** A table is compared by column, since migrations may have been merged, and a command may have added one. */
function partsOf(sql: Connection, { type, name }: SchemaObject): string[] {
  const query = type === "table"
    ? `SELECT name || type || "notnull" || coalesce(dflt_value, '') || pk FROM pragma_table_xinfo(?, 'main')`
    : "SELECT sql FROM sqlite_master WHERE name = ? COLLATE NOCASE AND type != 'table'";
  return sql.column(query, name).map((part) => part.replace(/--.*|\/\*[^]*?\*\/|[\s"'`]/g, "").toLowerCase());
}
