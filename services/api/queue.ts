/**
 * The interface of work queues. Workers that consume a log under the same name share its records; each name
 * receives every record. Delivery is at-least-once: a record that is not finished within its lease is
 * redelivered.
 */
import type { CallOptions, ReadOptions, Version } from "./common.ts";
import type { DropOptions, From, LogRecord } from "./log.ts";

interface HandingOut {
  /**
   * The lease (visibility timeout): how long a record is reserved for the worker that took it. Default
   * 30 000.
   */
  readonly leaseMs?: number;
  /**
   * The number of delivery attempts before a record goes to the dead-letter log. Default 5; 0 is unlimited.
   */
  readonly maxTries?: number;
  /**
   * The name of the dead-letter log. It must be in the same group, and is created there on first use.
   * Default: the log's name followed by "-failed". Any other needs the right `append`, and `manage` to be created.
   */
  readonly failures?: string;
}

export interface TakeOptions extends HandingOut, CallOptions {
  /** The maximum number of records: default 1, at most 1 000. */
  readonly limit?: number;
  /** Long polling: how long to wait if no record is available. */
  readonly waitMs?: number;
  /** Leases nothing: it returns no jobs, as soon as some may be available. */
  readonly waitOnly?: boolean;
  /** Throws `not-found` instead of creating the consumer. Set it after a worker's first take. */
  readonly mustExist?: boolean;
  /**
   * For a worker that dead-letters failed jobs itself, and reports `start` for suspects (see `Job.crashes`). The take then dead-letters a
   * job only if it has used `maxTries` and has crashed 4 times in a row, or once with `maxTries: 1`. No job is `isolated`.
   */
  readonly countCrashes?: boolean;
  /** The `generation` from an earlier take. Throws `not-found` if the log has been recreated since, or the consumer forgotten. */
  readonly generation?: number;
}

/** How a new record reaches the consumers of its log. Readers see it immediately. */
export interface JobOptions {
  /** Withholds the record from consumers for this long. */
  readonly delayMs?: number;
  /** Withholds it until this time instead: a date, or Unix milliseconds. A time in the past means no delay. */
  readonly dueAt?: Date | number;
  /** Names the job, in at most 200 bytes. It replaces a waiting job with the same id, and `Log.cancel` drops it. */
  readonly id?: string;
}

export interface Cancelled {
  /** False if no job with this id was waiting. */
  readonly cancelled: boolean;
  readonly position: Version;
  /** Set if this is the stored result of an earlier request with the same idempotency key. */
  readonly replayed?: true;
}

export interface JobsRestored {
  /** The number of jobs that were skipped, because their records have been trimmed. */
  readonly missing: number;
  /** An offset, only in responses to the steps that `carillon backup restore` sends. */
  readonly next?: number;
  readonly position: Version;
}

/** A record that is withheld from consumers until a given time. */
export interface Delay {
  readonly offset: number;
  /** When the record becomes available, in Unix milliseconds. */
  readonly untilMs: number;
}

/** What identifies a job across its attempts. */
export interface JobNames {
  /**
   * The same at every attempt, and after a move, restore or replay. No other job has it, in any queue or for any consumer. Pass it to
   * other systems as an idempotency key.
   */
  readonly key?: string;
  /** The `id` with which it was appended, unless a later job has taken that. */
  readonly appendedId?: string;
  /** The name of the schedule that appended it. */
  readonly schedule?: string;
}

/** A record that has been delivered to a worker. */
export interface Job extends LogRecord, JobNames {
  /** The names of its log and consumer. Every job that Carillon delivers has them. */
  readonly log?: string;
  readonly consumer?: string;
  /** Identifies this delivery of the record. Pass it to `settle`. */
  readonly id: string;
  /** The number of delivery attempts, including this one. */
  readonly tries: number;
  /**
   * With `countCrashes`: how many of its leases have expired in a row. Absent if none has. From 2 on the job is a suspect: run one at a time,
   * and settle it with `start` first. Until then, an expired lease costs it no attempt.
   */
  readonly crashes?: number;
}

export interface Taken {
  readonly jobs: readonly Job[];
  /** The job is delivered alone because its lease keeps expiring: it may be crashing its workers. */
  readonly isolated?: true;
  /** Changes when the log is deleted and recreated. */
  readonly generation?: number;
  readonly position: Version;
}

