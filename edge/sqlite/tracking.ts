/**
 * The SQL that records which rows of a table are written, and reads them (effects.ts). The triggers log only keys. With
 * whole rows, every `prepare` would compile larger triggers, and SQLite would refuse to drop any column, since a
 * trigger names it. Virtual tables get no triggers, and SQLite's defensive mode refuses them on their shadow tables
 * too.
 */
import { warnOnce } from "../util/warnings.ts";
import { type Connection, literal, quoted } from "./connection.ts";
import { volatile } from "./observer.ts";
import { hasExternalContent, moduleOf, type SchemaObject, storedColumns } from "./schema.ts";

/** Each query returns an image of a row, what tells it from equal rows, and whether it has a number such as 42.0. */
export interface Tracked {
  /** By name: each definition, as `sqlite_temp_master` has it. */
  readonly triggers: readonly (readonly [name: string, definition: string])[];
  /** The rows that a range of the log names. */
  readonly logged?: string;
  /** For a table that a command has created or altered. */
  readonly first?: string;
  /** For a virtual table, which can have no triggers. */
  readonly last?: string;
  readonly isKeyless?: boolean;
}

export const log = "carillon_effects";
const keysMax = 16;
const slots = Array.from({ length: keysMax }, (_, at) => `k${at}`);
/** It has no constraint, since a statement imposes its conflict policy on its triggers. */
export const logDefinition = `CREATE TABLE ${log} (name, ${slots})`;

/** A flag that a trigger can read, and that can be set without a change of `changes()`. A temporary database has no use for it. */
export const arm = "PRAGMA temp.journal_size_limit = 1";
export const disarm = "PRAGMA temp.journal_size_limit = -1";
const whenArmed = "WHEN (SELECT * FROM pragma_journal_size_limit('temp')) = 1";

/** SQLite limits the depth of an expression to 1 000. */
const columnsMax = 400;
const firstRowsMax = 1_000;
const valueLengthMax = 4_096;

