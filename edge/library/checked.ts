/**
 * What `open` returns: each call checks its options against its operation's record, and continues with copies of its
 * arguments. The same for an embedded node and a client. The calls that Carillon makes internally are not checked.
 */
import { CarillonError } from "../../core/errors.ts";
import type * as api from "../../services/api.ts";
import { unusableKey } from "../../services/call/idempotency/idempotency.ts";
import { missingLimit, refuseUndefined, unclearArgument } from "../../services/machines/destructive.ts";
import { carillonOperations } from "../../services/operations/carillon.ts";
import { bounds, InvokedKv, kvOperations } from "../../services/operations/kv.ts";
import {
  consumerOperations,
  InvokedConsumer,
  InvokedLog,
  logOperations,
  workSignature,
} from "../../services/operations/log.ts";
import {
  callOn,
  type Invoker,
  type Operation,
  optionsIn,
  type Signature,
} from "../../services/operations/operation.ts";
import { call, idempotent, type Known } from "../../services/operations/options.ts";
import { stepSignatures as steps } from "../../services/operations/steps.ts";
import { tenantOperations } from "../../services/operations/tenants.ts";
import type { Admin, CarillonWithAdmin } from "../admin/api.ts";
import { checkOptions, refuseTimestamp } from "../util/check_options.ts";
import { copyOfData, copyOfOptions, copyOfValue } from "./copies.ts";
import { settingExitCode } from "./exit_code.ts";
import { currentScope, refusalInside, type Scope } from "./transact_misuse.ts";
import type { CarillonHandle } from "./handle.ts";

/** The methods that return a handle, and take no options. */
const handles = {
  log: { label: "log", method: "log", parameters: ["other"], options: {} },
  consumer: { label: "log.consumer", method: "consumer", parameters: ["other"], options: {} },
  session: { label: "session", method: "session", parameters: ["other"], options: {} },
  txn: { label: "txn", method: "txn", parameters: [], options: {} },
} satisfies Record<string, Signature>;

const status: Signature = { label: "status", method: "status", parameters: [], options: call };
const transact: Signature = {
  label: "transact",
  method: "transact",
  parameters: ["other"],
  options: idempotent,
};
const commit: Signature = { ...carillonOperations.commit, label: "txn.commit", parameters: [] };
const backoff: Known<NonNullable<api.WorkOptions["backoff"]>> = { firstMs: true, maxMs: true };

export function checked(
  carillon: CarillonWithAdmin & api.Extensions,
): CarillonHandle {
  const checker = new Checker(carillon);
  const runs = new WeakSet<object>();
  return {
    ...checkedSession(carillon, runs),
    session: (...args) => checkedSession(checkedCall(carillon, handles.session, args), runs),
    deliveries: (...args) => checker.invoke(carillonOperations.deliveries, args),
    usage: (...args) => checker.invoke(tenantOperations.usage, args),
    largest: (...args) => checker.invoke(tenantOperations.largest, args),
    queues: (...args) => checker.invoke(tenantOperations.queues, args),
    status: (...args) => checkedPromise(carillon, status, args),
    place: (...args) => checker.invoke(tenantOperations.place, args),
    locate: (...args) => checker.invoke(tenantOperations.locate, args),
    erasure: (...args) => checker.invoke(tenantOperations.erasure, args),
    erase: (...args) => checker.invoke(tenantOperations.erase, args),
    admin: checkedAdmin(carillon.admin),
    fetch: carillon.fetch,
    close: () => carillon.close(),
    [Symbol.asyncDispose]: () => carillon[Symbol.asyncDispose](),
  };
}

function checkedAdmin(admin: Admin): Admin {
  return {
    ...admin,
    async createIssuer(...args) {
      refuseUndefined(Object(args[1]), ["requires"]);
      return await admin.createIssuer(...args);
    },
    async finishRestore(...args) {
      refuseUndefined(Object(args[0]), ["groups"]);
      return await admin.finishRestore(...args);
    },
  };
}

/** `runs`: those of the handle's transactions. Another handle may be that of another cluster. */
function checkedSession(
  carillon: api.Session,
  runs: WeakSet<object>,
): Pick<api.Queues, "log"> & api.JobCalls & api.Session & api.Purging {
  const checker = new Checker(carillon);
  return {
    kv: bound(new InvokedKv(new Checker(carillon.kv, runs)), kvOperations),
    log(...args) {
      const log = new CheckedLog(checkedCall(carillon, handles.log, args));
      return bound(bound(log, logOperations), { consumer: handles.consumer, work: workSignature });
    },
    txn: (...args: []) => checkedTxn(checkedCall(carillon, handles.txn, args)) as never,
    logs: (...args) => checker.invoke(carillonOperations.logs, args),
    append: (...args) => checker.invoke(carillonOperations.append, args),
    multicast: (...args) => checker.invoke(carillonOperations.multicast, args),
    transact<T>(body: (tx: api.JobTransaction) => T | Promise<T>, ...rest: unknown[]): Promise<T> {
      const refusal = refusalInside(transact.label);
      if (refusal !== null) return Promise.reject(refusal);
      const run = (tx: api.Transaction): T | Promise<T> => {
        runs.add(tx);
        return body(checkedTransaction(tx));
      };
      return checkedPromise(carillon, transact, [typeof body === "function" ? run : body, ...rest]);
    },
    sessionToken: () => carillon.sessionToken(),
  };
}

