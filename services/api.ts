/**
 * The programming interface of Carillon. It is the same for an embedded node and for a cluster reached over
 * HTTP.
 *
 * Expected outcomes, such as a failed compare-and-set, are return values. Every other failure throws a
 * `CarillonError`, whose `code` gives the cause and whose `outcome` tells whether a write was applied.
 */
import type { Outcome } from "../core/errors.ts";
import type { CallOptions, IdempotentOptions, Value, Version } from "./api/common.ts";
import type { PrefixErasing } from "./api/erase.ts";
import type { Erasing } from "./api/erasure.ts";
import type { Inventory } from "./api/inventory.ts";
import type { Queue } from "./api/job_listing.ts";
import type { JobCalls } from "./api/jobs.ts";
import type { Kv } from "./api/kv.ts";
import type { Appended, Log, LogInfo, LogsOptions } from "./api/log.ts";
import type { Placement } from "./api/placement.ts";
import type { NewTxn, Transaction } from "./api/txn.ts";
import type { ClusterStatus } from "./api/status.ts";

export type * from "./api/common.ts";
export type * from "./api/erase.ts";
export type * from "./api/inventory.ts";
export type * from "./api/job_listing.ts";
export type * from "./api/jobs.ts";
export type * from "./api/kv.ts";
export type * from "./api/log.ts";
export type * from "./api/placement.ts";
export type * from "./api/purge.ts";
export type * from "./api/erasure.ts";
export type * from "./api/queue.ts";
export type * from "./api/replay.ts";
export type * from "./api/revert.ts";
export type * from "./api/status.ts";
export type * from "./api/txn.ts";

/** The result of `multicast`: the message was ordered at `position`. */
export interface Multicasted {
  readonly position: Version;
  /** Set if this is the stored result of an earlier request with the same idempotency key. */
  readonly replayed?: true;
}

/** A multicast message. */
export interface Delivered {
  readonly position: Version;
  /** The names of the groups that the message was sent to. */
  readonly groups: readonly string[];
  readonly type: string;
  /** The raw value. */
  bytes(): Uint8Array;
  /** The value decoded as UTF-8. */
  text(): string;
  /** The value parsed as JSON. Throws `unsupported-type` if it is not JSON. */
  json<T = unknown>(): T;
  /** The value decoded as CBOR. Throws `unsupported-type` if it is not CBOR. */
  cbor<T = unknown>(): T;
}

export type DeliveryEvent =
  | ({ readonly kind: "message" } & Delivered)
  /** Every message ordered before the stream was opened has been delivered. */
  | { readonly kind: "caught-up"; readonly position: Version }
  /** Delivery has been waiting for `group` for `forMs` milliseconds. The stream stays open. */
  | { readonly kind: "stalled"; readonly group: string; readonly forMs: number };

/** A handle to a cluster, as returned by `open()`. */
export interface Carillon extends AsyncDisposable {
  /** The key-value store. */
  readonly kv: Kv;
  /** Returns a handle to the named log. It neither creates the log nor checks that it exists. */
  log(name: string): Log;
  /** Starts building a transaction. Nothing is read or written until `commit` is called. */
  txn(): NewTxn;
  /**
   * Runs `body` as a strictly serializable transaction, and resolves to its result. If what it has read changes before
   * the commit, it runs again after a pause, so it should have no other effects. Its writes are applied at most once.
   * If it throws on a consistent view, nothing is written and this call throws the same. `timeoutMs` covers all runs, and
   * is 30 000 by default. It and `signal` also end a call whose `body` hangs, which then commits nothing.
   *
   * Calls with the same `idempotencyKey` are applied at most once. The first result is not stored: a repeat resolves if
   * `body` returns nothing, and otherwise throws `key-reused` with `outcome: "applied"`.
   */
  transact<T>(body: (tx: Transaction) => T | Promise<T>, options?: IdempotentOptions): Promise<T>;
  /**
   * Starts a session, such as for one end user, or resumes the one with this token. It needs no request and no closing.
   * Throws `bad-position` for a malformed token.
   */
  session(token?: string | null): Session;
  /** What this handle has written and read so far, as 20 hex digits. `session` resumes from it, in any process. */
  sessionToken(): string;
  /** Lists the logs, sorted by name. */
  logs(options?: LogsOptions): Promise<readonly LogInfo[]>;
  /**
   * Appends the same batch of records to several logs atomically, at one position. The logs may belong to
   * different groups. Returns one result per log, in the order of `logs`.
   *
   * If a log is deleted concurrently, the logs of other groups may still get the records. The call then
   * throws `not-found` with `outcome: "applied"`.
   *
   * With `cluster.merge = "rr"`, logs in different groups need a group that spans them; without one, the call
   * throws `no-spanning-group`.
   */
  append(
    logs: readonly string[],
    values: readonly Value[],
    options?: IdempotentOptions,
  ): Promise<readonly Appended[]>;
  /**
   * Sends a message to the named groups by atomic multicast: it has one position, and all subscribers receive
   * the messages they have in common in the same order. With an idempotency key, each subscriber receives the
   * message once, however often the call is retried.
   *
   * Any set of groups can be addressed. The message is ordered by a group that spans them if there is one,
   * and otherwise by each of them. With `cluster.merge = "rr"`, a spanning group is required; without one,
   * the call throws `no-spanning-group`.
   */
  multicast(groups: readonly string[], value: Value, options?: IdempotentOptions): Promise<Multicasted>;
  /**
   * Subscribes to the messages sent to any of `groups`, merged into one total order.
   *
   * The stream starts after the position `after`, at the oldest retained message for `"start"`, or now if
   * `after` is omitted. `onBegin` is called before the first event with a position to resume from, in case the
   * caller stops before that event. Throws `compacted` if the messages following `after` are no longer
   * retained. Only a replica that keeps up can tell where now is. If none responds, a stream without `after` fails
   * with a retryable `unreachable`, `no-quorum` or `joining`, because waiting would skip messages unnoticed.
   */
  deliveries(
    groups: readonly string[],
    options?: {
      readonly after?: Version | "start";
      readonly signal?: AbortSignal;
      readonly onBegin?: (position: Version) => void;
    },
  ): AsyncIterable<DeliveryEvent>;
  /** Returns one node's view of the cluster: its nodes, groups, lag and readiness. */
  status(options?: CallOptions): Promise<ClusterStatus>;
  /**
   * The whole HTTP API as a fetch handler. A request needs its own `Authorization` header: the handle adds none. As the
   * handler of a server, it is like a mount without `authorize`.
   */
  readonly fetch: (request: Request) => Response | Promise<Response>;
  /** Releases locks, ends job leases, and stops all pending calls, streams and timers. */
  close(): Promise<void>;
}

/** What the handle that `open` returns adds to `Carillon`. It is apart, so that programs' own implementations of that stay valid. */
export interface Extensions extends Placement, Erasing, Inventory, PrefixErasing {}

/**
 * A handle whose reads have the consistency `session` by default: they reflect what the session has written and read, and
 * are local if the replica does.
 */
export type Session = Pick<
  Carillon,
  "kv" | "log" | "txn" | "transact" | "logs" | "append" | "multicast" | "sessionToken"
>;

/** What the handle that `open` returns has for jobs. */
export interface Jobs extends JobCalls {
  session(token?: string | null): JobCalls & Session;
}

/** What the handle that `open` returns has for single jobs. */
export interface Queues {
  log(name: string): Queue;
  session(token?: string | null): Pick<Queues, "log"> & JobCalls & Session;
}

/** Whether a write that threw was applied. Re-exported so that clients need not import `core`. */
export type { Outcome };
