/** Background jobs. They are apart from `Log`, so that programs' own implementations of that stay valid. */
import type { CallOptions, IdempotentOptions, ReadOptions, Value, Version } from "./common.ts";
import type { Log } from "./log.ts";
import type { Cancelled, ConsumeOptions, JobsRestored, LeasedJob } from "./queue.ts";
import type { Replayed, ReplayOptions } from "./replay.ts";
import type { JobTransaction, JobTxn, NewTxn } from "./txn.ts";

/** What the handle that `open` returns, and each of its sessions, has besides `Session`. */
export interface JobCalls {
  log(name: string): JobLog;
  /** As `Carillon.txn`. Call `txn<JobTxn>()` to acknowledge or cancel jobs. */
  txn<T extends JobTxn = never>(): [T] extends [never] ? NewTxn : JobTxn;
  /** As `Carillon.transact`. The function can also acknowledge and cancel jobs. */
  transact<T>(body: (tx: JobTransaction) => T | Promise<T>, options?: IdempotentOptions): Promise<T>;
}

/** A log of the handle that `open` returns. */
export interface JobLog extends Log {
  /**
   * Makes the consumer's dead letters its jobs again, with their offsets and a new count of attempts. No other consumer or reader
   * sees them again. Each letter is replayed once, so after an error, call this again.
   */
  replay(consumer: string, options?: ReplayOptions): Promise<Replayed>;
  /**
   * Drops the job that was appended with this `id`, for each consumer at which it is delayed, queued or in back-off. A job that
   * is running is not affected. Readers still see the record.
   */
  cancel(id: string, options?: IdempotentOptions): Promise<Cancelled>;
  /** For programs that restore a backup: adds the `bytes` of a `J` block, after the log's records and consumers. */
  restoreJobs(page: Uint8Array, options?: CallOptions): Promise<JobsRestored>;
  /**
   * Starts a worker that calls `handler` for each job of the consumer, and renews the job's lease meanwhile. If the handler
   * returns, the job is acknowledged. If it throws, the job is retried with back-off, and dead-lettered after `maxTries`
   * attempts. Delivery is at-least-once. The worker retries through outages. A return counts as a failure if the handler's
   * transaction with `done(job)` has not committed, or if it has read `job.signal` and that has aborted.
   */
  work(consumer: string, handler: (job: RunningJob) => unknown, options?: WorkOptions): Worker;
  /**
   * Makes the cluster append `value` once for each slot of `timing`, with the slot as its `appendedAtMs`. It replaces the schedule
   * of this name, and is safe to call at every start. After an outage, only the latest missed slot makes a job. It needs the
   * rights `manage` and `append`. A name has up to 128 letters, digits, `_`, `.`, `-`, `:` and `/`.
   */
  schedule(name: string, timing: ScheduleTiming, value: Value, options?: CallOptions): Promise<Schedule>;
  /** Lists the log's schedules, sorted by name. */
  schedules(options?: ReadOptions): Promise<readonly Schedule[]>;
  /** Deletes a schedule. The jobs that it has appended remain. */
  unschedule(
    name: string,
    options?: CallOptions,
  ): Promise<{ readonly existed: boolean; readonly position: Version }>;
}

export interface WorkOptions extends Pick<ConsumeOptions, "leaseMs" | "maxTries" | "failures"> {
  /** How many handlers run at a time: default 1, at most 10 000. */
  readonly concurrency?: number;
  /**
   * The delay of a retry begins at `firstMs` (default 1 000), and doubles with each attempt up to `maxMs` (default 5 minutes, or
   * `firstMs` if that is longer). Jitter shortens it by up to half.
   */
  readonly backoff?: { readonly firstMs?: number; readonly maxMs?: number };
  /** Stops the worker after this many calls of the handler. Default: unlimited. */
  readonly limit?: number;
  /**
   * How long one call of the handler may take. Then its signal aborts and the attempt fails. A handler that still does not return no
   * longer counts towards `concurrency`. Default: unlimited.
   */
  readonly timeLimitMs?: number;
  /**
   * Whether a job's signal aborts when an outage keeps its lease from being renewed in time. Default true. With false, it aborts
   * only once a node reports that the lease is lost.
   */
  readonly abortOnOutage?: boolean;
  /**
   * Called with each error of a handler, each lost lease and each failed request. Without it, the worker prints a warning at most
   * every 30 seconds. If an error then stops the worker, and the program does not read `stopped`, the process's exit code becomes 1.
   */
  readonly onError?: (error: Error, job?: RunningJob) => void;
  /** Stops the worker, like `stop()`. */
  readonly signal?: AbortSignal;
}

/** The job of a handler. If the handler settles it with one of these methods, the worker does not. */
export interface RunningJob extends Omit<LeasedJob, "extend"> {
  /** Aborts when another worker may get the job: its lease is lost, `timeLimitMs` has passed, `stop` has timed out, or `close()` was called. */
  readonly signal: AbortSignal;
  /** Redelivers the job after `afterMs` (default 0), or dead-letters it if this was its last attempt. `reason` is kept for the dead letter. */
  retry(afterMs?: number, reason?: string): Promise<void>;
}

/** When a schedule makes jobs. It has either `everyMs` or `cron`. */
export interface ScheduleTiming {
  /** An interval from 1 second to 366 days. The slots are its multiples in Unix time, so an hourly one is on the hour. */
  readonly everyMs?: number | undefined;
  /** A cron expression of five fields, or six with seconds first. */
  readonly cron?: string | undefined;
  /** The IANA time zone of `cron`, such as "Europe/Zurich". Default UTC. */
  readonly timeZone?: string | undefined;
}

export interface Schedule extends ScheduleTiming {
  readonly name: string;
  /** The next slot, in Unix milliseconds. It lies in the past while its job cannot be appended. */
  readonly nextAtMs: number;
  /** The slot of the latest job. Absent before the first. */
  readonly lastAtMs?: number;
  /** Present if `cron` looks like that of another scheduler, where it means other times. It gives the expression to use. */
  readonly warning?: string;
  readonly position: Version;
}

export interface Worker extends AsyncDisposable {
  /**
   * Takes no more jobs, and resolves when the running ones are finished and settled. After `timeoutMs` (default: never), it aborts
   * their signals and releases them, so that these attempts do not count. A handler may call it, but must not await it.
   */
  stop(options?: { readonly timeoutMs?: number }): Promise<void>;
  /** Resolves when the worker has stopped. Rejects if an error has stopped it, such as `not-found` or `forbidden`. */
  readonly stopped: Promise<void>;
}
