/** Finding and changing single jobs. This is apart from `JobLog`, so that programs' own implementations of that stay valid. */
import type { CallOptions, ReadOptions, Version } from "./common.ts";
import type { JobLog, RunningJob, Worker, WorkOptions } from "./jobs.ts";
import type { LogRecord } from "./log.ts";
import type { JobNames } from "./queue.ts";

/** A log of the handle that `open` returns. */
export interface Queue extends JobLog {
  /** As `JobLog.work`. The handler's job always has its `key`. */
  work(consumer: string, handler: (job: WorkerJob) => unknown, options?: WorkOptions): Worker;
  /**
   * Returns one page of the unfinished and dead jobs, or those with a `key` or an `id`. Finished jobs are not listed. Its cost does
   * not depend on the number of jobs. It needs the right `read` or `consume`.
   */
  jobs(options?: JobsOptions): Promise<JobsPage>;
  /** Makes a job due now that is delayed or backing off. */
  runJob(key: string, options?: CallOptions): Promise<JobChanged>;
  /** Delivers one dead job to its consumer again, as `replay` does. */
  replayJob(key: string, options?: CallOptions): Promise<JobChanged>;
  /** Drops a job that is not running, or discards its dead letter. Other consumers keep theirs. */
  cancelJob(key: string, options?: CallOptions): Promise<JobChanged>;
}

/** The job of a handler. */
export interface WorkerJob extends RunningJob {
  readonly key: string;
  /** Redelivers the job after `afterMs`, without counting this attempt, as after a 429. `NaN` means `backoff.firstMs`. */
  postpone(afterMs: number): Promise<void>;
}

/** `waiting`: a worker could take it now. `delayed`: it is not due yet. `backing-off`: an attempt has failed, and the next is not due. */
export type JobState = "running" | "backing-off" | "delayed" | "waiting" | "dead";

export interface JobsOptions extends ReadOptions {
  /** Default: all consumers, by name. */
  readonly consumer?: string | undefined;
  /** Default: all states, in the order of `JobState`. */
  readonly state?: JobState | undefined;
  /** Only the job with this key. */
  readonly key?: string | undefined;
  /** Only the newest job that was appended with this id. Each consumer has its own. */
  readonly id?: string | undefined;
  /** The maximum number of jobs: default 100, at most 1 000. A page also ends after 1 MiB of values. */
  readonly limit?: number | undefined;
  /** The `cursor` of the previous page. */
  readonly cursor?: string | undefined;
}

export interface JobsPage {
  readonly jobs: readonly JobInfo[];
  /** Absent on the last page. Another page may have fewer jobs than `limit`, or none. */
  readonly cursor?: string;
  readonly position: Version;
}

/** A record, as the job of one consumer. Times are Unix milliseconds. */
export interface JobInfo extends LogRecord, JobNames {
  readonly key: string;
  readonly log: string;
  readonly consumer: string;
  readonly state: JobState;
  /** The number of attempts so far, including a running one. */
  readonly tries: number;
  /** When a worker may take it. Absent if it is running or dead. */
  readonly dueAtMs?: number;
  /** When the running attempt began. */
  readonly startedAtMs?: number;
  /** When it was dead-lettered. */
  readonly failedAtMs?: number;
  /** Why the latest failed attempt failed, if its worker has reported that. */
  readonly lastError?: string;
}

export interface JobChanged {
  /** False if the job's state does not allow the change. */
  readonly changed: boolean;
  /** The state in which the call found the job. Absent if it is finished, cancelled or unknown. */
  readonly state?: JobState;
  readonly position: Version;
}
