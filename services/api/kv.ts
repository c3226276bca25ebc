/** The interface of the key-value store. */
import type { CallOptions, IdempotentOptions, Key, Moment, ReadOptions, Value, Version } from "./common.ts";
import type { Reverted, RevertOptions } from "./revert.ts";

/** Options of writes that can set a time to live (TTL). */
export interface LastingOptions extends IdempotentOptions {
  /**
   * The entry expires this long after the write, unless it is renewed or overwritten. An unconditional put without
   * a TTL removes any existing one. At most 100 years.
   */
  readonly ttlMs?: number;
}

/** Without `ttlMs`, an update or a compare-and-set keeps the time at which the entry expires. */
export interface ReplacingOptions extends LastingOptions {
  /** `false` removes the entry's TTL. */
  readonly keepTtl?: false;
}

export interface WriteOptions extends IdempotentOptions {
  /**
   * Compare-and-set: pass the result of `get`. The write is applied only if the key still has that entry or,
   * for null, still does not exist.
   */
  readonly ifEntry?: Pick<Entry, "version"> | null;
  /** Compare-and-set by version. Null requires that the key does not exist; `undefined` is refused. */
  readonly ifVersion?: Version | null;
}

/** A key with its value and version. */
export interface Entry {
  /** The key as text. Invalid UTF-8 appears as replacement characters; `keyBytes` is exact. */
  readonly key: string;
  readonly keyBytes: Uint8Array;
  readonly version: Version;
  /** The content type, or "" if the value was stored without one. */
  readonly type: string;
  /** When the entry expires, in Unix milliseconds. Absent if it has no TTL. */
  readonly expiresAtMs?: number;
  /** The raw value. */
  bytes(): Uint8Array;
  /** The value decoded as UTF-8. */
  text(): string;
  /** The value parsed as JSON. Throws `unsupported-type` if it is not JSON. */
  json<T = unknown>(): T;
  /** The value decoded as CBOR. Throws `unsupported-type` if it is not CBOR. */
  cbor<T = unknown>(): T;
}

export type WriteResult =
  | {
    readonly ok: true;
    readonly version: Version;
    readonly created: boolean;
    /** When the entry expires, in Unix milliseconds. Absent if it has no TTL. */
    readonly expiresAtMs?: number;
    /** Set if this is the stored result of an earlier request with the same idempotency key. */
    readonly replayed?: true;
  }
  | Refused;

export type RenewResult =
  | {
    readonly ok: true;
    /** False if the entry has no TTL. It is then unchanged and never expires. */
    readonly renewed: boolean;
    readonly position: Version;
    /** The new expiry time, in Unix milliseconds. Absent if the entry has no TTL. */
    readonly expiresAtMs?: number;
  }
  | Refused;

/** The result of `add`, with the generated key. */
export interface Added {
  readonly key: string;
  readonly keyBytes: Uint8Array;
  readonly version: Version;
  readonly expiresAtMs?: number;
  /** Set if this is the stored result of an earlier request with the same idempotency key. */
  readonly replayed?: true;
}

export interface Incremented {
  /** The value after the increment. */
  readonly value: number;
  readonly version: Version;
  /** When the entry expires, in Unix milliseconds. Absent if it has no TTL. */
  readonly expiresAtMs?: number;
  /** Set if this is the stored result of an earlier request with the same idempotency key. */
  readonly replayed?: true;
}

/**
 * The keys to delete. Deleting all keys requires an explicit `{ everything: true }`, to prevent accidents.
 */
export type DeletedRange =
  | { readonly prefix: Key }
  | { readonly start?: Key; readonly end?: Key }
  | { readonly everything: true };

export interface DeleteRangeOptions extends CallOptions {
  /** Accepts a prefix that ends inside a name, such as `tenant/4`, although it also covers `tenant/42/`. */
  readonly insist?: boolean | undefined;
  /** Returns after about a second, with `more` if entries may remain. Repeat the call to continue. */
  readonly paged?: boolean;
}

