/**
 * Each data operation is described by one record. The library's option checks, authorization, batches and the dispatcher
 * work from it, and name no operation themselves. The client imports these files, so they must not import the services.
 */
import type { IdempotentOptions, WatchRange } from "../api.ts";
import { tracked } from "../call/effects.ts";
import { unusableKey } from "../call/idempotency/idempotency.ts";
import type { Known, Names } from "./options.ts";

/** An argument before the options. One that is an object with known fields is given by their names. */
export type Parameter =
  | "key"
  | "value"
  | "values"
  | "groups"
  | "by"
  | "version"
  | "ttlMs"
  | "moment"
  | "other"
  | Names;

/** The rights on keys. Each of them includes `locate`. */
export type KeyRight = "read" | "write" | "purge" | "erase" | "place" | "locate";

/** How a method is called. */
export interface Signature {
  /** How messages name it, such as "kv.put". */
  readonly label: string;
  readonly method: string;
  readonly parameters: readonly Parameter[];
  /** They follow the parameters. */
  readonly options: Names;
}

export interface Operation<Args extends unknown[] = unknown[], Result = unknown> extends Signature {
  /**
   * The data that it touches. `log` is the log whose method it is, and `catalog` the list of logs. The others are in the
   * first argument: a key, the `prefix` of a new key, the names of `logs` or `groups`, the `steps` of a transaction,
   * or the id of an `erasure`. A function returns a range of keys, which any number of groups may own.
   */
  readonly scope:
    | "key"
    | "prefix"
    | "log"
    | "catalog"
    | "logs"
    | "groups"
    | "steps"
    | "erasure"
    | RangeOf<Args>;
  /** What the caller needs on that data. Each step of a transaction needs its own right instead. */
  readonly right: KeyRight | "append" | "consume" | "manage" | "send" | "listen";
  /**
   * A `write` that may have arrived is not sent again, unless it has an idempotency key. A `repeatable` one is. An
   * `ongoing` operation consists of other calls, and keeps making them after it has returned.
   */
  readonly effect: "read" | "write" | "repeatable" | "ongoing";
  /** It deletes or discards data. */
  readonly deletes?: boolean;
  /** It returns a stream rather than a promise. */
  readonly isStream?: boolean;
  /** A write that is one command, after which nothing can throw. Its errors need no correction. */
  readonly isOneCommand?: boolean;
  /** It consists of any number of writes, each with its own timeout. */
  readonly isStepwise?: boolean;
  /** It leaves `strict` to the dispatcher, which waits for the position in its result. */
  readonly leavesStrict?: boolean;
  /** A lock or lease is lost if it is refused for long, so it has room on an overloaded node. */
  readonly isRenewal?: boolean;
  /** Whatever its options, it may wait for a long time without doing work. */
  readonly waits?: boolean;
  /** For a write that cannot honour an idempotency key, and must not ignore one. `what` completes "Cannot …". */
  readonly refusesKey?: readonly [what: string, why: string];
  /** Its name in a batch, if a batch may hold it. */
  readonly verb?: string;
  /** Never set. The compiler infers the result of a call from it. */
  readonly result?: Result;
}

/** Written as a method, so that every operation is assignable to `Operation`. */
type RangeOf<Args extends unknown[]> = { of(...args: Args): WatchRange }["of"];

/** A layer through which calls pass. `args` is a new array, which it may change. */
export interface Invoker {
  invoke<Args extends unknown[], Result>(operation: Operation<Args, Result>, args: Args): Result;
}

type Method = (...args: never[]) => unknown;
type MethodsOf<T> = { [Name in keyof T]: T[Name] extends Method ? Name : never }[keyof T];

export type ArgsOf<T, Name extends keyof T> = T[Name] extends (...args: infer Args) => unknown ? Args : never;
export type ResultOf<T, Name extends keyof T> = T[Name] extends (...args: never[]) => infer Result ? Result
  : never;

export type Operations<T> = {
  readonly [Name in MethodsOf<T>]: Operation<ArgsOf<T, Name>, ResultOf<T, Name>>;
};

/** A record as it is written. The compiler checks the number of parameters, the options and `isStream`. */
type Written<Args extends unknown[], Result> =
  & Omit<Operation<Args, Result>, "label" | "method" | "parameters" | "options" | "isStream">
  & (Required<Args> extends [...infer Before, infer Options] ? {
      readonly parameters: { [At in keyof Before]: Parameter };
      readonly options: Known<NonNullable<Options>>;
    }
    : never)
  & (Result extends Promise<unknown> ? unknown : { readonly isStream: true });

/** Requires a record for every method of `T`. `prefix` begins their labels. */
export function operationsOf<T>(
  prefix: string,
  records: { readonly [Name in MethodsOf<T>]: Written<ArgsOf<T, Name>, ResultOf<T, Name>> },
): Operations<T> {
  // All get the same fields in the same order, which keeps the invokers' property accesses fast.
  const blank = {
    parameters: [],
    options: {},
    scope: "",
    right: "",
    effect: "",
    deletes: false,
    isStream: false,
    isOneCommand: false,
    isStepwise: false,
    leavesStrict: false,
    isRenewal: false,
    waits: false,
    refusesKey: undefined,
    verb: undefined,
  };
  return Object.fromEntries(
    Object.entries<object>(records).map((
      [method, record],
    ) => [method, { label: prefix + method, method, ...blank, ...record }]),
  ) as unknown as Operations<T>;
}

export function optionsIn<T>({ parameters }: Signature, args: readonly unknown[]): T | undefined {
  return args[parameters.length] as T | undefined;
}

/** Calls the target's method for this operation. */
export function callOn<Result>(
  target: object,
  { method }: Pick<Signature, "method">,
  args: readonly unknown[],
): Result {
  return (target as Record<string, (...args: readonly unknown[]) => Result>)[method]!(...args);
}

/** Like `callOn`, for a target that does the work itself. The error of a write reports what the write has done. */
export function runOn<Result>(
  target: object,
  operation: Operation<never, Result>,
  args: readonly unknown[],
): Result {
  const { effect, isOneCommand, parameters, refusesKey } = operation;
  if (effect === "read" || effect === "ongoing" || isOneCommand) return callOn(target, operation, args);
  const given = optionsIn<IdempotentOptions>(operation, args);
  if (refusesKey !== undefined && given?.idempotencyKey !== undefined) {
    return Promise.reject(unusableKey(...refusesKey)) as Result;
  }
  return tracked(given, (options) => {
    const own = [...args];
    own[parameters.length] = options;
    return callOn<Promise<unknown>>(target, operation, own);
  }) as Result;
}

/** The last layer: it runs every operation on one object. */
export class Runner implements Invoker {
  readonly #target: object;

  constructor(target: object) {
    this.#target = target;
  }

  invoke<Args extends unknown[], Result>(operation: Operation<Args, Result>, args: Args): Result {
    return runOn(this.#target, operation, args);
  }
}
