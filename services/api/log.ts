/** The interface of logs. */
import type { CallOptions, IdempotentOptions, ReadOptions, Value, Version } from "./common.ts";
import type { ConsumeOptions, Consumer, ConsumerInfo, Delay, JobOptions, LeasedJob } from "./queue.ts";

/**
 * The retention policy of a log. Records beyond any of these limits are deleted within seconds, oldest first,
 * unless a consumer has not finished them. A log without limits keeps everything.
 */
export interface Retention {
  /**
   * The maximum age of a record; some are kept up to 10% longer. Not available with `cluster.merge = "rr"`.
   */
  readonly ageMs?: number;
  /** The payload bytes to keep. The log may exceed this by up to 64 KiB or one record. */
  readonly bytes?: number;
  /** The number of records to keep. */
  readonly records?: number;
}

/**
 * A log that is deleted and recreated gets a higher generation, and its offsets then refer to different
 * records. Store the generation with any offset that you resume from.
 */
export interface GenerationOptions {
  /** Throws `not-found` unless the log has this generation. Default: any generation. A write refuses `undefined`. */
  readonly generation?: number | undefined;
}

export interface DropOptions {
  /** Drops unfinished and dead jobs too. Without it, a call that would drop any throws `bad-request`. */
  readonly insist?: boolean | undefined;
}

export interface LogInfo {
  readonly name: string;
  /** Rises whenever a log of this name is deleted and created again; see `GenerationOptions`. */
  readonly generation?: number;
  /** The group that orders the log. */
  readonly group: string;
  /** The offset of the oldest retained record. */
  readonly first: number;
  /** The offset the next record will get. */
  readonly next: number;
  readonly bytes: number;
  /** Absent if the log keeps everything. */
  readonly retention?: Retention;
  /**
   * When the oldest retained record was appended or restored, in Unix milliseconds; `ageMs` is measured from
   * this time. Absent if the log is empty, and with `cluster.merge = "rr"`.
   */
  readonly firstAtMs?: number;
  /** The log has jobs with a delay, an id or a schedule, but no consumer. Retention deletes nothing until it has one. */
  readonly awaitsConsumer?: true;
  readonly position: Version;
}