export interface RangeDeleted {
  /** The number of entries deleted. */
  readonly deleted: number;
  /** The position at which the range was empty. With several groups, the latest of their positions. */
  readonly position: Version;
  /** Only with `paged`: the range may not be empty yet. */
  readonly more?: true;
}

export interface LockOptions {
  /** How long the lock stays held if its holder crashes or is cut off. Default 10 000, at least 500. */
  readonly ttlMs?: number;
  /** How long to wait for the lock; 0 fails immediately if it is held. Default: no limit. */
  readonly waitMs?: number;
  /** Cancels the wait. It does not release a lock that has been acquired. */
  readonly signal?: AbortSignal;
  /** A description of the holder for operators, stored as the value of its lock entry. */
  readonly note?: string;
  /** Called when renewals start to fail, and when the lock cannot be released. */
  readonly onError?: (error: Error) => void;
}

/** A held lock. It is renewed automatically until it is released or lost. */
export interface Lock extends AsyncDisposable {
  readonly name: string;
  /**
   * A fencing token, greater than that of every previous holder. Pass it to the resources that the lock
   * protects, and have them reject any token lower than the highest they have seen: a holder may be slow to
   * notice that it has lost the lock.
   */
  readonly token: Version;
  /**
   * Aborts when the lock is lost because it was not renewed in time, and on `close()`. Stop the protected
   * work when it does.
   */
  readonly signal: AbortSignal;
  /**
   * Passes the lock to the longest waiter. Never throws: on failure, `onError` is called and the lock expires
   * after its TTL.
   */
  release(): Promise<void>;
}

/**
 * The condition of a write was not met, and nothing was written. `current` is the entry found at `position`,
 * or null if there was none.
 *
 * If the result is replayed and the entry has been overwritten since, only its key and version are available,
 * and reading its value throws `compacted`.
 */
export interface Refused {
  readonly ok: false;
  readonly current: Entry | null;
  readonly position: Version;
  /** Set if this is the stored result of an earlier request with the same idempotency key. */
  readonly replayed?: true;
}

export type DeleteResult =
  | { readonly ok: true; readonly position: Version; readonly existed: boolean; readonly replayed?: true }
  | Refused;

export interface KvReadOptions extends ReadOptions {
  /**
   * Reads a snapshot as of this position, ignoring later writes. It may also be a time as text: "10m ago", or
   * `date.toISOString()`. A node that has not reached it waits. Throws `compacted`, with the `oldest` readable
   * position and its time `oldestAtMs`, if the history no longer reaches back that far. Cannot be combined with
   * `consistency`.
   */
  readonly at?: Version;
}

export interface LiveReadOptions extends KvReadOptions {
  /**
   * Reads each page, or each key of `getMany`, at its own moment. That needs no history, but the result may show part
   * of a transaction. Cannot be combined with `at`.
   */
  readonly live?: boolean;
}

export interface ScanOptions extends LiveReadOptions, KeyBounds {
  /** Entries per page: default 1 000, at most 10 000. */
  readonly limit?: number;
  /**
   * The `cursor` of the previous page. The page is read at that one's position, unless it is `live`, is a weak read, or
   * explicitly has `consistency: "linearizable"`. Throws `compacted` if the history no longer reaches back that far.
   */
  readonly cursor?: string;
  /** Scans in descending key order. */
  readonly reverse?: boolean;
  /** Omits the values. */
  readonly keysOnly?: boolean;
}

export interface Page {
  readonly entries: readonly Entry[];
  /** Pass it as `cursor` to get the next page. Null on the last page. */
  readonly cursor: string | null;
  /** The position of the snapshot that this page shows. */
  readonly position: Version;
}

/** The keys that match all given fields. */
export interface KeyBounds {
  readonly prefix?: Key;
  /** The lower bound, inclusive. */
  readonly start?: Key;
  /** The upper bound, exclusive. */
  readonly end?: Key;
}

