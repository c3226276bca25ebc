/**
 * Finds an UPDATE whose result may depend on the order of its rows. Without a trigger, SQLite may follow an index. With one, it
 * follows the primary key. So `SET position = position + 1` can pass a unique constraint in one case, and fail in the other.
 */
import type { Connection } from "./connection.ts";
import { tokensOf } from "./statements.ts";

interface Columns {
  readonly key: readonly string[];
  /** Null stands for an index with an expression or a condition, which may use any column. */
  readonly unique: readonly (string | null)[];
}

/** The test is valid for the current schema. */
export function orderTest(sql: Connection): (text: string) => boolean {
  const tables = new Map<string, Columns>();
  const columnsOf = (table: string): Columns => {
    if (!tables.has(table)) tables.set(table, readColumns(sql, table));
    return tables.get(table)!;
  };
  return (text) => {
    const words = Array.from(tokensOf(text), ([word]) => word.toLowerCase());
    return words.some((word, at) => {
      if (word !== "update" || ["set", "of", "on"].includes(words[at + 1]!)) return false;
      let name = at + (words[at + 1] === "or" ? 3 : 1);
      if (words[name + 1] === ".") name += 2;
      const table = unquoted(words[name] ?? "");
      const { set, where, returning } = clausesOf(words, name + 1);
      // RETURNING works like a trigger.
      if (set === undefined || where === undefined || returning !== undefined) return false;
      const { key, unique } = columnsOf(table);
      const isFixed = (column: string): boolean =>
        where.some((one, at) => one === column && where[at + 1] === "=");
      if (!where.includes("or") && (isFixed("rowid") || key.length > 0 && key.every(isFixed))) return false;
      return set.some((one, at) => one === table && set[at + 1] !== ".") ||
        unique.some((column) => column === null || set.includes(column));
    });
  };
}

function clausesOf(words: readonly string[], start: number): Partial<Record<string, string[]>> {
  const clauses: Record<string, string[]> = {};
  let [current, depth] = [[] as string[], 0];
  for (let at = start; at < words.length && words[at] !== ";"; at++) {
    const word = words[at]!;
    depth += word === "(" ? 1 : word === ")" ? -1 : 0;
    if (depth === 0 && /^(set|where|returning)$/.test(word)) clauses[word] = current = [];
    else current.push(unquoted(word));
  }
  return clauses;
}

function readColumns(sql: Connection, table: string): Columns {
  const unique = sql.all<[string | null]>(
    `SELECT iif(i.partial, NULL, lower(c.name)) FROM pragma_index_list(?, 'main') AS i, pragma_index_info(i.name, 'main') AS c
      WHERE i."unique" AND i.origin != 'pk'`,
    table,
  );
  return {
    key: sql.column("SELECT lower(name) FROM pragma_table_info(?, 'main') WHERE pk", table),
    unique: unique.map(([column]) => column),
  };
}

function unquoted(word: string): string {
  return word.replace(/^["`[]|["`\]]$/g, "");
}
