/**
 * What `open` returns: each call checks its options against its operation's record, and continues with copies of its
 * arguments. The same for an embedded node and a client. The calls that Carillon makes internally are not checked.
 */
import type * as api from "../../services/api.ts";
import { refuseIdempotencyKey, unusableKey } from "../../services/call/idempotency/idempotency.ts";
import { refuseUndefined } from "../../services/machines/destructive.ts";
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
import { call, type Known, type Names } from "../../services/operations/options.ts";
import { type StepSignature, stepSignatures as steps } from "../../services/operations/steps.ts";
import type { Admin, CarillonWithAdmin } from "../admin/api.ts";
import type { grantWarnings } from "../security/credentials/grant_warnings.ts";
import { asksForDryRun, checkOptions, refuseIgnored, warnOfMonths, warnOnce } from "../util/warnings.ts";
import { copyOfOperand, copyOfOptions } from "./copies.ts";
import { settingExitCode } from "./exit_code.ts";
import { transactRefusesKey } from "./transact.ts";
import type { CarillonHandle } from "./handle.ts";

/** The methods that return a handle, and take no options. */
const handles = {
  log: { label: "log", method: "log", parameters: ["other"], options: {} },
  consumer: { label: "log.consumer", method: "consumer", parameters: ["other"], options: {} },
  txn: { label: "txn", method: "txn", parameters: [], options: {} },
} satisfies Record<string, Signature>;

const status: Signature = { label: "status", method: "status", parameters: [], options: call };
const transact: Signature = { label: "transact", method: "transact", parameters: ["other"], options: call };
const commit: Signature = { ...carillonOperations.commit, label: "txn.commit", parameters: [] };

type Credential = Parameters<typeof grantWarnings>[0];
type WarningsOf = (credential: Credential) => readonly string[] | Promise<readonly string[]>;

/** `warningsOf`: `grantWarnings`, which a page downloads only with `admin`. */
export function checked(
  carillon: CarillonWithAdmin & api.Extensions,
  warningsOf: WarningsOf = () => [],
): CarillonHandle {
  const checker = new Checker(carillon, null);
  return {
    ...checkedSession(carillon),
    session: (token) => checkedSession(carillon.session(token)),
    deliveries: (...args) => checker.invoke(carillonOperations.deliveries, args),
    usage: (...args) => carillon.usage(...args),
    largest: (...args) => carillon.largest(...args),
    queues: (...args) => carillon.queues(...args),
    status: (...args) => checkedCall(carillon, status, args),
    async place(...args) {
      const placed = await carillon.place(...args);
      for (const { text } of placed.warnings ?? []) warnOnce(text);
      return placed;
    },
    locate: (...args) => carillon.locate(...args),
    erasure: (...args) => carillon.erasure(...args),
    erase: (...args) => carillon.erase(...args),
    admin: checkedAdmin(carillon.admin, warningsOf),
    fetch: carillon.fetch,
    close: () => carillon.close(),
    [Symbol.asyncDispose]: () => carillon[Symbol.asyncDispose](),
  };
}

/** Warns after the call, which has validated the grants. */
function checkedAdmin(admin: Admin, warningsOf: WarningsOf): Admin {
  const warn = async <T extends Credential>(credential: T): Promise<T> => {
    (await warningsOf(credential)).forEach(warnOnce);
    return credential;
  };
  return {
    ...admin,
    createToken: (...args) => admin.createToken(...args).then(warn),
    createIssuer: (...args) => admin.createIssuer(...args).then(warn),
    setQuota: (...args) => admin.setQuota(...args).then((rule) => (rule.warnings?.forEach(warnOnce), rule)),
  };
}

