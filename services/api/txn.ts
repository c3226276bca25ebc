/** The interface of transactions. */
import type { DeletedRange, Entry, KeyBounds } from "./kv.ts";
import type { IdempotentOptions, Key, Value, Version } from "./common.ts";
import type { Job, JobOptions } from "./queue.ts";

/**
 * A strictly serializable transaction over keys and logs of any groups. Its operations are applied
 * atomically, at one position, or not at all. Concurrency control is optimistic: add checks, and retry if one
 * fails. `commit` may be called once.
 *
 * `Results` is inferred from the calls chained to `carillon.txn()`. It cannot follow loops, branches or
 * separate statements: there, declare the variable as `Txn` and narrow the results by their `kind`.
 */
export interface Txn<Results extends Outcomes = Outcomes> {
  /** Requires that the key still has this entry or version or, for null, does not exist. A renewal keeps the version. */
  check(key: Key, expected: Pick<Entry, "version"> | Version | null, options?: CheckOptions): this;
  /**
   * Requires that the entry has this value and content type, whatever its version. It also fails if the key is written
   * during the commit, even with the same value.
   */
  checkValue(key: Key, value: Value): this;
  /**
   * Requires that the range has the same entries as at `since`, usually the `position` of a scan: none was
   * written, inserted or deleted. It also fails if the node's history no longer reaches back that far.
   */
  checkRange(range: KeyBounds, since: Version, options?: CheckOptions): this;
  /** Creates or overwrites an entry. */
  put: Adds<this, [key: Key, value: Value, options?: PutOptions], "put">;
  /** Deletes an entry, if it exists. */
  delete: Adds<this, [key: Key], "delete">;
  /**
   * Deletes all entries of a range, however many. Later operations may write into the range, but not read or
   * count in it, and earlier ones may not write into it.
   */
  deleteRange: Adds<this, [range: DeletedRange], "deleteRange">;
  /** Creates an entry whose key is `prefix`, the position of the transaction, and `suffix`, like `kv.add`. */
  add: Adds<this, [prefix: Key, value: Value, options?: AddOptions], "add">;
  /** Adds to the number in an entry, like `kv.increment`. */
  increment: Adds<this, [key: Key, by?: number | bigint, options?: Expiring], "number">;
  /** An alias of `increment`. */
  sum: Adds<this, [key: Key, by?: number | bigint, options?: Expiring], "number">;
  /** Stores the smaller of the entry's number and `value`. */
  min: Adds<this, [key: Key, value: number | bigint], "number">;
  /** Stores the larger of the entry's number and `value`. */
  max: Adds<this, [key: Key, value: number | bigint], "number">;
  /** Appends a record to a log, which must exist. A delay begins at the commit. */
  append: Adds<this, [log: string, value: Value, options?: JobOptions], "append">;
  /**
   * Sends a message to these groups, which take part in the transaction. Their listeners receive it once, at the transaction's
   * position, and only if that commits. A transaction has at most one message, and no group of it may span others.
   */
  multicast: Adds<this, [groups: readonly string[], value: Value], "multicast">;
  /** Reads an entry, including the effects of earlier operations in this transaction. */
  get: Adds<this, [key: Key], "get">;
  /** Reads the entries with this key prefix: at most `limit` (default 100, at most 1 000). */
  list: Adds<this, [prefix: Key, limit?: number], "list">;
  /**
   * Applies the transaction, or returns `ok: false` without writing if a check fails. A read-only transaction
   * returns a snapshot at one position. Throws `too-large`, and writes nothing, if the reads together exceed
   * 16 MiB or 100 000 entries.
   */
  commit(options?: IdempotentOptions): Promise<TxnResult<Results>>;
}

/**
 * What the function of `Carillon.transact` reads and writes with. Reads are checked at the commit. Writes take effect only
 * then, but the function's later reads show them, with the version "pending". A key may be written several times, which
 * counts once towards the limits of `Txn`.
 */
export interface Transaction {
  /** A second get of a key returns the same entry, unless the function has written it since. */
  get(key: Key): Promise<Entry | null>;
  getMany(keys: readonly Key[]): Promise<(Entry | null)[]>;
  /** The entries of a range in key order: all, or the first `limit`. An entry that is inserted among them is a conflict. */
  scan(range?: TransactionScan): Promise<Entry[]>;
  put(key: Key, value: Value, options?: PutOptions): void;
  delete(key: Key): void;
  deleteRange(range: DeletedRange): void;
  /** The key is not known until the commit, so a later scan that would include it throws `bad-request`. */
  add(prefix: Key, value: Value, options?: Expiring & { readonly suffix?: Key }): void;
  /** It conflicts with no other write, unless the function reads the key. */
  increment(key: Key, by?: number | bigint, options?: Expiring): void;
  append(log: string, value: Value, options?: JobOptions): void;
  /** Sends a message with the commit, like `Txn.multicast`. A run may call this once. */
  multicast(groups: readonly string[], value: Value): void;
}

/** The `tx` of the handle that `open` returns. It is apart from `Transaction`, so that programs' own implementations of that stay valid. */
export interface JobTransaction extends Transaction {
  /** Drops the waiting job that was appended with this id, if there is one. */
  cancel(log: string, id: string): void;
  /**
   * Acknowledges a job together with the writes. If it is finished or this attempt's lease has ended, `transact` writes nothing,
   * and throws `check-failed` without running the function again.
   */
  done(job: JobRef): void;
}