export interface LogRecord {
  /** The index of the record in its log. Offsets are consecutive. */
  readonly offset: number;
  readonly position: Version;
  /**
   * When the record was appended, in Unix milliseconds by the cluster's clock. A restored or imported record
   * keeps its original time. Other records have none with `cluster.merge = "rr"`.
   */
  readonly appendedAtMs?: number;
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

/** The records were appended at the offsets from `first` up to, but not including, `next`. */
export interface Appended {
  readonly log: string;
  readonly first: number;
  readonly next: number;
  readonly position: Version;
  /** Set if this is the stored result of an earlier request with the same idempotency key. */
  readonly replayed?: true;
}

export interface AppendOptions extends IdempotentOptions, GenerationOptions, JobOptions {
  /** Compare-and-append: appends only if the first record would get this offset. */
  readonly expect?: number;
  /** The original time of each record, when copying from another log. Retention ignores it. */
  readonly appendedAtMs?: readonly (number | undefined)[];
}

export type AppendResult =
  | ({ readonly ok: true } & Appended)
  /** Nothing was appended, because the log's next offset was `next` rather than `expect`. */
  | { readonly ok: false; readonly next: number; readonly position: Version; readonly replayed?: true };

/** An offset, or `tail-N` for the last N records. */
export type From = number | `tail-${number}`;

export interface LogReadOptions extends ReadOptions, GenerationOptions {
  /**
   * Where to start. Default: the oldest retained record. An earlier offset throws `trimmed`, with `oldest`.
   */
  readonly from?: From;
  /** The maximum number of records: default 1 000, at most 10 000. */
  readonly limit?: number;
  /**
   * The maximum payload bytes: default 1 MiB, at most 16 MiB. The first record is returned even if it is
   * larger.
   */
  readonly bytes?: number;
  /** Starts at the nearest existing offset instead of throwing `past-tail` or `trimmed`. */
  readonly clamp?: boolean;
  /**
   * Makes `appendedAtMs` the same at every read. Otherwise it is corrected while it lies in the future, as after clocks were set
   * back.
   */
  readonly rawTimes?: boolean;
  /** Long polling: how long to wait if there is no record at `from` yet. */
  readonly waitMs?: number;
}

export interface LogPage {
  readonly records: readonly LogRecord[];
  /** The offset at which to continue reading. */
  readonly next: number;
  /** The offset the next record of the log will get. */
  readonly tail: number;
  /** Store it with `next`; see `GenerationOptions`. */
  readonly generation?: number;
  readonly position: Version;
}

export interface TailOptions extends GenerationOptions {
  /** Where to start. Default: the end of the log, so only new records are returned. */
  readonly from?: From;
  readonly signal?: AbortSignal;
}

export interface LogDeleted {
  /** False if there was no such log. */
  readonly existed: boolean;
  readonly position: Version;
  /** Set if this is the stored result of an earlier request with the same idempotency key. */
  readonly replayed?: true;
}

export interface LogSettings {
  /**
   * The group that orders the log. By default, a name with `/` goes to the group that owns it as a key,
   * and any other name to a group in which the node is an acceptor.
   */
  readonly group?: string;
  readonly retention?: Retention;
  /**
   * Makes the log a work queue. These consumers are created before the retention policy takes effect, so it
   * deletes no record that they have not finished. Existing consumers keep their progress, and a forgotten one is refused.
   */
  readonly consumers?: readonly string[];
  /**
   * The offset of the first record, when copying from another log. The log must be empty, unless it has
   * already reached this offset, in which case the setting has no effect. Default 0.
   */
  readonly first?: number;
}

/** A replicated, append-only sequence of records. */
export interface Log {
  readonly name: string;
  /**
   * Creates the log if it does not exist; `created` tells whether it did. Throws `exists-differently` if the
   * log exists with other settings. An existing log with no records and no retention policy adopts the given
   * policy.
   */
  create(
    settings?: LogSettings & CallOptions,
  ): Promise<LogInfo & { readonly created: boolean }>;
  /** Replaces the whole retention policy. Null keeps everything from now on. */
  retain(retention: Retention | null, options?: CallOptions): Promise<LogInfo>;
  /**
   * Deletes the log and its records. Readers get `not-found`. The name can be reused immediately, in any
   * group; the new log starts at offset 0.
   */
  delete(options?: IdempotentOptions & DropOptions): Promise<LogDeleted>;
  /** Returns the log's offsets, size and settings. Throws `not-found` if it does not exist. */
  info(options?: ReadOptions): Promise<LogInfo>;
  /** Appends one record. Returns `ok: false` if `expect` does not match. */
  append(value: Value, options?: AppendOptions): Promise<AppendResult>;
  /** Appends the records atomically, at consecutive offsets. */
  appendAll(values: readonly Value[], options?: AppendOptions): Promise<AppendResult>;
  /** Reads one page of records. */
  read(options?: LogReadOptions): Promise<LogPage>;
  /**
   * Streams the records starting at `from`, and waits for new ones. Throws `not-found` if the log is deleted.
   */
  tail(options?: TailOptions): AsyncIterable<LogRecord>;
  /**
   * Deletes all records below `offset`. Does nothing if they are already trimmed, and throws `past-tail` if
   * `offset` is beyond the end of the log. A replayed result has the original offsets but the log's current
   * size.
   */
  trim(
    offset: number,
    options?: IdempotentOptions & GenerationOptions & DropOptions,
  ): Promise<LogInfo & { readonly replayed?: true }>;
  /**
   * Iterates over jobs as a worker of the named consumer. Delivery is at-least-once, so make handlers
   * idempotent. The iterator retries through outages, and several loops may share it. Throws `not-found` if
   * the log is deleted.
   */
  consume(consumer: string, options?: ConsumeOptions): AsyncIterableIterator<LeasedJob>;
  /**
   * Delays existing records for the consumers that have not reached them. This is for copying a queue; to
   * delay a new job, append it with `delayMs`.
   */
  delay(delays: readonly Delay[], options?: CallOptions): Promise<{ readonly position: Version }>;
  /** Returns the low-level interface of a consumer, on which `consume` is built. */
  consumer(name: string): Consumer;
  /** Lists the log's consumers, sorted by name. */
  consumers(options?: ReadOptions): Promise<readonly ConsumerInfo[]>;
}

/** With `consistency: "local"`, the list omits the logs of which no replica responds. */
export interface LogsOptions extends ReadOptions {
  /** The maximum number of logs to return. Default: all. */
  readonly limit?: number;
  /** The name of the last log of the previous page. */
  readonly cursor?: string;
}