export function track(sql: Connection, table: SchemaObject): Tracked {
  const [name, module] = [`main.${quoted(table.name)}`, moduleOf(table)];
  const shadow = /^fts[345]$/.test(module ?? "") && !hasExternalContent(table)
    ? "content"
    : /^(rtree|geopoly)/.test(module ?? "") && "rowid";
  if (module !== undefined && !shadow) return { triggers: [] };
  const all = sql.all<[string, string, string, unknown]>(
    "SELECT name, type, coalesce(dflt_value, ''), pk FROM pragma_table_info(?, 'main')",
    table.name,
  );
  for (const [column] of all.filter(([, , initial]) => volatile.test(initial))) {
    warnOnce(
      `the default of the column "${column}" of "${table.name}" is random or the current time, so replicas differ if a ` +
        "command omits it; pass a value from the command, or from context.timeMs",
    );
  }
  const stored = storedColumns(sql, table);
  const rowid = stored.length > all.length ? stored[0] : undefined;
  // Versions of SQLite round the coordinates of an R-tree differently.
  const columns = all.filter(([, , initial]) => !volatile.test(initial)).slice(
    0,
    module === "rtree" ? 1 : columnsMax,
  );
  const values = (row: string): string[] => columns.map(([column]) => `${row}.${quoted(column)}`);
  const image = joined(values("t").map(bounded));
  const loose = columns.filter(([, type]) => /^(?!.*INT)(.*(CHAR|CLOB|TEXT|BLOB)|ANY$|$)/i.test(type));
  const hasWholeReal = (sql.driver.bindsReals ? loose : []).map(([column]) => `t.${quoted(column)}`)
    .map((value) => `length(${value}) < 20 AND ${value} || '' = CAST(${value} AS INTEGER) || '.0' OR `).join(
      "",
    );
  const select = (image: string, identity = "NULL"): string =>
    `SELECT CAST(${image} AS BLOB) AS a, ${identity} AS b, ${hasWholeReal} 0 AS c FROM`;
  if (shadow) {
    const newest = `SELECT max(_rowid_) FROM main.${quoted(`${table.name}_${shadow}`)}`;
    return {
      triggers: [],
      ...rowid && { last: `${select(image)} ${name} AS t WHERE t.${rowid} = (${newest})` },
    };
  }

  // An INTEGER PRIMARY KEY has no index.
  const indexed = sql.all<[string, string]>(
    `SELECT x.name, x.coll FROM pragma_index_list(?, 'main') AS i, pragma_index_xinfo(i.name, 'main') AS x
      WHERE i.origin = 'pk' AND x.key ORDER BY x.seqno`,
    table.name,
  );
  const declared = indexed.length > 0
    ? indexed
    : all.filter(([, , , pk]) => pk).map(([one]) => [one, "BINARY"]);
  const isKeyless = declared.length === 0 || declared.length > keysMax;
  if (isKeyless && rowid === undefined) return { triggers: [] };
  const key = (isKeyless ? [[rowid!, "BINARY"]] : declared).map(([column, collation], at) => ({
    column: quoted(column!),
    order: `t.${quoted(column!)} COLLATE ${quoted(collation!)}`,
    slot: `log.${slots[at]}`,
    isHashed: columns.some(([one]) => one === column),
  }));
  const trigger = (kind: string, event: string, logged: readonly string[]): [string, string] => {
    const own = `${log}_${kind}_${table.name}`;
    const insert = `INSERT INTO ${log} (name, ${slots.slice(0, logged.length)}) VALUES (${
      literal(table.name)
    }, ${logged})`;
    const when = sql.driver.countsTriggers ? whenArmed : "";
    return [own, `CREATE TRIGGER ${quoted(own)} AFTER ${event} ON ${name} ${when} BEGIN ${insert}; END`];
  };
  const keyOf = (row: string): string[] => key.map(({ column }) => `${row}.${column}`);
  const written = [trigger("insert", "INSERT", keyOf("new")), trigger("update", "UPDATE", keyOf("new"))];
  const source = `temp.${log} AS log LEFT JOIN ${name} AS t ON ${
    key.map(({ order, slot }) => `${order} = +${slot}`).join(" AND ")
  } WHERE log.rowid > ? AND log.rowid <= ? AND log.name = ${literal(table.name)}`;
  const exists = `t.${key[0]!.column} NOTNULL`;
  const first = `${select(image, isKeyless ? `t.${rowid} || ''` : undefined)} ${name} AS t
    ORDER BY ${key.map(({ order }) => order)} LIMIT ${firstRowsMax}`;
  // VACUUM may change rowids, so a row without a key is known only by its values.
  if (isKeyless) {
    const deleted = trigger("delete", "DELETE", [
      "NULL",
      joined(values("old").map((value) => `quote(iif(length(${value}) > ${valueLengthMax}, 0, ${value}))`)),
    ]);
    const read = select(
      `iif(${exists}, ${image}, '~' || log.k1)`,
      "coalesce(log.k0 || '', '#' || log.rowid)",
    );
    const logged = `${read} ${source} AND (${exists} OR log.k0 ISNULL)`;
    return { triggers: [...written, deleted], logged, first, isKeyless };
  }
  const absent = joined(key.filter(({ isHashed }) => isHashed).map(({ slot }) => `quote(${slot})`));
  const triggers = [
    ...written,
    trigger("delete", "DELETE", keyOf("old")),
    trigger("rekey", `UPDATE OF ${key.map(({ column }) => column)}`, keyOf("old")),
  ];
  return { triggers, logged: `${select(`iif(${exists}, ${image}, '~' || ${absent})`)} ${source}`, first };
}

function joined(values: readonly string[]): string {
  return values.join(" || ',' || ") || "''";
}

/** A long value is represented by its length and both ends. Those of a text must not depend on how a driver binds 42. */
function bounded(value: string): string {
  const shortened = `iif(typeof(${value}) = 'text', replace(${value}, '.0', ''), ${value})`;
  const half = valueLengthMax / 2;
  return `iif(length(${value}) > ${valueLengthMax} AND length(${shortened}) > ${valueLengthMax},
    length(${shortened}) || hex(substr(${shortened}, 1, ${half})) || hex(substr(${shortened}, -${half})), quote(${value}))`;
}