/**
 * What `carillon.txn<JobTxn>()` returns. Every transaction has these methods, but `Txn` does not declare them, so that programs' own
 * implementations of that stay valid. Narrow its results by their `kind`.
 */
export interface JobTxn extends Txn {
  /** Drops the waiting job that was appended with this id, if there is one. Its result has the kind `delete`. */
  cancel(log: string, id: string): this;
  /**
   * Acknowledges a job together with the writes, which thus happen at most once for it. It counts as a check: the job must be
   * unfinished, and this attempt's lease must still run. If it fails, do not try again.
   */
  done(job: JobRef): this;
}

/** A job as it was delivered, or these three fields of it. */
export type JobRef = Pick<Job, "log" | "consumer" | "id">;

export interface TransactionScan extends KeyBounds {
  readonly limit?: number;
  readonly reverse?: boolean;
  readonly keysOnly?: boolean;
}

/** A transaction without operations. Any `Txn` is assignable to it, since the marker is optional. */
export type NewTxn = Txn<Outcomes & { readonly isEmpty?: never }>;

type Outcomes = readonly TxnOutcome[];

export interface CheckOptions {
  /**
   * The check also fails if a TTL has been extended after this position, usually that of the read, or if the node's log of
   * renewals no longer reaches back that far.
   */
  readonly unrenewedSince?: Version;
}

export interface PutOptions extends Expiring {
  /** The entry keeps the expiry time that it has at the commit. `ttlMs` then applies only if it has none. */
  readonly keepTtl?: boolean;
}

interface AddOptions extends Expiring {
  readonly suffix?: Key;
  /** A new entry has no TTL to keep. The field lets a program call `put` or `add` through one expression. */
  readonly keepTtl?: never;
}

interface Expiring {
  readonly ttlMs?: number;
}

/**
 * A method that adds an operation. It infers the results so far from `this`, not from `Results`: that keeps
 * `Txn` covariant, so that `txn = txn.get(key)` compiles. If they are unknown, so is the index of this
 * result, and the type is unchanged.
 */
interface Adds<Self, Arguments extends unknown[], Kind> {
  <R extends Outcomes>(
    this: { commit(): Promise<TxnResult<R>> } & IfKnown<R>,
    ...given: Arguments
  ): Txn<Appended<R, Expected<Kind>>>;
  (...given: Arguments): Self;
}

type IfKnown<R> = R extends readonly [unknown, ...unknown[]] ? unknown
  : "isEmpty" extends keyof R ? unknown
  : never;

/**
 * It has the fields of this kind, but can be narrowed to any, because earlier statements may have added operations. An
 * exact `kind` would be wrong then, and would not compile with that narrowing (docs/design/transactions.md).
 */
type Expected<Kind> = TxnOutcome & Omit<Extract<TxnOutcome, { kind: Kind }>, "kind">;

/** The tuple stays open-ended, because later statements may add operations to the same object. */
type Appended<Rest, Last extends TxnOutcome, Done extends Outcomes = []> = Rest extends
  readonly [infer Next extends TxnOutcome, ...infer Others] ? Appended<Others, Last, [...Done, Next]>
  : readonly [...Done, Last, ...TxnOutcome[]];

/**
 * The same as `R`. The branch that is never taken makes the compiler ignore `R` when it compares two transactions or two
 * results, so that one variable can hold any of them.
 */
// deno-lint-ignore no-explicit-any
type Uncompared<R> = { taken: R; other: any }[R extends Outcomes ? "taken" : "other"];

type Committed<Results extends Outcomes> = {
  readonly ok: true;
  /** The position of the transaction, and the version of every entry that it wrote. */
  readonly position: Version;
  /** One result per operation, in call order. Checks have none. */
  readonly results: Uncompared<Results>;
  /** Set if this is the stored result of an earlier request with the same idempotency key. */
  readonly replayed?: true;
};

export type TxnResult<Results extends Outcomes = Outcomes> =
  | Committed<Results>
  | {
    readonly ok: false;
    readonly position: Version;
    /** The failed checks, numbered from 0 in call order, each with the version that it found (in a range: a newest one). */
    readonly failed: readonly {
      readonly check: number;
      readonly version: Version | null;
      /** For `done`: the id of the job. */
      readonly job?: string;
    }[];
    /** Set if this is the stored result of an earlier request with the same idempotency key. */
    readonly replayed?: true;
  };

export type TxnOutcome =
  | { readonly kind: "put" }
  | { readonly kind: "delete"; readonly existed: boolean }
  | { readonly kind: "deleteRange"; readonly deleted: number }
  | { readonly kind: "add"; readonly key: string; readonly keyBytes: Uint8Array }
  /** The entry's new value, and its expiry time if it has a TTL. */
  | { readonly kind: "number"; readonly value: number; readonly expiresAtMs?: number }
  | { readonly kind: "append"; readonly offset: number }
  | { readonly kind: "multicast" }
  | { readonly kind: "get"; readonly entry: Entry | null }
  | { readonly kind: "list"; readonly entries: readonly Entry[] };
