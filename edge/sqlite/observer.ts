/**
 * Lets the adapter see the SQL that a command or a migration runs, so that it can drop its triggers before a statement
 * whose result they would change (effects.ts). It wraps the methods of the user's handle, once. While there is no
 * observer, they behave as the driver's do.
 */
import type { SqliteDatabase } from "./api.ts";

/** What the text of a statement, or of a script, shows. */
export interface Traits {
  readonly sql: string;
  readonly mayWrite: boolean;
  /** Triggers would change its result. SQLite copies a whole table with its rowids only if the target has none. */
  readonly seesTriggers: boolean;
  readonly dropsColumn: boolean;
  readonly updates: boolean;
  readonly rollsBack: boolean;
  readonly isVolatile: boolean;
  /** It may succeed without inserting its row. */
  readonly skipsInsert: boolean;
}

/** It must call `execute`, and return its result. `script` is set for `exec`, and runs other SQL in the same way. */
export type Observer = (traits: Traits, execute: () => unknown, script?: (sql: string) => unknown) => unknown;

export interface Slot {
  observer: Observer | null;
  /** The observer needs every statement that may write, and not only the unusual ones. */
  wrapsWrites: boolean;
  /** The unfinished queries that began under an observer. Each function reads the remaining rows of one into memory. */
  readonly queries: Set<() => void>;
  readonly original: SqliteDatabase;
}
type Methods = Record<string | symbol, ((...values: unknown[]) => unknown) | undefined>;

/** A hot reload may evaluate this module again. */
const mark: unique symbol = Symbol.for("carillon.sqlite.observed");

export const seesTriggers = /total_changes|\bINTO\b[^(;]*\bSELECT\s*\*\s*FROM\b(?![^;]*\bWHERE\b)/i;
export const volatile =
  /\bcurrent_(time|date|timestamp)\b|\brandom(blob)?\s*\(|(date|time|julianday|unixepoch)\s*\((\s*('(%[^']*|subsec\w*)'\s*)?\)|[^()]*'now')/i;

const traitsBySql = new Map<string, Traits>();
const cachedMax = 500;
const cachedLengthMax = 2_000;

/** The methods that the handle had before it was wrapped. */
export function unobserved(db: SqliteDatabase): SqliteDatabase {
  return (db as { [mark]?: Slot })[mark]?.original ?? db;
}

export function observe(db: SqliteDatabase): Slot {
  const handle = db as unknown as Methods & { [mark]?: Slot };
  if (handle[mark] !== undefined) return handle[mark];
  const slot: Slot = {
    observer: null,
    wrapsWrites: true,
    queries: new Set(),
    original: { exec: db.exec.bind(db), prepare: db.prepare.bind(db) },
  };
  const wrapped = new WeakSet<object>();
  // A frozen handle stays as it is.
  Reflect.defineProperty(handle, mark, { value: slot });
  wrap(handle, ["exec", "run"], (call, [sql, ...values]) => {
    if (slot.observer === null || typeof sql !== "string") return call(sql, ...values);
    return slot.observer(
      traitsOf(sql),
      () => call(sql, ...values),
      (part) => call(part, ...values.splice(0)),
    );
  });
  wrap(handle, ["prepare", "query"], (call, values) => {
    const statement = call(...values) as Methods;
    const traits = traitsOf(String(values[0]));
    const isUnusual = traits.seesTriggers || traits.dropsColumn || traits.isVolatile || traits.skipsInsert ||
      traits.updates || traits.rollsBack;
    const isObserved = isUnusual || slot.wrapsWrites && traits.mayWrite;
    if (!isObserved && traits.mayWrite || wrapped.has(statement)) return statement;
    // Only `query` returns a statement again.
    if (handle["query"] !== undefined) wrapped.add(statement);
    wrap(statement, ["iterate"], (call, values) => {
      const rows = call(...values) as IterableIterator<unknown>;
      return slot.observer === null ? rows : registered(rows, slot.queries);
    });
    if (!isObserved) return statement;
    wrap(
      statement,
      ["run", "get", "all", "values", "iterate"],
      (call, values) =>
        slot.observer === null ? call(...values) : slot.observer(traits, () => call(...values)),
    );
    return statement;
  });
  return slot;
}

function registered(rows: IterableIterator<unknown>, queries: Slot["queries"]): IterableIterator<unknown> {
  const [next, close] = [rows.next.bind(rows), rows.return?.bind(rows)];
  let rest: Iterator<unknown> | null = null;
  const readAhead = (): void => {
    queries.delete(readAhead);
    rest = Array.from({ [Symbol.iterator]: () => ({ next }) }).values();
  };
  const step = (): IteratorResult<unknown> => {
    const row = rest?.next() ?? next();
    if (row.done) queries.delete(readAhead);
    return row;
  };
  // The iterators of better-sqlite3 are frozen, but it runs no other statement meanwhile.
  if (!Reflect.set(rows, "next", step)) return rows;
  Reflect.set(rows, "return", (value: unknown) => {
    queries.delete(readAhead);
    return close?.(value) ?? { done: true, value };
  });
  queries.add(readAhead);
  return rows;
}

function wrap(
  target: Methods,
  names: readonly string[],
  around: (call: (...values: unknown[]) => unknown, values: unknown[]) => unknown,
): void {
  for (const name of names) {
    const method = target[name];
    if (typeof method !== "function") continue;
    const call = method.bind(target);
    Reflect.set(target, name, (...values: unknown[]) => around(call, values));
  }
}

function traitsOf(sql: string): Traits {
  const traits = traitsBySql.get(sql) ?? {
    sql,
    mayWrite: !/^\s*(SELECT|PRAGMA)\b[^;]*(;\s*)?$/i.test(sql),
    seesTriggers: seesTriggers.test(sql),
    dropsColumn: /\bALTER\s[^;]*\bDROP\b/i.test(sql),
    updates: /\bUPDATE\b(?!\s+SET\b)/i.test(sql),
    rollsBack: /\bROLLBACK\b[^;]*\bTO\b/i.test(sql),
    isVolatile: volatile.test(sql),
    skipsInsert: /\bOR\s+IGNORE\b|\bON\s+CONFLICT\b/i.test(sql),
  };
  if (traitsBySql.size >= cachedMax) traitsBySql.clear();
  if (sql.length <= cachedLengthMax) traitsBySql.set(sql, traits);
  return traits;
}
