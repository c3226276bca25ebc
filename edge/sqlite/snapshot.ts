/**
 * A database as the items of a snapshot: a header with the schema, and one item for each row. Equal states give equal items with
 * every driver, whatever the layout of their files. So a virtual table is copied by its rows, and not by its shadow tables.
 *
 *   row:    the table's index in the header (4 bytes), and its values
 *   value:  its length (4 bytes), a tag, and the content:  n (null)  i digits  r 8 bytes  t text  b blob
 */
import { type Connection, quoted, unusable } from "./connection.ts";
import { checkReadable, hasExternalContent, moduleOf, type SchemaObject, storedColumns } from "./schema.ts";

/**
 * A replica stops unless it can serialize a restored snapshot to exactly the same items. So the header cannot
 * gain fields, such as `user_version` or the order of the tables.
 */
export interface Header {
  readonly carillonSqlite: 1;
  /** The version up to which the migrations have run. */
  readonly migrated: number;
  readonly objects: readonly Described[];
}

interface Described extends SchemaObject {
  readonly columns?: readonly string[];
  /** The counter of `AUTOINCREMENT`. */
  readonly sequence?: string;
  /** The stored options of a full-text table, such as its ranking. */
  readonly options?: readonly (readonly [name: string, value: string])[];
}

const realTag = new TextEncoder().encode("r");
/** Values cross the driver as bytes, since drivers round large integers and mend invalid text. */
const parameters: Readonly<Record<string, string>> = {
  i: "CAST(substr(?, 2) AS INTEGER)",
  r: "CAST(? AS REAL)",
  t: "CAST(substr(?, 2) AS TEXT)",
  b: "substr(?, 2)",
};

export function headerOf(sql: Connection, schema: readonly SchemaObject[], migrated: number): Header {
  const objects = schema.map((object): Described => object.type === "table" ? describe(sql, object) : object);
  return { carillonSqlite: 1, migrated, objects };
}

export function* itemsOf(
  sql: Connection,
  schema: readonly SchemaObject[],
  migrated: number,
): Generator<Header | Uint8Array> {
  const header = headerOf(sql, schema, migrated);
  yield header;
  for (const [index, { name, columns = [] }] of header.objects.entries()) {
    if (columns.length === 0) continue;
    const aliases = columns.map((_, at) => `c${at}`);
    const values = columns.map(quoted).map((column, at) =>
      `iif(typeof(${column}) = 'real', ${column}, CAST(substr(typeof(${column}), 1, 1) || coalesce(${column}, '') AS BLOB)) AS c${at}`
    );
    for (const row of sql.iterate<number | Uint8Array>(`SELECT ${values} FROM main.${quoted(name)}`)) {
      yield encodeRow(index, Array.isArray(row) ? row : aliases.map((alias) => row[alias]!));
    }
  }
}

/** Null if another kind of machine has written the item. */
export function parseHeader(item: unknown): Header | null {
  const format = (item as Partial<Header> | undefined)?.carillonSqlite;
  if (format === undefined) return null;
  if (format === 1) return item as Header;
  throw unusable("a newer release has written the snapshot; upgrade this program's package");
}

/** None of the objects may exist. `order`: see `createTables`. */
export async function load(
  sql: Connection,
  header: Header,
  rows: AsyncIterable<unknown>,
  order: readonly string[],
): Promise<void> {
  createTables(sql, header, order);
  const inserters = header.objects.map((object) => inserter(sql, object));
  // A row may be older than its table's constraints.
  const enforce = sql.ignoreChecks();
  try {
    for await (const row of rows as AsyncIterable<Uint8Array>) {
      const view = new DataView(row.buffer, row.byteOffset, row.byteLength);
      inserters[view.getUint32(0)]!(row, view);
    }
  } finally {
    enforce();
  }
  finishLoad(sql, header);
}

/**
 * Creates the tables and views. Foreign keys cascade in an order that depends on that of the tables. The header lacks it, so
 * `order` names the tables as the database had them before.
 */
