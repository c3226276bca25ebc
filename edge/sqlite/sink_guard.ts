/**
 * Tells whether a mirror's table still has the rows that its cursor stands for.
 *
 * A second row of `carillon_mirrors` has a copy of the cursor, and the number of rows in `writer`. Triggers on the table clear that
 * copy at every write, and only the sink sets it again. A new table lacks the triggers; if a migration has copied them, the number
 * of rows shows what is missing.
 */
import { hasWitness } from "../mirror/cursor.ts";
import { type Connection, quoted } from "./connection.ts";

export class TableGuard {
  readonly #sql: Connection;
  readonly #table: string;
  readonly #row: string;
  /** Their SQL, by name. */
  readonly #triggers: ReadonlyMap<string, string>;
  /** The `schema_version` at which the triggers and the number of rows were last found right. */
  #checkedSchema: string | undefined;

  constructor(sql: Connection, table: string) {
    this.#sql = sql;
    this.#table = table;
    this.#row = `carillon_rows_${table}`;
    const events = [["INSERT", 1], ["DELETE", -1], [
      "UPDATE OF key, value, type, version, expires",
      0,
    ]] as const;
    this.#triggers = new Map(events.map(([event, added]) => {
      const name = `carillon_${event.slice(0, 6).toLowerCase()}_${table}`;
      return [
        name,
        `CREATE TRIGGER ${quoted(name)} AFTER ${event} ON ${quoted(table)} BEGIN UPDATE carillon_mirrors ` +
        `SET writer = writer + ${added}, cursor = NULL WHERE name = '${
          this.#row.replaceAll("'", "''")
        }'; END`,
      ];
    }));
  }

  /** `cursor` is the stored one. If 0.4.0 has written it, nothing is known about the rows. */
  install(cursor: string | null): void {
    const sql = this.#sql;
    if (!this.#hasTriggers()) {
      for (const [name, text] of this.#triggers) sql.exec(`DROP TRIGGER IF EXISTS ${quoted(name)}`, text);
      this.save(null);
    }
    // The mirror resumes from no cursor without a witness, so that one needs no check.
    const copy = cursor === null || hasWitness(cursor) ? null : cursor;
    sql.run("INSERT OR IGNORE INTO carillon_mirrors VALUES (?, 0, ?)", this.#row, copy);
  }

  /** Whether only the sink has changed the table since it saved this cursor. It counts the rows if the schema has changed. */
  holds(cursor: string | null): boolean {
    const sql = this.#sql;
    const [row] = sql.all<[string, string | null, string]>(
      `SELECT CAST(writer AS TEXT), cursor, CAST(schema_version AS TEXT)
        FROM carillon_mirrors, pragma_schema_version WHERE name = ?`,
      this.#row,
    );
    if (row === undefined || row[1] !== cursor) return false;
    const [rows, , schema] = row;
    if (schema === this.#checkedSchema) return true;
    if (!this.#hasTriggers() || sql.column(this.#count)[0] !== rows) return false;
    this.#checkedSchema = schema;
    return true;
  }

  save(cursor: string | null): void {
    this.#sql.run("UPDATE carillon_mirrors SET cursor = ? WHERE name = ?", cursor, this.#row);
  }

  /** After a load, which has made the table right whatever it had before. */
  recount(): void {
    this.#sql.run(`UPDATE carillon_mirrors SET writer = (${this.#count}) WHERE name = ?`, this.#row);
  }

  get #count(): string {
    return `SELECT count(*) FROM ${quoted(this.#table)}`;
  }

  /** They follow a table or a column that is renamed, which changes their text. */
  #hasTriggers(): boolean {
    const exists = "SELECT 1 FROM sqlite_master WHERE type = 'trigger' AND sql = ? COLLATE NOCASE";
    return [...this.#triggers.values()].every((text) => this.#sql.all(exists, text).length > 0);
  }
}
