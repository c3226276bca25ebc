/** Makes a durable machine of a user's rules, and gives its database to one replica at a time. */
import type { CommandContext, Machine } from "../state_machine/api.ts";
import { type Acquirable, acquire, type Acquired, type Acquirer } from "../state_machine/acquire.ts";
import { checkOptions } from "../util/check_options.ts";
import { warnOnce } from "../util/warnings.ts";
import type { SqliteRules } from "./api.ts";
import { saveCopy } from "./aside.ts";
import { type Connection, unusable } from "./connection.ts";
import { parseHeader } from "./snapshot.ts";
import { Store } from "./store.ts";

interface Holder extends Acquirer {
  readonly released: Promise<void>;
}

export function storedMachine<Command, Result>(
  sql: Connection,
  rules: SqliteRules<Command, Result>,
): Machine<Command, Result> & Acquirable {
  checkRules(rules);
  const { rulesVersion: version, earlierVersions, readableFrom, build } = rules;
  const store = new Store(sql, rules);
  const file = sql.all<[number, string, string]>("PRAGMA database_list")[0]![2] || sql.db;
  // The program may go on to prepare its statements.
  const opened = holders().has(file) ? null : sql.attempt(() => store.open());

  function run(command: Command, context: CommandContext): Result | Promise<Result> {
    const finish = (result: Result): Result => {
      store.checkCommand();
      return result;
    };
    const fail = (error: unknown): never => {
      store.failCommand(error);
      throw error;
    };
    const exchange: CommandContext["exchange"] = (value) => {
      const exchanged = context.exchange(value).finally(() => store.attribute("program"));
      // By then, `apply` waits, and the rest of the program runs. It need not await the exchange.
      Promise.resolve().then(() => store.attribute("machine")).catch(() => {});
      exchanged.catch(() => {});
      return exchanged;
    };
    store.beginCommand();
    let result: Result | Promise<Result>;
    try {
      result = rules.apply(command, { ...context, exchange });
    } catch (error) {
      return fail(error);
    }
    const isPending = typeof (result as Promise<Result>)?.then === "function";
    return isPending ? Promise.resolve(result).then(finish, fail) : finish(result as Result);
  }

  return {
    rulesVersion: version,
    earlierVersions,
    readableFrom,
    build,
    cursor: opened?.value ?? null,
    [acquire]: (replica) => takeOver(file, replica, sql, store),
    apply: (command, context) =>
      store.isReadyFor(context.version ?? version)
        ? run(command, context)
        : store.prepareFor(context.version ?? version).then(() => run(command, context)),
    digestEffects: () => store.digestEffects(),
    async saveStoreCopy() {
      if (typeof file !== "string") return undefined;
      store.rollBack();
      return await sql.whenUnlocked(() => saveCopy(sql, file));
    },
    async commit(cursor) {
      await store.commit(cursor);
      await sql.giveWay();
    },
    snapshot: () => store.snapshot(),
    async restore(items, writtenBy) {
      const iterator = items[Symbol.asyncIterator]();
      const first = await iterator.next();
      const rest = { [Symbol.asyncIterator]: () => iterator };
      const header = parseHeader(first.value);
      if (header !== null) return await store.restore(header, rest);
      if (rules.restoreOther === undefined) {
        throw unusable(
          "the partition's snapshot is not from sqliteMachine; pass restoreOther(items) to read it",
        );
      }
      async function* all(): AsyncGenerator<unknown> {
        if (!first.done) yield first.value;
        yield* rest;
      }
      await store.replace([], async () => {
        await store.strictly(() => rules.restoreOther!(all(), writtenBy));
        store.attribute("machine");
      });
    },
  };
}

/** The previous replica stops gracefully, because new rules may not replay what it has yet to commit. */
async function takeOver(file: unknown, replica: Acquirer, sql: Connection, store: Store): Promise<Acquired> {
  const previous = holders().get(file);
  if (previous !== undefined && previous.partition !== replica.partition) {
    throw unusable(`a replica of "${previous.partition}" runs on it; give each partition its own`);
  }
  let resolve = (): void => {};
  const holder: Holder = { ...replica, released: new Promise((done) => resolve = done) };
  holders().set(file, holder);
  const release = (): void => {
    store.close();
    if (holders().get(file) === holder) holders().delete(file);
    resolve();
  };
  if (previous?.signal.aborted === false) {
    warnOnce(`a new replica of "${replica.partition}" stops the one that runs on the same SQLite database`);
    previous.stop();
  }
  await previous?.released;
  try {
    return { cursor: await sql.whenUnlocked(() => store.open(), replica.signal), release };
  } catch (error) {
    release();
    throw error;
  }
}

/** By file, or by handle for a database in memory. It is global, since a hot reload may evaluate this module again. */
function holders(): Map<unknown, Holder> {
  const shared = globalThis as { [name: symbol]: Map<unknown, Holder> | undefined };
  return shared[Symbol.for("carillon.sqlite.holders")] ??= new Map();
}

function checkRules(rules: SqliteRules<never>): void {
  if (
    typeof rules?.apply !== "function" || !Number.isSafeInteger(rules.rulesVersion) || rules.rulesVersion < 1
  ) {
    throw unusable(
      "a machine needs a positive integer as its rulesVersion, and a function, such as { rulesVersion: 1, apply }",
    );
  }
  const known = {
    rulesVersion: true,
    earlierVersions: true,
    readableFrom: true,
    build: true,
    apply: true,
    migrations: true,
    local: true,
    restoreOther: true,
  } as const;
  checkOptions("sqliteMachine", rules, known);
  const { rulesVersion: version, migrations = {}, local = [] } = rules;
  if (!Array.isArray(local) || local.some((name) => typeof name !== "string")) {
    throw unusable("`local` must be an array of names");
  }
  const isValid = ([at, migration]: [string, unknown]): boolean =>
    /^[1-9]\d*$/.test(at) && +at <= version && ["string", "function"].includes(typeof migration);
  if (typeof migrations !== "object" || migrations === null || !Object.entries(migrations).every(isValid)) {
    throw unusable(
      `\`migrations\` must map versions from 1 to ${version} to SQL or functions, such as { 1: "CREATE TABLE …" }`,
    );
  }
}