export function createTables(sql: Connection, { objects }: Header, order: readonly string[]): void {
  const ranks = new Map(order.map((name, rank) => [name, rank]));
  const rankOf = ({ name }: SchemaObject): number => ranks.get(name) ?? order.length;
  let waiting = objects.filter(({ type }) => type === "table" || type === "view").sort((a, b) =>
    rankOf(a) - rankOf(b)
  );
  // A virtual table may take its columns from any other table or view.
  while (waiting.length > 0) {
    let failure: unknown;
    const failed = waiting.filter((object) => {
      try {
        sql.run(object.sql);
        return false;
      } catch (error) {
        if (!/no such (table|view)|vtable constructor/.test(String(error))) throw error;
        failure = error;
        return true;
      }
    });
    if (failed.length === waiting.length) throw failure;
    waiting = failed;
  }
}

/** Triggers are created after the rows, because those already have their effects. */
export function finishLoad(sql: Connection, { objects }: Header): void {
  for (const object of objects) if (object.type === "index" || object.type === "trigger") sql.run(object.sql);
  const hasSequences = sql.has("sqlite_sequence");
  for (const object of objects.filter(({ type }) => type === "table")) {
    const { name, sequence, options = [] } = object;
    const table = quoted(name);
    if (hasSequences) sql.run("DELETE FROM sqlite_sequence WHERE name = ?", name);
    if (sequence !== undefined) {
      sql.run("INSERT INTO sqlite_sequence VALUES (?, CAST(? AS INTEGER))", name, sequence);
    }
    for (const option of options) {
      sql.run(`INSERT INTO main.${table} (${table}, rank) VALUES (?, ?)`, ...option);
    }
    if (hasExternalContent(object)) sql.run(`INSERT INTO main.${table} (${table}) VALUES ('rebuild')`);
  }
}

function describe(sql: Connection, table: SchemaObject): Described {
  checkReadable(table);
  const [sequence] = sql.has("sqlite_sequence")
    ? sql.column("SELECT CAST(seq AS TEXT) FROM sqlite_sequence WHERE name = ?", table.name)
    : [];
  const options = `SELECT k, CAST(v AS TEXT) FROM ${
    quoted(`${table.name}_config`)
  } WHERE k != 'version' ORDER BY k`;
  return {
    ...table,
    columns: storedColumns(sql, table),
    ...sequence !== undefined && { sequence },
    ...moduleOf(table) === "fts5" && { options: sql.all<[string, string]>(options) },
  };
}

function encodeRow(index: number, values: readonly (number | Uint8Array)[]): Uint8Array {
  const lengthOf = (value: number | Uint8Array): number => typeof value === "number" ? 9 : value.length;
  const row = new Uint8Array(values.reduce<number>((sum, value) => sum + 4 + lengthOf(value), 4));
  const view = new DataView(row.buffer);
  view.setUint32(0, index);
  let at = 4;
  for (const value of values) {
    view.setUint32(at, lengthOf(value));
    row.set(typeof value === "number" ? realTag : value, at + 4);
    // Adding 0 turns -0 into 0, as some drivers do.
    if (typeof value === "number") view.setFloat64(at + 5, value + 0);
    at += 4 + lengthOf(value);
  }
  return row;
}

function inserter(
  sql: Connection,
  { name, columns = [] }: Described,
): (row: Uint8Array, view: DataView) => void {
  // A null fits every parameter, so most tables need only one statement.
  const tags = columns.map(() => "b");
  let statement: string | null = null;
  return (row, view) => {
    const values: unknown[] = [];
    for (let at = 4; at < row.length; at += 4 + view.getUint32(at)) {
      const tag = String.fromCharCode(row[at + 4]!);
      if (tag !== "n" && tag !== tags[values.length]) [tags[values.length], statement] = [tag, null];
      if (tag === "r") values.push(view.getFloat64(at + 5));
      else values.push(tag === "n" ? null : row.subarray(at + 4, at + 4 + view.getUint32(at)));
    }
    statement ??= `INSERT INTO main.${quoted(name)} (${columns.map(quoted)}) VALUES (${
      tags.map((tag) => parameters[tag])
    })`;
    sql.run(statement, ...values);
  };
}