/** Programs may pass a method on without its object, as in `keys.map(kv.get)`. */
function bound<T extends object>(object: T, names: Partial<Record<keyof T, unknown>>): T {
  for (const name in names) {
    object[name as keyof T] = (object[name as keyof T] as () => void).bind(object) as never;
  }
  return object;
}

class Checker implements Invoker {
  readonly #target: object;
  readonly #runs: WeakSet<object> | undefined;

  constructor(target: object, runs?: WeakSet<object>) {
    this.#target = target;
    this.#runs = runs;
  }

  invoke<Args extends unknown[], Result>(operation: Operation<Args, Result>, args: Args): Result {
    try {
      const { refusesKey, effect, isRenewal } = operation;
      const refusal = effect === "read" || effect === "ongoing" || isRenewal
        ? null
        : refusalInside(operation.label);
      if (refusal !== null) throw refusal;
      if (refusesKey && optionsIn<api.IdempotentOptions>(operation, args)?.idempotencyKey !== undefined) {
        throw unusableKey(...refusesKey);
      }
      const [result, scope] = [checkedCall<Result>(this.#target, operation, args), currentScope()];
      return scope !== undefined && this.#runs?.has(scope)
        ? bypassing(scope, operation, args, result) as Result
        : result;
    } catch (error) {
      if (operation.isStream) throw error;
      return Promise.reject(error) as Result;
    }
  }
}

/** Tells a run of `transact` the keys whose current values a call of `Kv` reads, and passes on the result. */
function bypassing(scope: Scope, { method }: Signature, args: unknown[], result: unknown): unknown {
  const isRange = method === "scan" || method === "list";
  const { at, keysOnly } = Object(args[isRange ? 0 : 1]);
  if (at !== undefined || keysOnly) return result;
  if (/^(get|getMany|read)$/.test(method)) {
    for (const key of [args[0]].flat()) {
      scope.bypass(key as api.Key);
    }
  }
  if (!isRange) return result;
  const note = (entry: api.Entry) => (scope.bypass(entry.keyBytes), entry);
  if (method === "scan") {
    return (result as Promise<api.Page>).then((page) => (page.entries.forEach(note), page));
  }
  return (async function* () {
    for await (const entry of result as AsyncIterable<api.Entry>) yield note(entry);
  })();
}

class CheckedLog extends InvokedLog {
  readonly #log: api.Log;

  constructor(log: api.Log) {
    super(log.name, new Checker(log));
    this.#log = log;
  }

  consumer(...args: [name: string]): api.Consumer {
    const consumer = checkedCall<api.Consumer>(this.#log, handles.consumer, args);
    return bound(new InvokedConsumer(consumer.name, new Checker(consumer)), consumerOperations);
  }

  work(...args: Parameters<api.Queue["work"]>): api.Worker {
    checkOptions("log.work (backoff)", args[2]?.backoff, backoff);
    const started = checkedCall<api.Worker>(this.#log, workSignature, args);
    const worker: api.Worker = {
      ...started,
      async stop(options) {
        // `process.on("SIGTERM", worker.stop)` passes the name of the signal, and an event listener gets an event.
        if (typeof options !== "string" && !(options instanceof Event)) {
          checkOptions("worker.stop", options, { timeoutMs: true });
        }
        await started.stop(options);
      },
    };
    return args[2]?.onError === undefined ? settingExitCode(worker) : worker;
  }
}

function checkedTxn(txn: api.Txn): api.NewTxn {
  let isCommitted = false;
  let writes = false;
  const add = (step: Signature, args: unknown[]): never => {
    if (isCommitted) {
      throw new CarillonError(
        "bad-request",
        `Cannot use ${step.label} after commit(), which does not include it: add all steps first, or start a new txn()`,
      );
    }
    checkedCall(txn, step, args);
    writes ||= !/^(check|get|list)/.test(step.method);
    return checked as never;
  };
  const checked: api.JobTxn = {
    check: (...args) => add(steps.check, args),
    checkValue: (...args) => add(steps.checkValue, args),
    checkRange: (...args) => add(steps.checkRange, args),
    get: (...args: unknown[]) => add(steps.get, args),
    list: (...args: unknown[]) => add(steps.list, args),
    put: (...args: unknown[]) => add(steps.put, args),
    add: (...args: unknown[]) => add(steps.add, args),
    increment: (...args: unknown[]) => add(steps.increment, args),
    sum: (...args: unknown[]) => add(steps.sum, args),
    min: (...args: unknown[]) => add(steps.min, args),
    max: (...args: unknown[]) => add(steps.max, args),
    append: (...args: unknown[]) => add(steps.append, args),
    multicast: (...args: unknown[]) => add(steps.multicast, args),
    cancel: (...args: unknown[]) => add(steps.cancel, args),
    done: (...args) => add(steps.done, args),
    delete: (...args: unknown[]) => add(steps.delete, args),
    deleteRange: (...args: unknown[]) => add(steps.deleteRange, args),
    commit(...args) {
      try {
        const refusal = writes ? refusalInside(commit.label) : null;
        if (refusal !== null) throw refusal;
        const result = checkedCall<Promise<never>>(txn, commit, args);
        isCommitted = true;
        return result;
      } catch (error) {
        return Promise.reject(error);
      }
    },
  };
  return checked;
}

const scanned: Known<api.TransactionScan> = { ...bounds, limit: true, reverse: true, keysOnly: true };
const getMany: Signature = { ...steps.get, label: "txn.getMany", method: "getMany" };
const scan: Signature = { label: "txn.scan", method: "scan", parameters: [], options: scanned };

/** A write is refused after a scan that may have returned more than was meant. */
function checkedTransaction(tx: api.Transaction): api.JobTransaction {
  let lostBound: string | undefined;
  const write = (step: Signature) => (...args: unknown[]): void => {
    if (lostBound !== undefined) throw missingLimit(lostBound, "undefined");
    checkedCall(tx, step, args);
  };
  return {
    get: (...args) => checkedPromise(tx, steps.get, args),
    getMany: (...args) => checkedPromise(tx, getMany, args),
    scan(...args) {
      lostBound ??= lostBoundOf(Object(args[0]));
      return checkedPromise(tx, scan, args);
    },
    put: write(steps.put),
    delete: write(steps.delete),
    deleteRange: write(steps.deleteRange),
    add: write(steps.add),
    increment: write(steps.increment),
    append: write(steps.append),
    multicast: write(steps.multicast),
    cancel: write(steps.cancel),
    done: write(steps.done),
  };
}

/** The bound that leaves a scan open, because it is undefined. */
function lostBoundOf(range: api.TransactionScan): string | undefined {
  const { prefix, start, end, limit, reverse } = range;
  if (prefix?.length || start !== undefined && end !== undefined) return undefined;
  // The first of several pages has no key to continue from.
  const needed = limit === undefined ? ["start", "end"] as const : [reverse ? "start" : "end"] as const;
  return (["prefix", ...needed] as const).find((name) => name in range && range[name] === undefined);
}

/** Throws if the method would ignore an argument or an option. Otherwise calls it with copies of the arguments. */
function checkedCall<Result>(target: object, signature: Signature, args: unknown[]): Result {
  const { label, parameters, options } = signature;
  if (args.length > parameters.length + 1) args = withoutSurplus(signature, args);
  for (let at = 0; at < args.length; at++) {
    const names = parameters[at] ?? options;
    const given = args[at];
    if (typeof names !== "string") checkOptions(label, args[at] = copyOfOptions(given, names), names);
    else if (names === "ttlMs") refuseTimestamp(label, names, given as number);
    else if (names === "value") args[at] = copyOfValue(given);
    else args[at] = names === "values" && Array.isArray(given) ? given.map(copyOfValue) : copyOfData(given);
  }
  return callOn<Result>(target, signature, args);
}

/** Not `async`, so that the promise is the method's own: a transaction handles the failure of a read that is not awaited. */
function checkedPromise<Result>(target: object, signature: Signature, args: unknown[]): Promise<Result> {
  try {
    return checkedCall(target, signature, args);
  } catch (error) {
    return Promise.reject(error);
  }
}

function withoutSurplus({ label, parameters }: Signature, args: unknown[]): unknown[] {
  // `keys.map(kv.get)` also passes an index and the array; `forEach` of a set, the key again and the set.
  const isCallback = typeof args[1] === "number" && Array.isArray(args[2]) || args[2] instanceof Set;
  if (isCallback && parameters.length <= 1) return [args[0]];
  const count = parameters.length + 1;
  const surplus = args.findIndex((one, at) => at >= count && one !== undefined);
  if (surplus === -1) return args.slice(0, count);
  throw unclearArgument(
    `argument ${surplus + 1}`,
    `${label} would ignore it; pass all options in one object`,
  );
}
