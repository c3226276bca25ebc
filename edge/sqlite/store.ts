/**
 * A machine's state in a database (docs/design/services.md#the-sqlite-adapter). A transaction is open from the first change
 * until the next `commit`. Its first write marks the state as partial, so that nothing else can save changes under an old cursor.
 */
import { storeFailure } from "../state_machine/acquire.ts";
import { digestOf } from "../state_machine/records.ts";
import { warnOnce } from "../util/warnings.ts";
import type { SqliteRules } from "./api.ts";
import { type Connection, quoted, unusable } from "./connection.ts";
import { Effects } from "./effects.ts";
import { affectsState, checkReadable, moduleOf, readSchema, type SchemaObject } from "./schema.ts";
import { checkMigrated, checkTemporary, whyNotRestorable } from "./schema_checks.ts";
import { type Header, itemsOf, load } from "./snapshot.ts";

/** The one row of `carillon_machine`, as JSON. */
interface Saved {
  readonly v: 1;
  /** Counts the commits, so that a replica notices those of another. */
  readonly revision: number;
  readonly cursor: string | null;
  /** No cursor describes the rows, so only a restore makes them usable. */
  readonly isPartial: boolean;
  /** The version up to which the migrations have run. */
  readonly migrated: number;
  /** The objects that migrations, commands and restores have created, by `idOf`. */
  readonly owned: readonly string[];
  /** The digests of the migrations up to a version, as the code had them when this database passed that version. */
  readonly passed?: { readonly version: number; readonly digests: Readonly<Record<string, string>> };
  /** `last_insert_rowid()`, which a command sees after a skipped insert. Since 0.5.0. */
  readonly lastRowid?: string;
}

/** The numbers in the file's header, which the format of snapshots lacks. */
const headerFields = ["user_version", "application_id"];

const unused: Saved = { v: 1, revision: 0, cursor: null, isPartial: false, migrated: 0, owned: [] };

export class Store {
  readonly #sql: Connection;
  readonly #rules: Omit<SqliteRules, "apply">;
  readonly #effects: Effects;
  #saved = unused;
  #migrated = 0;
  #needsRestore = false;
  /** The objects of an initial state that the program has created. A restore may replace them, but not delete them. */
  #adopted: readonly string[] = [];
  /** Set while a transaction is open: the objects that are not part of the state. */
  #others: Set<string> | null = null;
  /** The schema at the last `attribute`. */
  #seen = { version: "", ids: new Set<string>() };
  /** The tables whose foreign keys SQLite would check only at the commit, when their commands are acknowledged. */
  #deferred: string[] = [];
  /** The state is the one that the program has created, so a snapshot of it begins a new partition. */
  #isInitial = false;
  /** The schema that was last checked to be restorable. */
  #checked = "";
  /** The values of `headerFields` when the transaction began. */
  #fields: string[] = [];

  constructor(sql: Connection, rules: Omit<SqliteRules, "apply">) {
    this.#sql = sql;
    this.#rules = rules;
    this.#effects = new Effects(sql, () => this.#owned());
  }

  /** Gives a new database its schema. Returns the cursor. */
  open(): string | null {
    const [sql, { rulesVersion: version, migrations }] = [this.#sql, this.#rules];
    this.rollBack();
    sql.transaction(() => {
      if (sql.column("PRAGMA encoding")[0] !== "UTF-8") throw unusable("its encoding is not UTF-8");
      sql.exec(
        "CREATE TABLE IF NOT EXISTS carillon_machine (id INTEGER PRIMARY KEY, state TEXT NOT NULL) WITHOUT ROWID",
      );
      this.#saved = this.#read();
      if (this.#saved.lastRowid !== undefined) sql.setLastRowid(this.#saved.lastRowid);
    });
    const { cursor, isPartial, migrated, owned } = this.#saved;
    [this.#migrated, this.#needsRestore] = [migrated, isPartial];
    // Without a cursor, a restore may yet take the database back to an earlier version.
    const passed = cursor === null ? undefined : this.#saved.passed;
    for (const [at, digest] of this.#digests(0, passed?.version ?? 0)) {
      if (passed!.digests[at] === digest) continue;
      warnOnce(
        `migration ${at} was added or edited after the database had reached that version, and does not run; give the change a new version`,
      );
    }
    const unknown = this.#shareable().filter((object) =>
      affectsState(object) && !owned.includes(idOf(object))
    );
    const adopts = isPartial || cursor === null && migrations === undefined;
    if (unknown.length > 0 && !adopts) throw undeclared(unknown[0]!);
    unknown.forEach(checkReadable);
    this.#adopted = unknown.map(idOf);
    this.#isInitial = cursor === null && !isPartial;
    if (cursor !== null) {
      this.#checkRestorable();
      if (migrated > (passed?.version ?? 0)) this.#checkMigrated();
    }
    if (cursor !== null || isPartial || migrated >= version) return cursor;
    const enforce = this.#suspendForeignKeys();
    try {
      this.#begin();
      this.#migrate(version);
      this.#save({
        cursor,
        isPartial,
        owned: this.#owned().map(idOf).filter((id) => !this.#adopted.includes(id)),
      });
    } finally {
      this.rollBack();
      enforce();
    }
    return null;
  }

