/** The user's database handle: what the drivers have in common, and waiting for locks without blocking the event loop. */
import { CarillonError } from "../../core/errors.ts";
import { sleep, type Timers } from "../util/timer.ts";
import { warnOnce } from "../util/warnings.ts";
import type { SqliteDatabase } from "./api.ts";
import { unobserved } from "./observer.ts";

interface Statement {
  run(...values: unknown[]): unknown;
  all(...values: unknown[]): unknown[];
  iterate<Value>(): IterableIterator<Record<string, Value>>;
  finalize?(): void;
}

/** How drivers differ. Each is found by a trial, since releases of one driver differ too. */
export interface Driver {
  /** `exec` continues after a statement has failed, and does not throw. */
  readonly hidesFailures: boolean;
  /** `changes` in the result of `run` includes the writes of triggers. */
  readonly countsTriggers: boolean;
  /** The number 42 is bound as 42.0. */
  readonly bindsReals: boolean;
}

/** The drivers' codes differ, and the last two cases have none. In those, the program is using the same handle. */
const locked = /database (table |schema )?is locked|within a transaction|connection is busy/;
/** SQLite keeps new readers out while it waits for a lock, but that blocks the event loop. */
const blockMsMax = 10;
const retryMsMax = 250;
const warnAfterMs = 10_000;
const statementsMax = 200;

/** By handle: the functions that end the pauses of those who wait for a lock. */
const waiting = new WeakMap<object, Set<() => void>>();

export class Connection {
  readonly db: SqliteDatabase;
  readonly #clock: Timers;
  readonly #statements = new Map<string, Statement>();
  readonly #waiting: Set<() => void>;
  #driver: Driver | undefined;

