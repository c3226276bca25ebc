/** Types shared by all calls: keys, values and options. */

/**
 * A position in the total order, as 20 hex digits. Positions compare as strings and are otherwise opaque. The
 * version of an entry is the position of its last write.
 */
export type Version = string;

/**
 * A position, or a time. A time is a `Date`, or one of these as text: RFC 3339 with a time zone, Unix milliseconds or
 * seconds, the name of a backup, or an age such as "10m ago". The node resolves an age, so the client's clock does not
 * matter. Times need the default merge, `ts`.
 */
export type Moment = Version | Date;

/** A key of 1 to 2 048 bytes. Strings are encoded as UTF-8. */
export type Key = string | Uint8Array;

/**
 * Bytes with a content type. The type is never inferred from the content: a string is stored as
 * `text/plain;charset=utf-8`, and a bare `Uint8Array` has no type.
 */
export type Value = string | Uint8Array | { readonly json: unknown } | { readonly cbor: unknown } | {
  readonly bytes: Uint8Array;
  readonly type: string;
};

export interface CallOptions {
  /** Cancels the call. A write that has already been proposed may still be applied. */
  readonly signal?: AbortSignal;
  /**
   * The call throws `timeout` after this long. A write that times out may still be applied; check the error's
   * `outcome`. Default 10 000.
   */
  readonly timeoutMs?: number;
  /**
   * Waits until every group has passed the position of this call. Any operation that starts afterwards, on
   * any node and in any group, then gets a later position. Costs about the network delay from the farthest
   * group. A strict read asks a quorum, even in a session or with a weaker `consistency` or `maxStalenessMs`.
   */
  readonly strict?: boolean;
}

/** Options of writes that can be retried safely when their outcome is unknown. */
export interface IdempotentOptions extends CallOptions {
  /**
   * Identifies the write, so that a retry is not applied twice. Use a new key, of 1 to 255 printable ASCII
   * characters, for each write.
   *
   * If the group has already seen the key, on any node, the call returns the original result with
   * `replayed: true`. Using the key for a different request throws `key-reused`. Using it while the first
   * request is still running on the same node throws `in-progress`.
   *
   * A group retains its latest 100 000 idempotency keys for up to a day. The time limit does not apply with
   * `cluster.merge = "rr"`.
   */
  readonly idempotencyKey?: string;
}

/**
 * - `linearizable` (default): reflects every write acknowledged before the call.
 * - `session`: reflects everything that this client has written or read, or every write up to `after`. It is local
 *   unless the replica lags.
 * - `local`: returns this node's state immediately. It is a prefix of the order, and may be stale.
 */
export type Consistency = "linearizable" | "session" | "local";

export interface ReadOptions extends CallOptions {
  readonly consistency?: Consistency;
  /** For `session` consistency: a position returned by an earlier call. */
  readonly after?: Version;
  /**
   * The read may miss writes that were acknowledged at most this long before the call. It is local if the replica is
   * that recent, and otherwise asks a quorum. Not with `local`, `after` or `at`.
   */
  readonly maxStalenessMs?: number;
  /** The read need only reflect the session with this token. `Carillon.session` sets it. */
  readonly session?: string;
}