  isReadyFor(version: number): boolean {
    return this.#others !== null && this.#migrated >= version;
  }

  /** Opens the transaction for a command of this version. */
  async prepareFor(version: number): Promise<void> {
    this.#checkWhole();
    this.#isInitial = false;
    if (this.#others === null) {
      await this.#sql.whenUnlocked(() => {
        this.#effects.beforeTransaction();
        this.#begin();
      });
    }
    if (this.#migrationsUpTo(version).length === 0 || !this.#hasForeignKeys([])) {
      return this.#migrate(version);
    }
    // The usual way to change a table drops it, which would delete the rows that refer to it.
    await this.commit(null);
    await this.#withoutForeignKeys(() => this.#migrate(version, { checksForeignKeys: true }));
    await this.#ensureOpen();
  }

  /** Says who has created the objects that are new since the last call. The program may use the handle between two commands. */
  attribute(to: "machine" | "program"): void {
    if (this.#others === null) return;
    const version = String(this.#sql.rows("PRAGMA schema_version")[0]![0]);
    if (version === this.#seen.version) return;
    const [schema, isLocal] = [readSchema(this.#sql), this.#localTest()];
    for (const object of schema.filter((object) => !this.#seen.ids.has(idOf(object)))) {
      if (to === "machine") this.#others.delete(idOf(object));
      else {
        this.#others.add(idOf(object));
        if (affectsState(object) && !isLocal(object)) warnOnce(undeclared(object).message);
      }
    }
    this.#seen = { version, ids: new Set(schema.map(idOf)) };
    this.#findDeferred();
  }

  beginCommand(): void {
    this.attribute("program");
    this.#tracking(() => this.#effects.begin(this.#seen.version));
  }

  /** Call it after `checkCommand`. */
  digestEffects(): string | undefined {
    return this.#tracking(() => this.#effects.digest(this.#seen.version));
  }

  failCommand(error: unknown): void {
    this.#effects.stopObserving();
    this.checkTransaction(error);
  }

  /** See `Effects.strictly`. */
  strictly<T>(steps: () => T): T {
    return this.#effects.strictly(steps);
  }

  /** Call it after `apply`. */
  checkCommand(): void {
    this.#tracking(() => this.#effects.end());
    this.checkTransaction();
    this.attribute("machine");
    this.#checkForeignKeys(this.#deferred);
  }

  /** After a rollback that was not ours, earlier commands are missing, and later writes were saved one by one. */
  checkTransaction(cause?: unknown): void {
    try {
      this.#sql.run("RELEASE carillon");
      this.#sql.run("SAVEPOINT carillon");
    } catch (error) {
      if (!String(error).includes("no such savepoint")) throw error;
      this.rollBack();
      this.#needsRestore = true;
      const partial = { ...this.#saved, cursor: null, isPartial: true };
      this.#sql.transaction(() => this.#write(partial));
      throw unusable(
        "the machine's transaction was ended by COMMIT, ROLLBACK or a failed write; use savepoints instead. " +
          "The next start restores a snapshot",
        cause,
      );
    }
  }

  /** Without a cursor, a restart before the next commit restores a snapshot. */
  async commit(cursor: string | null): Promise<void> {
    if (cursor !== null) this.#checkWhole();
    this.#isInitial = false;
    await this.#ensureOpen();
    await this.#sql.whenUnlocked(() =>
      this.#save({ cursor, isPartial: cursor === null, owned: this.#owned().map(idOf) })
    );
    this.#adopted = [];
  }

  rollBack(): void {
    if (this.#others !== null) this.#sql.rollBack();
    [this.#others, this.#migrated] = [null, this.#saved.migrated];
    this.#effects.onRollBack();
  }

  /** Leaves the handle as the program has given it. */
  close(): void {
    this.rollBack();
    this.#effects.stopObserving();
    try {
      this.#sql.attempt(() => this.#effects.suspend());
    } catch {
      // The handle is closed.
    }
  }

  async *snapshot(): AsyncGenerator<unknown> {
    this.#checkWhole();
    const sql = this.#sql;
    const isOpen = this.#others !== null;
    if (!isOpen) await sql.whenUnlocked(() => this.#enter("BEGIN", () => {}));
    try {
      if (isOpen) this.checkTransaction();
      this.#checkRestorable();
      yield* itemsOf(sql, this.#owned(), this.#migrated);
      if (isOpen) this.checkTransaction();
    } finally {
      if (!isOpen) await sql.whenUnlocked(() => sql.commit());
    }
  }

  restore(header: Header, rows: AsyncIterable<unknown>): Promise<void> {
    const sql = this.#sql;
    const incoming = new Set(header.objects.map(idOf));
    return this.replace(header.objects, async () => {
      const [before, owned] = [readSchema(sql), new Set(this.#owned().map(idOf))];
      const isReplaced = (object: SchemaObject): boolean =>
        owned.has(idOf(object)) || incoming.has(idOf(object));
      const lost = before.find((object) =>
        this.#adopted.includes(idOf(object)) && !incoming.has(idOf(object))
      );
      if (lost !== undefined) throw undeclared(lost);
      const clash = header.objects.find(this.#localTest()) ??
        header.objects.find((object) => object.type === "table" && this.#others!.has(idOf(object)));
      if (clash !== undefined) {
        throw unusable(
          `the ${clash.type} "${clash.name}" is local here, but part of the partition's snapshot; give yours another name`,
        );
      }
      const order = sql.column("SELECT name FROM sqlite_master WHERE type = 'table' ORDER BY rowid");
      const replaced = before.filter(isReplaced).reverse();
      // A virtual table may need its content table even to be dropped. Once it is loaded, it does not.
      for (const { name } of replaced.filter(moduleOf)) {
        sql.all("SELECT 1 FROM pragma_table_info(?, 'main')", name);
      }
      for (const { type, name } of [...replaced.filter(moduleOf), ...replaced]) {
        sql.exec(`DROP ${type} IF EXISTS main.${quoted(name)}`);
      }
      await load(sql, header, rows, order);
      for (const id of incoming) {
        this.#others!.delete(id);
        this.#seen.ids.add(id);
      }
      this.attribute("program");
      this.#migrated = header.migrated;
      // A migration that has run only on an empty database, or that the snapshot lacks, may still be corrected.
      const { version = 0, digests = {} } = this.#saved.cursor !== null && this.#saved.passed || {};
      const kept = Object.entries(digests).filter(([at]) => +at <= header.migrated);
      const passed = { version: Math.min(version, header.migrated), digests: Object.fromEntries(kept) };
      this.#saved = { ...this.#saved, passed };
      this.#checkMigrated();
      this.#recreate(before.filter((object) => !isReplaced(object)));
    });
  }

  /** Discards the uncommitted commands, and lets `fill` replace the state. `objects`: what it will create. */
  async replace(objects: readonly SchemaObject[], fill: () => void | Promise<void>): Promise<void> {
    this.rollBack();
    [this.#needsRestore, this.#isInitial] = [true, false];
    try {
      await this.#ensureOpen();
      if (this.#hasForeignKeys(objects)) {
        this.rollBack();
        await this.#withoutForeignKeys(fill);
      } else await fill();
    } catch (error) {
      this.rollBack();
      throw error;
    }
    this.#needsRestore = false;
  }

  /** The user's own indexes and triggers are dropped with their tables. */
  #recreate(local: readonly SchemaObject[]): void {
    const existing = new Set(readSchema(this.#sql).map(idOf));
    for (const object of local.filter((object) => object.type !== "table" && !existing.has(idOf(object)))) {
      try {
        this.#sql.run(object.sql);
      } catch (error) {
        warnOnce(
          `the local ${object.type} "${object.name}" was dropped, since it does not fit the new schema: ${error}`,
        );
      }
    }
    this.attribute("program");
  }

  /** A command that has worked without a digest must not fail because of one. */
  #tracking<T>(step: () => T): T | undefined {
    try {
      return step();
    } catch (error) {
      this.checkTransaction(error);
      this.#effects.disable(`its changes cannot be read (${error})`);
    }
  }

  /** An existing partition has no other way forward than to start, and to change its schema. */
  #checkRestorable(): void {
    const schema = this.#sql.column("SELECT sql FROM sqlite_master").join();
    if (schema === this.#checked) return;
    const why = whyNotRestorable(this.#sql, this.#owned());
    if (why !== undefined && this.#isInitial) {
      throw unusable(
        `no snapshot of it could be restored: ${why}; correct the schema, and start on a new file`,
      );
    }
    this.#checked = schema;
    if (why === undefined) return;
    warnOnce(
      `no snapshot of a SQLite database can be restored: ${why}. Keep its file, and correct the schema in a new migration`,
    );
  }

  #checkMigrated(): void {
    // A higher version may have changed anything.
    if (this.#migrated > this.#rules.rulesVersion) return;
    checkMigrated(
      this.#sql,
      Object.entries(this.#rules.migrations ?? {}).filter(([at]) => +at <= this.#migrated),
    );
  }

  #readFields(): string[] {
    return headerFields.map((field) => this.#sql.column(`PRAGMA ${field}`)[0]!);
  }

  #warnOfOmitted(): void {
    for (const [at, value] of this.#readFields().entries()) {
      if (value === this.#fields[at]) continue;
      warnOnce(
        `PRAGMA ${
          headerFields[at]
        } is in no snapshot, so a restored replica may have another value; keep what \`apply\` needs in a table`,
      );
    }
    checkTemporary(this.#sql, this.#rules.local ?? []);
  }

  #checkWhole(): void {
    if (this.#needsRestore) {
      throw unusable("its state is incomplete, and no snapshot has replaced it; start on a new database");
    }
  }

  async #ensureOpen(): Promise<void> {
    if (this.#others === null) await this.#sql.whenUnlocked(() => this.#begin());
  }

  #begin(): void {
    this.#enter("BEGIN IMMEDIATE", () => {
      const owned = new Set(this.#owned().map(idOf));
      this.#write({ ...this.#saved, cursor: null, isPartial: true });
      this.#sql.run("SAVEPOINT carillon");
      this.#effects.onTransaction();
      this.#fields = this.#readFields();
      this.#findDeferred();
      const ids = readSchema(this.#sql).map(idOf);
      this.#seen = { version: this.#sql.column("PRAGMA schema_version")[0]!, ids: new Set(ids) };
      this.#others = new Set(ids.filter((id) => !owned.has(id)));
    });
  }

  #enter(begin: string, steps: () => void): void {
    this.#sql.exec(begin);
    try {
      if (this.#read().revision !== this.#saved.revision) {
        throw unusable("another replica has written to it; give each its own file");
      }
      steps();
    } catch (error) {
      this.#sql.rollBack();
      throw error;
    }
  }

  /** If a reader prevents the commit, the transaction stays open. */
  #save(fields: Pick<Saved, "cursor" | "isPartial" | "owned">): void {
    this.checkTransaction();
    this.#warnOfOmitted();
    const { version: before = 0, digests = {} } = this.#saved.passed ?? {};
    const version = Math.max(before, Math.min(this.#migrated, this.#rules.rulesVersion));
    const passed = {
      version,
      digests: { ...digests, ...Object.fromEntries(this.#digests(before, version)) },
    };
    const saved: Saved = {
      v: 1,
      revision: this.#saved.revision + 1,
      migrated: this.#migrated,
      passed,
      lastRowid: this.#sql.column("SELECT last_insert_rowid() || ''")[0]!,
      ...fields,
    };
    this.#write(saved);
    this.#sql.commit();
    [this.#saved, this.#others] = [saved, null];
  }

  #read(): Saved {
    const [text] = this.#sql.column("SELECT state FROM carillon_machine");
    const saved: Saved = text === undefined ? unused : JSON.parse(text);
    if (saved.v !== 1) throw unusable("a newer release has written it; upgrade this program's package");
    return saved;
  }

  #write(saved: Saved): void {
    this.#sql.run("REPLACE INTO carillon_machine VALUES (1, ?)", JSON.stringify(saved));
  }

  /** The text of a function depends on the bundler, so only its presence counts. */
  #digests(after: number, upTo: number): [version: string, digest: string][] {
    return Object.entries(this.#rules.migrations ?? {})
      .filter(([at]) => +at > after && +at <= upTo)
      .map((
        [at, migration],
      ) => [at, typeof migration === "string" ? digestOf(migration.replace(/\s/g, "")) : ""]);
  }

  #migrationsUpTo(version: number): [version: string, migration: string | (() => void)][] {
    return Object.entries(this.#rules.migrations ?? {})
      .filter(([at]) => +at > this.#migrated && +at <= version)
      .sort(([a], [b]) => +a - +b);
  }

  #migrate(version: number, { checksForeignKeys = false } = {}): void {
    for (const [at, migration] of this.#migrationsUpTo(version)) {
      // A local view or index must not make the migration fail, or skip a statement, at this replica alone.
      const owned = new Set(this.#owned().map(idOf));
      const local = readSchema(this.#sql).filter((object) => !owned.has(idOf(object)));
      for (const { type, name, table } of local) {
        const isAttached = type === "index" && owned.has(`table ${table.toLowerCase()}`);
        if (type === "view" || isAttached) this.#sql.exec(`DROP ${type} main.${quoted(name)}`);
      }
      this.attribute("program");
      try {
        const returned: unknown = this.strictly(() =>
          typeof migration === "string" ? this.#sql.db.exec(migration) : migration()
        );
        if (returned instanceof Promise) {
          throw new Error("it has returned a promise, and must be synchronous");
        }
        this.checkTransaction();
        this.attribute("machine");
        this.#recreate(local);
        const tables = this.#owned().filter(({ type }) => type === "table");
        tables.forEach(checkReadable);
        if (!this.#isInitial) this.#checkRestorable();
        if (checksForeignKeys) this.#checkForeignKeys(tables.map(({ name }) => name));
      } catch (error) {
        const why = error instanceof Error ? error.message : error;
        const failure = unusable(
          `migration ${at} has failed (${why}); correct it or roll back, since skipping a command does not help`,
          error,
        );
        throw Object.assign(failure, { [storeFailure]: true });
      }
    }
    this.#migrated = Math.max(this.#migrated, version);
  }

  /** The objects of the state. */
  #owned(): SchemaObject[] {
    this.attribute("program");
    const known = new Set([...this.#saved.owned, ...this.#adopted]);
    return this.#shareable().filter((object) =>
      this.#others ? !this.#others.has(idOf(object)) : known.has(idOf(object))
    );
  }

  #shareable(): SchemaObject[] {
    const isLocal = this.#localTest();
    return readSchema(this.#sql).filter((object) => !isLocal(object));
  }

  #localTest(): (object: SchemaObject) => boolean {
    const mirrored = this.#sql.has("carillon_mirrors")
      ? this.#sql.column("SELECT name FROM carillon_mirrors")
      : [];
    const local = new Set([...this.#rules.local ?? [], ...mirrored].map((name) => name.toLowerCase()));
    return ({ name, table }) => local.has(name.toLowerCase()) || local.has(table.toLowerCase());
  }

  get #enforcesForeignKeys(): boolean {
    return this.#sql.column("PRAGMA foreign_keys")[0] === "1";
  }

  #hasForeignKeys(incoming: readonly SchemaObject[]): boolean {
    return this.#enforcesForeignKeys &&
      [...readSchema(this.#sql), ...incoming].some(({ sql }) => /\bREFERENCES\b/i.test(sql));
  }

  /** Returns a function that restores the setting. Both work only between transactions. */
  #suspendForeignKeys(): () => void {
    const was = this.#enforcesForeignKeys;
    this.#sql.exec("PRAGMA foreign_keys = OFF");
    return () => this.#sql.exec(`PRAGMA foreign_keys = ${was}`);
  }

  async #withoutForeignKeys(steps: () => void | Promise<void>): Promise<void> {
    const enforce = await this.#sql.whenUnlocked(() => {
      const enforce = this.#suspendForeignKeys();
      try {
        this.#begin();
        return enforce;
      } catch (error) {
        enforce();
        throw error;
      }
    });
    try {
      await steps();
      await this.commit(null);
    } finally {
      this.rollBack();
      enforce();
    }
  }

  #findDeferred(): void {
    const tables = this.#enforcesForeignKeys ? this.#owned() : [];
    this.#deferred = tables.filter(({ type, sql }) =>
      type === "table" && /\bINITIALLY\s+DEFERRED\b/i.test(sql)
    ).map(({ name }) => name);
  }

  #checkForeignKeys(tables: readonly string[]): void {
    for (const table of tables.filter((table) => this.#sql.has(table))) {
      const [parent] = this.#sql.column("SELECT parent FROM pragma_foreign_key_check(?) LIMIT 1", table);
      if (parent !== undefined) throw unusable(`a row of "${table}" violates its foreign key to "${parent}"`);
    }
  }
}

function idOf({ type, name }: SchemaObject): string {
  return `${type} ${name.toLowerCase()}`;
}

function undeclared({ type, name }: SchemaObject): Error {
  return unusable(
    `the ${type} "${name}" is not part of the machine's state. If it should be, drop it and create it in \`migrations\`; ` +
      `otherwise pass { local: [${JSON.stringify(name)}] }`,
  );
}