  constructor(db: SqliteDatabase, clock: Timers) {
    if (typeof db?.exec !== "function" || typeof db.prepare !== "function") {
      throw unusable("pass an open database of node:sqlite, bun:sqlite or better-sqlite3");
    }
    this.db = db;
    this.#clock = clock;
    waiting.set(db, this.#waiting = waiting.get(db) ?? new Set());
    if (!Array.isArray(this.all("SELECT 1"))) {
      throw unusable("its driver is asynchronous; use node:sqlite, bun:sqlite or better-sqlite3");
    }
  }

  get driver(): Driver {
    return this.#driver ??= this.#probe();
  }

  exec(...statements: string[]): void {
    for (const sql of statements) this.#own.exec(sql);
  }

  /** The statement stays prepared until the transaction ends. */
  run(sql: string, ...values: unknown[]): void {
    this.#prepared(sql).run(...values);
  }

  /** Like `all`, and the statement stays prepared until the transaction ends. */
  rows<Row extends unknown[]>(sql: string, ...values: unknown[]): Row[] {
    return this.#prepared(sql).all(...values).map((row) => Object.values(row as object) as Row);
  }

  /** The rows as arrays. The handle's settings decide whether an integer is a number or a bigint. */
  all<Row extends unknown[]>(sql: string, ...values: unknown[]): Row[] {
    const statement = this.#own.prepare(sql) as Statement;
    try {
      return statement.all?.(...values).map?.((row) => Object.values(row as object) as Row);
    } finally {
      statement.finalize?.();
    }
  }

  /** Throws if the statement is invalid, and does not run it. */
  compile(sql: string): void {
    (this.#own.prepare(sql) as Statement).finalize?.();
  }

  column(sql: string, ...values: unknown[]): string[] {
    return this.all(sql, ...values).map(([first]) => String(first));
  }

  *iterate<Value>(sql: string): Generator<Record<string, Value>> {
    const statement = this.#own.prepare(sql) as Statement;
    try {
      yield* statement.iterate<Value>();
    } finally {
      statement.finalize?.();
    }
  }

  has(table: string): boolean {
    return this.all("SELECT 1 FROM sqlite_master WHERE name = ? COLLATE NOCASE", table).length > 0;
  }

  /** It takes all its locks first, so that no work is lost to a reader. */
  transaction<T>(steps: () => T): T {
    this.exec("BEGIN EXCLUSIVE");
    try {
      const result = steps();
      this.commit();
      return result;
    } catch (error) {
      this.rollBack();
      throw error;
    }
  }

  commit(): void {
    this.#finalize();
    this.exec("COMMIT");
  }

  rollBack(): void {
    try {
      this.#finalize();
      this.exec("ROLLBACK");
    } catch {
      // SQLite has rolled back already, as on a full disk, or the handle is closed.
    }
  }

  /** Null if the database is locked. */
  attempt<T>(act: () => T): { readonly value: T } | null {
    try {
      const [own] = this.column("PRAGMA busy_timeout");
      this.exec(`PRAGMA busy_timeout = ${blockMsMax}`);
      try {
        return { value: act() };
      } finally {
        this.exec(`PRAGMA busy_timeout = ${own}`);
      }
    } catch (error) {
      if (locked.test(String(error))) return null;
      throw error;
    }
  }

  /** Repeats `act` while the database is locked, or throws the signal's reason. */
  async whenUnlocked<T>(act: () => T, signal?: AbortSignal): Promise<T> {
    const beganAt = this.#clock.mono();
    for (let pauseMs = blockMsMax;; pauseMs = Math.min(2 * pauseMs, retryMsMax)) {
      const done = this.attempt(act);
      if (done !== null) return done.value;
      signal?.throwIfAborted();
      if (this.#clock.mono() - beganAt > warnAfterMs) {
        warnOnce(
          "a transaction keeps a SQLite database locked; with PRAGMA journal_mode = WAL, readers do not",
        );
      }
      await new Promise<void>((resolve) => {
        const wake = (): void => {
          this.#waiting.delete(wake);
          cancel();
          resolve();
        };
        const cancel = this.#clock.after(pauseMs, wake);
        this.#waiting.add(wake);
      });
    }
  }

  /** A busy machine begins its next transaction immediately, so a sink on the same handle would never find a gap. */
  async giveWay(): Promise<void> {
    if (this.#waiting.size === 0) return;
    for (const wake of this.#waiting) wake();
    await sleep(this.#clock, 0);
  }

  /** Returns a function that restores the setting. */
  ignoreChecks(): () => void {
    const [was] = this.column("PRAGMA ignore_check_constraints");
    this.exec("PRAGMA ignore_check_constraints = ON");
    return () => this.exec(`PRAGMA ignore_check_constraints = ${was}`);
  }

  /** Sets `last_insert_rowid()`. */
  setLastRowid(rowid: string): void {
    this.exec("CREATE TEMP TABLE IF NOT EXISTS carillon_rowid (a)", "DELETE FROM carillon_rowid");
    this.run("INSERT INTO carillon_rowid (rowid) VALUES (CAST(? AS INTEGER))", rowid);
  }

  /** Gives `steps` an empty database in memory. Undefined if the handle's class cannot open one. */
  withScratch<T>(steps: (scratch: Connection) => T): T | undefined {
    let scratch: Connection;
    try {
      const db = new (this.db.constructor as new (path: string) => SqliteDatabase)(":memory:");
      scratch = new Connection(db, this.#clock);
      // A subclass may ignore the path.
      if (scratch.column("SELECT file FROM pragma_database_list")[0] !== "") return undefined;
      if (scratch.all("SELECT 1 FROM sqlite_master").length > 0) return undefined;
    } catch {
      return undefined;
    }
    try {
      return steps(scratch);
    } finally {
      scratch.#finalize();
      (scratch.db as { close?(): void }).close?.();
    }
  }

  get #own(): SqliteDatabase {
    return unobserved(this.db);
  }

  #probe(): Driver {
    let hidesFailures = true;
    try {
      this.exec("SELECT abs(-9223372036854775808); SELECT 1");
    } catch {
      hidesFailures = false;
    }
    // It is kept, since a table cannot be dropped while the program iterates over a query.
    this.exec(
      "CREATE TEMP TABLE IF NOT EXISTS carillon_probe (a PRIMARY KEY) WITHOUT ROWID",
      "CREATE TEMP TRIGGER IF NOT EXISTS carillon_probe AFTER INSERT ON carillon_probe BEGIN DELETE FROM carillon_probe; END",
    );
    const result = this.#prepared("INSERT INTO carillon_probe VALUES (1)").run() as { changes?: unknown };
    const bindsReals = this.column("SELECT typeof(?)", 42)[0] === "real";
    return { hidesFailures, countsTriggers: Number(result?.changes) > 1, bindsReals };
  }

  #prepared(sql: string): Statement {
    let statement = this.#statements.get(sql);
    if (statement === undefined) {
      if (this.#statements.size >= statementsMax) this.#finalize();
      this.#statements.set(sql, statement = this.#own.prepare(sql) as Statement);
    }
    return statement;
  }

  #finalize(): void {
    for (const statement of this.#statements.values()) statement.finalize?.();
    this.#statements.clear();
  }
}

export function quoted(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}

export function literal(text: string): string {
  return `'${text.replaceAll("'", "''")}'`;
}

export function unusable(why: string, cause?: unknown): CarillonError {
  return new CarillonError("bad-request", `Cannot use the SQLite database: ${why}`, { cause });
}
