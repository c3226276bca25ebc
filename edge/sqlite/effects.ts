/**
 * Computes the digest of what a command has changed (docs/design/state-machines.md#checks-on-sqlite). Temporary
 * triggers log the keys of the written rows in a temporary table, which savepoints roll back like any other. After the
 * command, those rows are read and hashed as a set, with the deleted keys and the changes of the schema. A row that
 * `REPLACE` removes fires no trigger, but follows from the row that replaced it.
 *
 * The triggers must not change what a command does. In these cases they would, so they are dropped, and the command has
 * no digest: `total_changes()` would count the log's rows; a copy of a whole table would renumber its rows; a column
 * that a trigger names could not be dropped; an `UPDATE` would visit its rows in another order.
 */
import { digestOf } from "../state_machine/records.ts";
import { warnOnce } from "../util/warnings.ts";
import { type Connection, quoted } from "./connection.ts";
import { observe, type Observer, seesTriggers, type Slot, type Traits, volatile } from "./observer.ts";
import { moduleOf, readSchema, type SchemaObject } from "./schema.ts";
import { splitStatements } from "./statements.ts";
import { arm, disarm, log, logDefinition, track, type Tracked } from "./tracking.ts";
import { orderTest } from "./update_order.ts";

/** Replicas compare only digests of one method. Any change to what is hashed needs a new one. */
const method = "a";
const pageRows = 1_000;
const loggedRowsMax = 1_000_000;
/** Limits how often the triggers are dropped, since all of them must be created again each time. */
const suspensionsPerTransactionMax = 3;
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

type Row = [image: Uint8Array, identity: string | null, hasWholeReal: unknown];

/** The state's objects at one version of the schema. */
interface Plan {
  readonly schemaVersion: string;
  readonly objects: ReadonlySet<string>;
  readonly tables: ReadonlyMap<string, Tracked & { readonly object: string }>;
  readonly virtual: readonly (readonly [name: string, query: string])[];

  readonly isTrackable: boolean;
  readonly dependsOnOrder: (sql: string) => boolean;
  /** The results of `dependsOnOrder`. */
  readonly verdicts: WeakMap<Traits, boolean>;
}

export class Effects {
  readonly #sql: Connection;
  readonly #owned: () => readonly SchemaObject[];
  readonly #slot: Slot;
  #plan: Plan | null = null;
  /** The plan's triggers are known to exist. */
  #isInstalled = false;
  /** All writes of the current command are in the log. */
  #isComplete = false;
  #isDisabled = false;
  #suspensions = 0;
  /** The digests of the virtual tables' last rows, before the command. */
  #lastRows: string[] = [];
  /** `total_changes()`, if all writes since the command began were observed. */
  #expectedChanges = 0;
  #isArmed = false;
  #foreignKeys = "";
  /** The adapter has changed the schema within this transaction, so a `ROLLBACK TO` aborts the running queries. */
  #hasChangedSchema = false;

  constructor(sql: Connection, owned: () => readonly SchemaObject[]) {
    this.#sql = sql;
    this.#owned = owned;
    this.#slot = observe(sql.db);
  }