/** What to do with jobs, by job id. Settling is idempotent. */
export interface Settlement extends CallOptions {
  /** Acknowledges these jobs. They are never redelivered. */
  readonly done?: readonly string[];
  /** Redelivers these jobs after `afterMs` (default 0). */
  readonly retry?: readonly string[];
  /** Like `retry`, but the attempt does not count. */
  readonly postpone?: readonly string[];
  readonly afterMs?: number;
  /** Returns jobs that were not started. They are redelivered immediately, and the attempt does not count. */
  readonly release?: readonly string[];
  /** Sets the leases of these jobs to end `leaseMs` (default 30 000) from now. */
  readonly extend?: readonly string[];
  /** Like `extend`, and reports that these suspects are about to run; see `Job.crashes`. */
  readonly start?: readonly string[];
  readonly leaseMs?: number;
  /** Moves these jobs to the dead-letter log immediately, with `reason`. */
  readonly fail?: readonly string[];
  readonly reason?: string;
  /** With `fail`: a stack trace for the dead letter, of which 4 000 characters are kept. */
  readonly stack?: string;
  readonly failures?: string;
}

export interface Settled {
  /**
   * The ids of jobs that were not settled because their lease was lost: the record has been redelivered, or
   * the consumer has been moved or deleted.
   */
  readonly lost: readonly string[];
  /** The ids of jobs that were finished so long ago that the consumer cannot tell by which attempt. Absent if there are none. */
  readonly unknown?: readonly string[];
  readonly position: Version;
}

export interface SeekOptions extends CallOptions, DropOptions {
  /** Offsets before `from` that are still to be delivered. */
  readonly unfinished?: readonly number[];
  /** Unfinished records that are withheld until a given time. At most 60 000, together with `unfinished`. */
  readonly delays?: readonly Delay[];
}

export interface Sought {
  /** The offset of the first record that has not been delivered to the consumer. */
  readonly next: number;
  readonly position: Version;
}

export interface ConsumerInfo {
  readonly log: string;
  readonly name: string;
  /** The number of records awaiting delivery or redelivery. */
  readonly waiting: number;
  /** How many of the waiting records are still delayed. */
  readonly delayed: number;
  /** The number of records in progress. A record whose lease has expired counts as waiting. */
  readonly leased: number;
  readonly done: number;
  /** The number of redeliveries. */
  readonly retried: number;
  /** The number of records moved to the dead-letter log. */
  readonly failed: number;
  /** How many of those are neither replayed, discarded nor trimmed. */
  readonly deadLetters?: number;
  /** For how long the oldest job that a worker could take has been due. Absent if there is none. */
  readonly oldestDueMs?: number;
  /** The job whose current attempt has run longest, if that is a minute or more. */
  readonly longestRunning?: { readonly offset: number; readonly ms: number };
  /** The offset of the oldest unfinished record. It precedes the log's first one if retention has passed a waiting job. */
  readonly needed: number;
  readonly position: Version;
}

/** A named consumer of a log (a consumer group). Most programs use `Log.consume` instead. */
export interface Consumer {
  readonly name: string;
  /**
   * Leases the oldest available records. The first call creates the consumer, at the oldest retained record.
   * Throws `not-found` if the consumer has been forgotten.
   */
  take(options?: TakeOptions): Promise<Taken>;
  /** Acknowledges, retries, postpones, releases, extends or dead-letters jobs. */
  settle(settlement: Settlement): Promise<Settled>;
  /** Returns the consumer's progress. Throws `not-found` if the consumer does not exist. */
  info(options?: ReadOptions): Promise<ConsumerInfo>;
  /**
   * Moves the consumer to `from`, creating it if necessary. Earlier records count as finished, and all its
   * leases end. It needs `insist` if one of those runs, is delayed or awaits a retry. Throws `past-tail` for an offset beyond the
   * end of the log.
   */
  seek(from: From, options?: SeekOptions): Promise<Sought>;
  /**
   * Deletes the consumer and its progress, so that it no longer holds back retention. Its workers stop with `not-found`. Only `seek` creates
   * it again. It needs `insist` if it is the log's last consumer, and has unfinished or dead jobs.
   */
  forget(
    options?: CallOptions & DropOptions,
  ): Promise<{ readonly existed: boolean; readonly position: Version }>;
}

export interface ConsumeOptions extends HandingOut {
  /**
   * The maximum number of records per request; default 100. Nothing is prefetched: a request takes at most
   * one record per waiting loop.
   */
  readonly batch?: number;
  /** Called with each error that is retried, for example during an outage. */
  readonly onError?: (error: Error) => void;
  readonly signal?: AbortSignal;
}

/**
 * A job with a lease. Unless it is settled or extended before the lease expires, it is redelivered; its
 * methods then throw `check-failed`.
 */
export interface LeasedJob extends Job {
  /** Acknowledges the job. It is never redelivered. */
  done(): Promise<void>;
  /** Redelivers the job after `afterMs` (default 0). */
  retry(afterMs?: number): Promise<void>;
  /** Returns the job without counting this attempt, for example when the worker shuts down. */
  release(): Promise<void>;
  /** Moves the job to the dead-letter log. */
  fail(reason: string): Promise<void>;
  /** Sets the lease to end `leaseMs` from now. Default: the original lease duration. */
  extend(leaseMs?: number): Promise<void>;
}