export interface CountOptions extends KvReadOptions, KeyBounds {}

export interface Counted {
  readonly count: number;
  /** The position of the snapshot that was counted. */
  readonly position: Version;
}

/** The keys to watch: either one `key`, or those matching all other fields. `{}` watches every key. */
export interface WatchRange extends KeyBounds {
  readonly key?: Key;
}

export interface WatchOptions {
  /**
   * Resumes after this position, usually the last one seen. It may come from any node; a node that has not
   * reached it waits. It may also be a time as text, such as "10m ago". If omitted, the watch starts with the
   * existing entries.
   */
  readonly after?: Version;
  readonly signal?: AbortSignal;
  /** Called about once a second while the next change has to wait for an unavailable group. The watch stays open. */
  readonly onStalled?: (stall: Stall) => void;
  /** Called by a client before each attempt to resume a broken connection. A `caught-up` follows once it has succeeded. */
  readonly onReconnect?: (error: Error) => void;
}

export interface RenewalWatchOptions extends WatchOptions {
  /** Also yields a `Renewal` when the TTL of an entry is extended. */
  readonly renewals: true;
}

/**
 * The current expiry time of an entry that the watch has delivered, or that existed at `after`. It has no position, and may
 * be repeated. It comes before any position that is later than the renewal, unless the entry has been replaced meanwhile.
 */
export interface Renewal {
  readonly kind: "renew";
  readonly key: string;
  readonly keyBytes: Uint8Array;
  /** The version of the entry, which a renewal does not change. */
  readonly version: Version;
  readonly expiresAtMs: number;
}

/** Why a watch delivers nothing. */
export interface Stall {
  /** The group that does not respond. */
  readonly group: string;
  /** The watch has waited for at least this long. */
  readonly forMs: number;
  /** A watched key that an undecided command writes. Absent if the watch waits for the group's own changes. */
  readonly key?: string;
  readonly keyBytes?: Uint8Array;
}

/**
 * An event of a watch. One write can change several keys at the same position; all but the last of those
 * changes have `more: true`. Resume only from a change without `more`, or the rest are missed.
 *
 * `skipped`: earlier values of this key were left out, because they were gone before the watch's token existed.
 */
export type Change =
  /** The key was written. The position of the change is `entry.version`. */
  | { readonly kind: "put"; readonly entry: Entry; readonly more?: true; readonly skipped?: true }
  | {
    readonly kind: "delete";
    readonly key: string;
    readonly keyBytes: Uint8Array;
    readonly position: Version;
    readonly more?: true;
    readonly skipped?: true;
  }
  /**
   * All changes up to `position` have been delivered. The first such event covers every write completed
   * before the watch started. It is repeated while other keys change, to provide a recent position to resume
   * from.
   */
  | { readonly kind: "caught-up"; readonly position: Version };

export interface Watch<Event = Change> extends AsyncIterable<Event> {
  /**
   * Asks how far the watch has got: it will yield a `caught-up` that covers every write completed before this
   * call. Several requests may share one.
   */
  requestProgress(): void;
}