  /**
   * Creates the triggers before the transaction begins. If they were created within it, each later `ROLLBACK TO` would
   * abort the running queries.
   */
  beforeTransaction(): void {
    try {
      this.onTransaction();
      if (!this.#isDisabled) this.#install(this.#sql.column("PRAGMA schema_version")[0]!);
    } catch {
      // `begin` tries again.
    }
    this.#hasChangedSchema = false;
  }

  /** Between transactions, the program may have changed a setting, or dropped the temporary database. */
  onTransaction(): void {
    [this.#isInstalled, this.#suspensions] = [false, 0];
    const [foreignKeys = ""] = this.#sql.column("PRAGMA foreign_keys");
    if (foreignKeys !== this.#foreignKeys) [this.#plan, this.#foreignKeys] = [null, foreignKeys];
    this.#slot.wrapsWrites = this.#sql.driver.countsTriggers;
    // A rollback may have brought the triggers back.
    if (this.#isDisabled && this.#installed().length > 1) this.suspend();
  }

  /** A rollback undoes triggers, and the schema's version may then be used again. */
  onRollBack(): void {
    [this.#plan, this.#isInstalled, this.#isComplete] = [null, false, false];
    // A restore may follow.
    this.#hasChangedSchema = true;
  }

  /** Call it before `apply`. */
  begin(schemaVersion: string): void {
    this.#isComplete = false;
    if (!this.#isDisabled && this.#suspensions < suspensionsPerTransactionMax) {
      const plan = this.#install(schemaVersion).plan;
      if (plan.isTrackable) {
        this.#sql.run(`DELETE FROM temp.${log}`);
        this.#lastRows = this.#readLastRows(plan);
        if (this.#sql.driver.countsTriggers) this.#expectedChanges = this.#counters()[0];
        this.#isComplete = true;
      }
    }
    this.#slot.observer = this.#onStatement;
  }

  stopObserving(): void {
    this.#slot.observer = null;
    this.#slot.queries.clear();
  }

  /** Call it as soon as `apply` has returned. */
  end(): void {
    this.stopObserving();
    if (this.#isComplete && this.#sql.driver.countsTriggers) {
      this.#isComplete = this.#counters()[0] === this.#expectedChanges;
    }
  }

  /** Drops the triggers until the next command. */
  suspend(): void {
    [this.#isInstalled, this.#isComplete, this.#hasChangedSchema] = [false, false, true];
    for (const [name] of this.#installed()) {
      if (name !== log) this.#sql.exec(`DROP TRIGGER temp.${quoted(name)}`);
    }
  }

  disable(why: string): void {
    warnOnce(`replays on a SQLite database are not checked, because ${why}`);
    this.#isDisabled = true;
    this.suspend();
  }

  /**
   * Runs a migration without triggers. Some drivers' `exec` continues after a failed statement, so a script is run
   * statement by statement. In a command, that case only causes a warning, because a replay must not change.
   */
  strictly<T>(steps: () => T): T {
    this.suspend();
    if (!this.#sql.driver.hidesFailures) return steps();
    this.#slot.observer = ({ sql }, execute, script) =>
      script === undefined ? execute() : splitStatements(sql).map((one) => script(one)).at(-1);
    let result: T | undefined;
    try {
      return result = steps();
    } finally {
      if (result instanceof Promise) result.finally(() => this.stopObserving()).catch(() => {});
      else this.stopObserving();
    }
  }

  /** Undefined if a write may be missing from the log. */
  digest(schemaVersion: string): string | undefined {
    if (!this.#isComplete) return undefined;
    this.#isComplete = false;
    const before = this.#plan!;
    const { plan, created } = this.#install(schemaVersion);
    if (!plan.isTrackable) return undefined;
    /**
     * The digests, keyed by row or schema object. They are hashed as a set, since the order of writes depends on the
     * query plan.
     */
    const changes = new Map<string, string>();
    const add = (table: string, rows: readonly Row[]): void => {
      for (const row of rows) {
        const digest = digestOfRow(table, row);
        changes.set(row[1] === null ? digest : `${table} ${row[1]}`, digest);
      }
    };
    const altered = new Set<string>();
    if (plan !== before) {
      for (const one of before.objects) if (!plan.objects.has(one)) changes.set(one, digestOf("-", one));
      for (const one of plan.objects) if (!before.objects.has(one)) changes.set(one, digestOf("+", one));
      for (const [name, { object, triggers, first }] of plan.tables) {
        if (before.objects.has(object) && !triggers.some(([trigger]) => created.has(trigger))) continue;
        altered.add(name);
        changes.set(`altered ${name}`, digestOf(name));
        if (first !== undefined) add(name, this.#sql.all<Row>(first));
      }
    }
    for (let from = 0;; from += pageRows) {
      if (from >= loggedRowsMax) return undefined;
      const range = [from, from + pageRows];
      const names = this.#sql.rows<[string]>(namesInLog, ...range).map(([name]) => name);
      for (const name of new Set(names)) {
        const logged = plan.tables.get(name)?.logged;
        if (logged !== undefined && !altered.has(name)) add(name, this.#sql.rows<Row>(logged, ...range));
      }
      if (names.length < pageRows) break;
    }
    for (const last of this.#readLastRows(plan)) if (!this.#lastRows.includes(last)) changes.set(last, last);
    return method + digestOf([...changes.values()].sort().join());
  }

  readonly #onStatement: Observer = (traits, execute, script) => {
    const { driver } = this.#sql;
    // Also without a digest, since a savepoint may have brought the triggers back.
    if (this.#seesTriggers(traits) || this.#dependsOnOrder(traits)) this.#suspendUnlessReading();
    if (traits.rollsBack && this.#hasChangedSchema) {
      for (const readAhead of this.#slot.queries) {
        readAhead();
      }
    }
    if (script && driver.hidesFailures && mayHideFailure(traits.sql)) warnOnce(hiddenFailures);
    const isCounted = driver.countsTriggers && traits.mayWrite && this.#isComplete;
    const logged = traits.isVolatile && this.#isComplete ? this.#counters()[1] : null;
    const result = isCounted ? this.#armed(execute) : execute();
    // A local table may have such values.
    if (logged !== null && this.#counters()[1] > logged) this.disable(usesClock);
    if (traits.skipsInsert) guardRowid(traits, result);
    return result;
  };

  /**
   * Runs a statement with a driver whose `changes` includes the writes of triggers. With such a driver, the triggers
   * log only during this call, which then corrects the count.
   */
  #armed(execute: () => unknown): unknown {
    const sql = this.#sql;
    // A user-defined function may run a statement within another.
    const isOutermost = !this.#isArmed;
    const [total, logged] = this.#counters();
    if (isOutermost) sql.exec(arm);
    this.#isArmed = true;
    let result: unknown;
    try {
      return result = execute();
    } finally {
      if (isOutermost) {
        this.#isArmed = false;
        sql.exec(disarm);
      }
      this.#correct(result, total, logged, isOutermost);
    }
  }

  #correct(result: unknown, total: number, logged: number, isOutermost: boolean): void {
    let counters: [number, number];
    try {
      counters = this.#counters();
    } catch {
      // The statement has rolled back the transaction, and with it the log. Its own error says why.
      this.#isComplete = false;
      return;
    }
    if (isOutermost) this.#expectedChanges += counters[0] - total;
    if (isRunResult(result)) result.changes -= Math.max(0, counters[1] - logged);
  }

  #counters(): [totalChanges: number, loggedRows: number] {
    const [total, logged] = this.#sql.rows<[unknown, unknown]>(counters)[0]!;
    return [Number(total), Number(logged)];
  }

  /**
   * Drops the triggers, unless a query is running. Dropping them could abort that query, which is a greater risk than
   * that they change the statement's result.
   */
  #suspendUnlessReading(): void {
    const wasComplete = this.#isComplete;
    this.#isComplete = false;
    try {
      // SQLite refuses this while a query runs.
      this.#sql.exec(`DROP TABLE IF EXISTS temp.${log}`);
    } catch (error) {
      if (String(error).includes("table is locked")) return;
      throw error;
    }
    if (wasComplete) this.#suspensions++;
    this.suspend();
  }

  #seesTriggers({ seesTriggers, dropsColumn }: Traits): boolean {
    // SQLite refuses to drop a column that a trigger names.
    return seesTriggers ||
      dropsColumn && [...this.#plan?.tables.values() ?? []].some(({ isKeyless }) => isKeyless);
  }

  #dependsOnOrder(traits: Traits): boolean {
    const plan = this.#plan;
    if (!traits.updates || plan === null) return false;
    if (!plan.verdicts.has(traits)) plan.verdicts.set(traits, plan.dependsOnOrder(traits.sql));
    return plan.verdicts.get(traits)!;
  }

  #readLastRows({ virtual }: Plan): string[] {
    return virtual.map(([name, query]) =>
      digestOf(name, ...this.#sql.rows<Row>(query).map((row) => digestOfRow(name, row)))
    );
  }

  /** `created`: the triggers that were missing or outdated. */
  #install(schemaVersion: string): { readonly plan: Plan; readonly created: ReadonlySet<string> } {
    if (this.#plan?.schemaVersion !== schemaVersion) {
      [this.#plan, this.#isInstalled] = [this.#planFor(schemaVersion), false];
    }
    const plan = this.#plan!;
    if (this.#isInstalled) return { plan, created: nothing };
    const triggers = plan.isTrackable ? [...plan.tables.values()].flatMap(({ triggers }) => triggers) : [];
    const missing = new Map([[log, logDefinition], ...triggers]);
    for (const [name, definition] of this.#installed()) {
      if (missing.get(name) === definition) missing.delete(name);
      else this.#sql.exec(`DROP ${name === log ? "TABLE" : "TRIGGER"} temp.${quoted(name)}`);
    }
    for (const definition of missing.values()) this.#sql.run(definition.replace("CREATE", "CREATE TEMP"));
    this.#isInstalled = true;
    this.#hasChangedSchema ||= missing.size > 0;
    return { plan, created: new Set(missing.keys()) };
  }

  #installed(): [name: string, definition: string][] {
    return this.#sql.all(`SELECT name, sql FROM sqlite_temp_master WHERE name GLOB '${log}*'`);
  }

  /** Whether any trigger, even one that does nothing, could change a statement's result. */
  #reactsToTriggers(): boolean {
    const sql = this.#sql;
    // A statement with a trigger flushes full-text indexes, and this driver would count those writes.
    const virtual = sql.driver.countsTriggers ? readSchema(sql) : [];
    if (virtual.some((table) => moduleOf(table)?.startsWith("fts"))) return true;
    try {
      // SQLite notices an invalid foreign key at an insert into its parent only if that has a trigger.
      if (this.#foreignKeys === "1") sql.compile("PRAGMA foreign_key_check");
      return false;
    } catch {
      return true;
    }
  }

  #planFor(schemaVersion: string): Plan {
    const owned = this.#owned();
    const known = this.#plan?.tables;
    const tables = new Map(
      owned.filter(({ type }) => type === "table").map((table) => {
        const [earlier, object] = [known?.get(table.name), textOf(table)];
        return [table.name, earlier?.object === object ? earlier : { ...track(this.#sql, table), object }];
      }),
    );
    const triggers = owned.filter(({ type }) => type === "trigger").map(({ sql }) => sql);
    const isVolatile = triggers.some((sql) => volatile.test(sql));
    const dependsOnOrder = orderTest(this.#sql);
    if (isVolatile) warnOnce(`replays on a SQLite database are not checked, because ${usesClock}`);
    return {
      schemaVersion,
      objects: new Set(owned.map(textOf)),
      tables,
      virtual: [...tables].flatMap(([name, { last }]) => last === undefined ? [] : [[name, last] as const]),
      dependsOnOrder,
      verdicts: new WeakMap(),
      isTrackable: !isVolatile && !triggers.some(dependsOnOrder) &&
        !owned.some(({ sql }) => seesTriggers.test(sql)) &&
        !this.#reactsToTriggers(),
    };
  }
}

const nothing: ReadonlySet<string> = new Set();
const namesInLog = `SELECT name FROM temp.${log} WHERE rowid > ? AND rowid <= ?`;
const counters = `SELECT total_changes() AS a, max(rowid) AS b FROM temp.${log}`;
const usesClock =
  "a command's SQL uses random() or the current time, so replicas can differ; pass such values in the command, or use context.timeMs";
const hiddenFailures =
  "this SQLite driver's exec() continues after a failed statement; upgrade it, or run each statement of a command with prepare(sql).run()";

/** Versions of SQLite quote differently when they rewrite a definition. */
function textOf({ sql }: SchemaObject): string {
  return sql.replace(/["'`]/g, "");
}

function digestOfRow(table: string, [image, , hasWholeReal]: Row): string {
  if (hasWholeReal) {
    warnOnce(
      `the table "${table}" has a value such as 42.0 in a column without a numeric type, where bun:sqlite would store a bound ` +
        "number as 42; give all replicas the same driver, or bind it with CAST(? AS INTEGER)",
    );
  }
  return digestOf(table, decoder.decode(image).replace(/-?(?<!\d)\d+\.\d+(e[+-]\d+)?/g, canonical));
}

/** Drivers bind 42 as an integer or as a real, and versions of SQLite differ in the last digits of a real. */
function canonical(real: string): string {
  // A short fraction may be a part of a text such as "1.10".
  if (real.replace(/^[-0.]+|\./g, "").length < 15 && !/e|\.0$/.test(real)) return real;
  const value = Number(real);
  // SQLite 3.40 prints 398.00838818681 as it is, and 3.53 as 398.00838818681001.
  const isShort = Number.isSafeInteger(value) || Number(value.toPrecision(14)) === value;
  return String(isShort ? value : Number(value.toPrecision(12))).replace("Infinity", "Inf");
}

/** Even white space after a semicolon counts as the next statement. */
function mayHideFailure(sql: string): boolean {
  return sql.includes(";") && (/;\s+$/.test(sql) || splitStatements(sql).length > 1);
}

function isRunResult(result: unknown): result is { changes: number; lastInsertRowid: unknown } {
  return typeof result === "object" && result !== null && "lastInsertRowid" in result && "changes" in result;
}

/** Without an insert, the rowid is that of an earlier command, which no snapshot has. */
function guardRowid({ sql }: Traits, result: unknown): void {
  if (!isRunResult(result) || Number(result.changes) > 0 && !/\bDO\s+UPDATE\b/i.test(sql)) return;
  let { lastInsertRowid } = result;
  Object.defineProperty(result, "lastInsertRowid", {
    get() {
      warnOnce(
        "a command reads lastInsertRowid after an insert that may be skipped, so a restored replica can differ; use RETURNING",
      );
      return lastInsertRowid;
    },
    set: (value) => lastInsertRowid = value,
  });
}
