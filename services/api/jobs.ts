/** Background jobs. They are apart from `Log`, so that programs' own implementations of that stay valid. */
import type { Log } from "./log.ts";
import type { ConsumeOptions, LeasedJob } from "./queue.ts";

/** What the handle that `open` returns has besides `Carillon`. */
export interface Jobs {
  log(name: string): JobLog;
}

/** A log of the handle that `open` returns. */
export interface JobLog extends Log {
  /**
   * Starts a worker that calls `handler` for each job of the consumer, and renews the job's lease meanwhile. If the handler
   * returns, the job is acknowledged. If it throws, the job is retried with back-off, and dead-lettered after `maxTries`
   * attempts. Delivery is at-least-once. The worker retries through outages.
   */
  work(consumer: string, handler: (job: RunningJob) => unknown, options?: WorkOptions): Worker;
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
   * Whether a job's signal aborts when an outage keeps its lease from being renewed in time. Default true. With false, it aborts
   * only once a node reports that the lease is lost.
   */
  readonly abortOnOutage?: boolean;
  /**
   * Called with each error of a handler, each lost lease and each failed request. Without it, the worker prints a warning at most
   * every 30 seconds.
   */
  readonly onError?: (error: Error, job?: RunningJob) => void;
  /** Stops the worker, like `stop()`. */
  readonly signal?: AbortSignal;
}

/** The job of a handler. If the handler settles it with one of these methods, the worker does not. */
export interface RunningJob extends Omit<LeasedJob, "extend"> {
  /** Aborts when another worker may get the job: its lease is lost, `stop` has timed out, or `close()` was called. */
  readonly signal: AbortSignal;
  /** Redelivers the job after `afterMs` (default 0). `reason` is kept for the dead letter. */
  retry(afterMs?: number, reason?: string): Promise<void>;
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
