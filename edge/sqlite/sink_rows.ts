/**
 * Writes the rows of a mirror's table. It uses only plain INSERT, UPDATE and DELETE: an upsert or an OR clause would override the
 * conflict policies in the user's triggers, and an upsert fires BEFORE INSERT for an update.
 */
import type { Entry } from "../../services/api.ts";
import type { MirrorChange } from "../mirror/api.ts";
import { hex } from "../mirror/cursor.ts";
import { type Connection, quoted } from "./connection.ts";
import { refusalOf, type RowWrite, type StoredKey, tryWrite, writeRefused } from "./sink_refusals.ts";

export const fields: readonly string[] = ["value", "type", "version", "expires"];
const fieldsOf = (table: string): string => `(${fields.map((field) => `${table}.${field}`)})`;
/** node:sqlite may bind an empty array as NULL. */
const row = "coalesce(?, x''), ?, ?, ?";
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Runs a statement, given its text for an OR clause. */
type Run = (text: (or: string) => string, ...values: unknown[]) => void;

export class Rows {
  readonly #sql: Connection;
  readonly #name: string;
  readonly #table: string;
  readonly #run: Run = (text, ...values) => this.#sql.run(text(""), ...values);

  constructor(sql: Connection, name: string) {
    this.#sql = sql;
    this.#name = name;
    this.#table = quoted(name);
  }

  /** For the table of a load, which has none of the user's triggers or constraints. */
  load(changes: readonly MirrorChange[]): void {
    const put = `REPLACE INTO ${this.#table} (${fields}, key) VALUES (${row}, ?)`;
    for (const change of changes) {
      if (change.kind === "put") this.#sql.run(put, ...valuesOf(change.entry));
      else this.#write(this.#run, change);
    }
  }

  /**
   * Returns the keys that the commit may refuse, or throws `Refused`. `isCareful` skips the attempt to write all rows at once.
   */
  apply(changes: readonly MirrorChange[], isCareful: boolean): StoredKey[] {
    const run = this.#checkedRun();
    const all = (): void => changes.forEach((change) => this.#write(run, change));
    if (!isCareful && run === this.#run && refusalOf(this.#sql, all, []) === null) {
      return [];
    }
    const refused = new Map<string, RowWrite>();
    for (const change of changes) {
      const { keyBytes } = change.kind === "put" ? change.entry : change;
      const id = hex(keyBytes);
      // A later put or deletion replaces a refused change, and a renewal follows it.
      const earlier = change.kind === "renew" ? refused.get(id) : undefined;
      const write = { key: textOrBytes(keyBytes), run: () => (earlier?.run(), this.#write(run, change)) };
      if (tryWrite(this.#sql, write)) refused.delete(id);
      else refused.set(id, write);
    }
    return writeRefused(this.#sql, this.#name, [...refused.values()]);
  }

  /** Makes the table equal to `source`, which is quoted, and touches only the rows that differ. Otherwise like `apply`. */
  copy(source: string, isCareful: boolean): StoredKey[] {
    const [sql, table, run] = [this.#sql, this.#table, this.#checkedRun()];
    const loaded = `FROM ${source} AS loaded WHERE loaded.key = here.key`;
    const gone = `NOT EXISTS (SELECT 1 ${loaded})`;
    const differs = `EXISTS (SELECT 1 ${loaded} AND ${fieldsOf("loaded")} IS NOT ${fieldsOf("here")})`;
    const isNew = `NOT EXISTS (SELECT 1 FROM ${table} AS here WHERE here.key = loaded.key)`;
    const steps: readonly (readonly [(or: string) => string, string])[] = [
      [() => `DELETE FROM ${table} AS here WHERE ${gone}`, `${table} AS here WHERE ${gone}`],
      [
        (or) =>
          `UPDATE ${or} ${table} AS here SET (${fields}) = (SELECT ${fields} ${loaded}) WHERE ${differs}`,
        `${table} AS here WHERE ${differs}`,
      ],
      [
        (or) =>
          `INSERT ${or} INTO ${table} (key, ${fields}) SELECT key, ${fields} FROM ${source} AS loaded WHERE ${isNew}`,
        `${source} AS loaded WHERE ${isNew}`,
      ],
    ];
    const all = (): void => steps.forEach(([text]) => run(text));
    if (!isCareful && run === this.#run && refusalOf(sql, all, []) === null) return [];
    const refused = steps.flatMap(([text, rows]) =>
      sql.all<[StoredKey]>(`SELECT key FROM ${rows}`)
        .map(([key]): RowWrite => ({ key, run: () => run((or) => `${text(or)} AND key = ?`, key) }))
        .filter((write) => !tryWrite(sql, write))
    );
    return writeRefused(sql, this.#name, refused);
  }

  #write(run: Run, change: MirrorChange): void {
    const table = this.#table;
    if (change.kind === "delete") {
      return this.#sql.run(`DELETE FROM ${table} WHERE key = ?`, textOrBytes(change.keyBytes));
    }
    if (change.kind === "renew") {
      const { expiresAtMs, keyBytes } = change;
      return run(
        (or) => `UPDATE ${or} ${table} SET expires = ? WHERE key = ?`,
        expiresAtMs,
        textOrBytes(keyBytes),
      );
    }
    const values = valuesOf(change.entry);
    run((or) => `UPDATE ${or} ${table} SET (${fields}) = (${row}) WHERE key = ?`, ...values);
    run(
      (or) =>
        `INSERT ${or} INTO ${table} (${fields}, key) SELECT ${row}, ? WHERE NOT EXISTS (SELECT 1 FROM ${table} WHERE key = ?)`,
      ...values,
      values.at(-1),
    );
  }

  /**
   * A constraint with a policy of its own would skip the row, or delete another key's. So each statement is then tried with
   * ABORT first, and undone. That also overrides the policies of triggers, so only a conflict in this table counts.
   */
  #checkedRun(): Run {
    const sql = this.#sql;
    const [text] = sql.column(
      "SELECT sql FROM sqlite_master WHERE type = 'table' AND name = ? COLLATE NOCASE",
      this.#name,
    );
    if (!/\bON\s+CONFLICT\s+(IGNORE|REPLACE)\b/i.test(text ?? "")) return this.#run;
    const own = `constraint failed: ${this.#name}.`.toLowerCase();
    return (text, ...values) => {
      sql.run("SAVEPOINT carillon_probe");
      const error = refusalOf(sql, () => sql.run(text("OR ABORT"), ...values), []);
      sql.exec("ROLLBACK TO carillon_probe", "RELEASE carillon_probe");
      if (String(error).toLowerCase().includes(own)) throw error;
      this.#run(text, ...values);
    };
  }
}

/** Those of `row`, and the key. */
function valuesOf(entry: Entry): unknown[] {
  const value = /^text\/|[/+]json\b/i.test(entry.type) ? textOrBytes(entry.bytes()) : entry.bytes();
  return [value, entry.type, entry.version, entry.expiresAtMs ?? null, textOrBytes(entry.keyBytes)];
}

/** Drivers may cut a text at a NUL, or take its first character for a byte order mark. */
export function textOrBytes(bytes: Uint8Array): StoredKey {
  try {
    const text = decoder.decode(bytes);
    return text.includes("\0") || /^[\ufeff\ufffe]/.test(text) ? bytes : text;
  } catch {
    return bytes;
  }
}