/** A key-value store with ordered keys. Reads and writes are linearizable by default. */
export interface Kv {
  /** Returns the entry, or null if the key does not exist. */
  get(key: Key, options?: KvReadOptions): Promise<Entry | null>;
  /**
   * Returns the entries of up to 1 000 keys, in the same order, with null for a missing key. They are one
   * snapshot, unless the read is `live` or weak.
   */
  getMany(keys: readonly Key[], options?: LiveReadOptions): Promise<(Entry | null)[]>;
  /** Like `get`, but also returns the position of the read, even if the key does not exist. */
  read(
    key: Key,
    options?: KvReadOptions,
  ): Promise<{ readonly entry: Entry | null; readonly position: Version }>;
  /** Creates or overwrites an entry. Returns `ok: false` if `ifEntry` or `ifVersion` does not match. */
  put(key: Key, value: Value, options?: WriteOptions & ReplacingOptions): Promise<WriteResult>;
  /** Writes only if the key does not exist. */
  insert(key: Key, value: Value, options?: LastingOptions): Promise<WriteResult>;
  /** Writes only if the key exists. It keeps its TTL. */
  update(key: Key, value: Value, options?: ReplacingOptions): Promise<WriteResult>;
  /**
   * Creates an entry whose key is `prefix` followed by its version. Such sequential keys sort in the order in
   * which they were added.
   */
  add(prefix: Key, value: Value, options?: LastingOptions): Promise<Added>;
  /**
   * Atomically adds `by` (default 1) to the number in an entry; a missing entry counts as 0. Concurrent
   * increments do not conflict. `ttlMs` applies only if the entry has no TTL yet, so a counter expires that
   * long after its first increment. Throws `bad-request`, and writes nothing, if the entry is not a number or
   * an integer would be rounded.
   */
  increment(key: Key, by?: number | bigint, options?: LastingOptions): Promise<Incremented>;
  /**
   * Extends the TTL to at least `ttlMs` from now, if the entry still has this version. The value and version
   * do not change. An entry without a TTL does not get one: the result has `renewed: false`.
   */
  renew(key: Key, version: Version, ttlMs: number, options?: CallOptions): Promise<RenewResult>;
  /** Deletes an entry, if it exists. Returns `ok: false` if `ifEntry` or `ifVersion` does not match. */
  delete(key: Key, options?: WriteOptions): Promise<DeleteResult>;
  /**
   * Deletes all entries in a range, atomically within each group. More than 10 000 entries in one group, or entries
   * in more than 1000 of its separate ranges, are deleted in several steps, so that other requests are not delayed;
   * readers can see the intermediate states. In a transaction, `deleteRange` is atomic at any size.
   *
   * Without `timeoutMs`, it continues for as long as it makes progress. If it fails midway, the error's `facts.deleted`
   * says how far it got.
   */
  deleteRange(range: DeletedRange, options?: DeleteRangeOptions): Promise<RangeDeleted>;
  /**
   * Restores the values, content types and TTLs that the keys had at a time or position, and deletes the keys created
   * since. Equal keys are not written, and concurrent writes are kept. It is atomic up to 1 000 keys and 1 MiB, and
   * then throws `check-failed` if one of them is written meanwhile. Throws
   * `compacted`, and changes nothing, if the history does not reach back that far.
   */
  revert(range: DeletedRange | { readonly key: Key }, to: Moment, options?: RevertOptions): Promise<Reverted>;
  /**
   * Acquires a cluster-wide exclusive lock. Waiters are served in request order. Throws `timeout` if the lock
   * is not acquired within `waitMs`.
   */
  lock(name: string, options?: LockOptions): Promise<Lock>;
  /** Reads one page of a key range, in byte order of the keys. */
  scan(options?: ScanOptions): Promise<Page>;
  /**
   * Iterates over all pages of a scan. They are one snapshot, unless the read is `live` or weak. Throws `compacted`
   * if the history of that snapshot is evicted before the last page.
   */
  list(options?: ScanOptions): AsyncIterable<Entry>;
  /** Counts the entries of a range at one position, without reading their values. */
  count(options?: CountOptions): Promise<Counted>;
  /** A watch that also follows renewals. The `expiresAtMs` of its entries may include renewals that came after the put. */
  watch(range: WatchRange, options: RenewalWatchOptions): Watch<Change | Renewal>;
  /**
   * Streams every change to the keys exactly once, in position order, including across groups.
   *
   * Without `after`, the existing entries come first, in no particular order. It is safe to resume from a
   * change only after the first `caught-up`, and only if the change has no `more`. If the next changes are no
   * longer in the history, the iteration throws `compacted`. Then discard what you have derived, and watch without
   * `after`: resuming from the error's `oldest` would skip changes. `mirror` of `@carillon/carillon/mirror` does all this.
   */
  watch(range: WatchRange, options?: WatchOptions): Watch;
}