function checkedSession(
  carillon: api.Session,
): Pick<api.Queues, "log"> & api.JobCalls & api.Session & api.Purging {
  const checker = new Checker(carillon, null);
  return {
    kv: bound(new InvokedKv(new Checker(carillon.kv, null)), kvOperations),
    log(...args) {
      const refusal = deferredRefusal(handles.log, args);
      const log = new CheckedLog(checkedCall(carillon, handles.log, args), refusal);
      return bound(bound(log, logOperations), { consumer: handles.consumer, work: workSignature });
    },
    txn(...args: []) {
      const refusal = deferredRefusal(handles.txn, args);
      return checkedTxn(checkedCall(carillon, handles.txn, args), refusal) as never;
    },
    logs: (...args) => checker.invoke(carillonOperations.logs, args),
    append: (...args) => checker.invoke(carillonOperations.append, args),
    multicast: (...args) => checker.invoke(carillonOperations.multicast, args),
    async transact<T>(
      body: (tx: api.JobTransaction) => T | Promise<T>,
      options?: api.CallOptions,
    ): Promise<T> {
      // The function may delete.
      refuseIgnored(transact.label, options, transact.options);
      refuseIdempotencyKey(options, ...transactRefusesKey);
      const run = typeof body === "function" ? (tx: api.Transaction) => body(checkedTransaction(tx)) : body;
      return await checkedCall(carillon, transact, [run, options]);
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
  readonly #deferred: Error | null;

  /** `deferred`: the `deferredRefusal` of the calls that returned the target. */
  constructor(target: object, deferred: Error | null) {
    this.#target = target;
    this.#deferred = deferred;
  }

  invoke<Args extends unknown[], Result>(operation: Operation<Args, Result>, args: Args): Result {
    const { deletes, effect, refusesKey } = operation;
    if (deletes || effect !== "read" && effect !== "ongoing" && asksForDryRun(optionsIn(operation, args))) {
      const refusal = refusalOf(operation, args) ?? this.#deferred;
      if (refusal !== null) return Promise.reject(refusal) as Result;
    }
    // Before the warning that the option is ignored, which it is not.
    if (
      refusesKey &&
      (optionsIn(operation, args) as api.IdempotentOptions | undefined)?.idempotencyKey !== undefined
    ) {
      return Promise.reject(unusableKey(...refusesKey)) as Result;
    }
    const result = checkedCall<Result>(this.#target, operation, args);
    return operation.warning === undefined ? result : withWarning(operation, result) as Result;
  }
}

async function withWarning(operation: Operation, pending: unknown): Promise<unknown> {
  const result = await pending;
  const warning = operation.warning!(result);
  if (warning !== null) warnOnce(warning);
  return result;
}

class CheckedLog extends InvokedLog {
  readonly #log: api.Log;
  readonly #deferred: Error | null;

  constructor(log: api.Log, deferred: Error | null) {
    super(log.name, new Checker(log, deferred));
    this.#log = log;
    this.#deferred = deferred;
  }

  consumer(...args: [name: string]): api.Consumer {
    const refusal = deferredRefusal(handles.consumer, args);
    const consumer = checkedCall<api.Consumer>(this.#log, handles.consumer, args);
    const checker = new Checker(consumer, this.#deferred ?? refusal);
    return bound(new InvokedConsumer(consumer.name, checker), consumerOperations);
  }

  work(...args: Parameters<api.Queue["work"]>): api.Worker {
    const worker = checkedCall<api.Worker>(this.#log, workSignature, args);
    return args[2]?.onError === undefined ? settingExitCode(worker) : worker;
  }
}

function checkedTxn(txn: api.Txn, deferred: Error | null): api.NewTxn {
  let hasDeletion = false;
  let isCommitted = false;
  const add = (step: StepSignature, args: unknown[]): never => {
    if (isCommitted) warnOnce(`${step.label} has no effect after commit(); add all steps before it`);
    if (step.deletes) refuseAllIgnored(step, args);
    const refusal = step.writes ? deferredRefusal(step, args) : null;
    hasDeletion ||= step.deletes === true;
    checkedCall(txn, step, args);
    deferred ??= refusal;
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
    cancel: (...args: unknown[]) => add(steps.cancel, args),
    done: (...args) => add(steps.done, args),
    delete: (...args: unknown[]) => add(steps.delete, args),
    deleteRange: (...args: unknown[]) => add(steps.deleteRange, args),
    commit(...args) {
      const refusal = hasDeletion || asksForDryRun(args[0]) ? refusalOf(commit, args) ?? deferred : null;
      isCommitted ||= refusal === null;
      return refusal === null ? checkedCall(txn, commit, args) : Promise.reject(refusal);
    },
  };
  return checked;
}

const scanned: Known<api.TransactionScan> = { ...bounds, limit: true, reverse: true, keysOnly: true };
const getMany: Signature = { ...steps.get, label: "txn.getMany", method: "getMany" };
const scan: Signature = { label: "txn.scan", method: "scan", parameters: [], options: scanned };

/**
 * A write refuses what it would ignore, such as a condition. A deletion also refuses an earlier scan that may have returned
 * more than was meant.
 */
function checkedTransaction(tx: api.Transaction): api.JobTransaction {
  let unclearScan: Error | null = null;
  const write = (step: Signature) => (...args: unknown[]): void => {
    refuseAllIgnored(step, args);
    if (unclearScan !== null) {
      if (step.deletes) throw unclearScan;
      warnOnce(
        `${step.label} follows a scan with an undefined bound or an unknown option, which does not limit it`,
      );
    }
    checkedCall(tx, step, args);
  };
  return {
    get: (...args) => checkedCall(tx, steps.get, args),
    getMany: (...args) => checkedCall(tx, getMany, args),
    scan(...args) {
      unclearScan ??= refusalOfScan(args);
      return checkedCall(tx, scan, args);
    },
    put: write(steps.put),
    delete: write(steps.delete),
    deleteRange: write(steps.deleteRange),
    add: write(steps.add),
    increment: write(steps.increment),
    append: write(steps.append),
    cancel: write(steps.cancel),
    done: write(steps.done),
  };
}

/** For a scan that an unknown option or an undefined bound has left open. It may also name no range at all. */
function refusalOfScan(args: readonly unknown[]): Error | null {
  const parts = args.filter((one) => typeof one === "object" && !Array.isArray(one));
  const range: api.TransactionScan = Object.assign({}, ...parts.reverse());
  const { prefix, start, end, limit, reverse } = range;
  if (prefix?.length || start !== undefined && end !== undefined) return null;
  try {
    refuseIgnored(scan.label, range, scanned);
    // The first of several pages has no key to continue from.
    refuseUndefined(
      range,
      limit === undefined ? ["prefix", "start", "end"] : ["prefix", reverse ? "start" : "end"],
    );
    return null;
  } catch (error) {
    return error as Error;
  }
}

/** Warns about the options that the method ignores, and calls it with copies of the arguments. */
function checkedCall<Result>(target: object, signature: Signature, args: unknown[]): Result {
  if (args.length > signature.parameters.length + 1) args = withSurplus(signature, args);
  for (let at = 0; at < args.length; at++) {
    const names = namesAt(signature, at);
    if (names) checkOptions(signature.label, args[at], names);
    else if (signature.parameters[at] === "moment") warnOfMonths(args[at], signature.label);
    args[at] = names ? copyOfOptions(args[at], names) : copyOfOperand(args[at]);
  }
  return callOn<Result>(target, signature, args);
}

/**
 * For arguments after the options. A scan or count has its range among its options, but is easily called like a watch, with
 * the two apart. Any other surplus is ignored.
 */
function withSurplus({ label, parameters, options }: Signature, args: unknown[]): unknown[] {
  const [given, surplus] = args.slice(parameters.length);
  if (surplus === undefined || surplus === null || isCallback(args)) return args;
  if (
    "prefix" in options && typeof (given ?? {}) === "object" && typeof surplus === "object" &&
    !(surplus instanceof AbortSignal)
  ) {
    // The range comes last, so that shared options cannot widen it.
    return [{ ...copyOfOptions(surplus, options), ...copyOfOptions(given as object, options) }];
  }
  warnOnce(`${label} ignores argument ${parameters.length + 2}; pass all options in one object`);
  return args;
}

/** `keys.map(kv.delete)` also passes an index and the array; `forEach` of a set, the key again and the set. */
function isCallback(args: readonly unknown[]): boolean {
  return typeof args[1] === "number" && Array.isArray(args[2]) || args[2] instanceof Set;
}

/** The known fields of an argument. Null if it is no such object, and undefined if it follows the options. */
function namesAt({ parameters, options }: Signature, at: number): Names | null | undefined {
  if (at >= parameters.length) return at === parameters.length ? options : undefined;
  const parameter = parameters[at]!;
  return typeof parameter === "string" ? null : parameter;
}

/**
 * For a call that only prepares others. An option that it ignores, such as a condition on `txn.put`, may be meant to limit
 * a later deletion, which then fails with the returned error. A dry run is refused immediately.
 */
function deferredRefusal(signature: Signature, args: readonly unknown[]): Error | null {
  const options = optionsIn(signature, args);
  if (asksForDryRun(options)) refuseAllIgnored(signature, args);
  return options === undefined ? null : refusalOf(signature, args);
}

function refusalOf(signature: Signature, args: readonly unknown[]): Error | null {
  try {
    refuseAllIgnored(signature, args);
    return null;
  } catch (error) {
    return error as Error;
  }
}

function refuseAllIgnored(signature: Signature, args: readonly unknown[]): void {
  const count = isCallback(args) ? 1 : args.length;
  for (let at = 0; at < count; at++) {
    const names = namesAt(signature, at);
    if (names !== null) refuseIgnored(signature.label, args[at], names ?? {});
  }
}
