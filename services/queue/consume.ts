/**
 * The iterator of `consume`, for an embedded node and for the client. It fetches one record per waiting loop
 * and never prefetches, so an attempt is counted only for a record that a handler has received.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Millis } from "../../core/ids.ts";
import type {
  ConsumeOptions,
  Consumer,
  Job,
  LeasedJob,
  Settled,
  Settlement,
  Taken,
  TakeOptions,
} from "../api.ts";
import type { Activities } from "../call/activities.ts";
import { parseCount } from "../call/arguments/parse.ts";
import { policies, retry, type RetryHost, type RetryPolicy } from "../call/retry.ts";
import { openMax } from "../machines/queue/consumer.ts";
import { awaitsDeadLetterLog } from "./dead_letter_wait.ts";
import type { FailuresOptions } from "./options.ts";
import { type JobAction, Settler } from "./settler.ts";
import { leaseMsDefault, parseDelay, parseLease, recordsMax } from "./times.ts";

const batchDefault = 100;
const waitMs = 20_000;
/** After the caller's signal aborts, a settlement is abandoned once its back-off totals this long. */
const shutdownMs = 30_000;
/** A failed job that cannot be dead-lettered yet returns to the queue for this long. */
const postponeMs = 10_000;

type Options = ConsumeOptions & Pick<TakeOptions, "countCrashes">;
type Next = IteratorResult<LeasedJob, undefined>;

interface Caller {
  readonly resolve: (next: Next) => void;
  readonly reject: (error: unknown) => void;
}

const end: Next = { done: true, value: undefined };

/** What a worker needs from its embedded node or client. */
export interface WorkerHost {
  readonly platform: RetryHost;
  readonly mono: () => Millis;
  readonly activities: Activities;
  /** The program has closed it. This is permanent, unlike the shutdown of a remote node. */
  readonly isClosed: boolean;
}

export function consume(
  consumer: Pick<Consumer, "take" | "settle">,
  log: string,
  options: ConsumeOptions,
  host: WorkerHost,
): AsyncIterableIterator<LeasedJob> {
  return new JobIterator(consumer, log, options, host, policies.worker);
}

export class JobIterator implements AsyncIterableIterator<LeasedJob> {
  readonly #consumer: Pick<Consumer, "take" | "settle">;
  readonly #log: string;
  readonly #options: Options;
  readonly #host: WorkerHost;
  readonly #policy: RetryPolicy;
  readonly #settler: Settler;
  /** Aborted when no more records are wanted, and when the client is closed, respectively. */
  readonly #stop: AbortController = new AbortController();
  readonly #closing: AbortController = new AbortController();
  /** The loops that are waiting for a job, and their peak number. */
  readonly #callers: Caller[] = [];
  #loops = 0;
  /** The ids of the jobs that were yielded but not settled, oldest first. */
  readonly #unsettled: Set<string> = new Set();
  /** A job that must run alone. Fetching is paused until `over` resolves. */
  #isolated: { readonly id: string; readonly over: Promise<void>; readonly end: () => void } | null = null;
  #fetching: Promise<void> | null = null;
  #generation: number | undefined;
  /** A take has succeeded, so the consumer has existed. A new one would repeat all finished jobs. */
  #mustExist = false;
  #isOver = false;
  #unregister: (() => void) | null = null;

  constructor(
    consumer: Pick<Consumer, "take" | "settle">,
    log: string,
    options: Options,
    host: WorkerHost,
    policy: RetryPolicy,
  ) {
    this.#consumer = consumer;
    this.#log = log;
    this.#options = options;
    this.#host = host;
    this.#policy = policy;
    this.#settler = new Settler(log, (settlement) => this.#send(settlement));
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<Next> {
    if (this.#isOver) return Promise.resolve(end);
    return new Promise((resolve, reject) => {
      this.#callers.push({ resolve, reject });
      // If all loops are waiting again, the isolated job has been abandoned.
      if (this.#callers.length >= this.#loops) this.#isolated?.end();
      this.#loops = Math.max(this.#loops, this.#callers.length);
      this.#fetching ??= this.#fetchAll();
      this.#track();
    });
  }

  async return(): Promise<Next> {
    this.#isOver = true;
    this.#stopTaking();
    await this.#fetching;
    return end;
  }

  get hasWaitingLoop(): boolean {
    return this.#callers.length > 0;
  }

  /** Gives a waiting loop a job that was yielded before, and has been set aside. */
  yieldAgain(job: LeasedJob): void {
    this.#callers.shift()!.resolve({ done: false, value: job });
  }

  #stopTaking(): void {
    this.#stop.abort();
    this.#isolated?.end();
  }

  async #fetchAll(): Promise<void> {
    const { signal } = this.#options;
    const stopTaking = (): void => this.#stopTaking();
    signal?.addEventListener("abort", stopTaking);
    if (signal?.aborted) stopTaking();
    try {
      do {
        // The await also lets loops that call `next` in the same tick join this request.
        await this.#isolated?.over;
        this.#yieldJobs(await this.#take());
        // The handlers start first, so that they do not wait while the next request is built.
        await null;
      } while (this.#callers.length > 0);
    } catch (error) {
      if (!this.#isOver) {
        // `yieldAgain` has served all loops. The next take meets the error again.
        if (this.#callers.length === 0) return;
        this.#callers.shift()!.reject(this.#host.activities.isClosing ? this.#closed() : error);
      }
      this.#isOver = true;
      for (const { resolve } of this.#callers.splice(0)) resolve(end);
    } finally {
      signal?.removeEventListener("abort", stopTaking);
      this.#fetching = null;
      this.#track();
    }
  }

  #retrying<T>(
    signal: AbortSignal,
    givesUp: (pausedMs: number) => boolean,
    work: () => Promise<T>,
  ): Promise<T> {
    return retry(this.#host.platform, this.#policy, work, {
      signal,
      givesUp: (_, pausedMs) => this.#host.isClosed || givesUp(pausedMs),
      onError: this.#options.onError,
    });
  }

  #take(): Promise<Taken | null> {
    const { batch, signal: _, onError: __, ...handing } = this.#options;
    const { signal } = this.#stop;
    const most = parseCount(batch, batchDefault, recordsMax, "batch");
    return this.#retrying<Taken | null>(signal, () => false, () => {
      if (this.#host.activities.isClosing) this.#stopTaking();
      if (signal.aborted) {
        throw new CarillonError("cancelled", "Cannot continue this stream: it was cancelled");
      }
      if (this.#callers.length === 0) return Promise.resolve(null);
      return this.#consumer.take({
        ...handing,
        limit: Math.min(most, this.#callers.length),
        // The first take may create the consumer, so it must not last.
        waitMs: this.#mustExist ? waitMs : 0,
        mustExist: this.#mustExist,
        signal,
        ...(this.#generation === undefined ? {} : { generation: this.#generation }),
      });
    });
  }

  #yieldJobs(taken: Taken | null): void {
    if (taken === null) return;
    const { jobs, isolated, generation } = taken;
    this.#mustExist = true;
    this.#generation ??= generation;
    if (isolated && jobs.length > 0 && this.#loops > 1 && !this.#stop.signal.aborted) this.#isolate(jobs[0]!);
    for (const job of jobs) {
      if (this.#callers.length === 0) {
        // `yieldAgain` has served its loop meanwhile. If this fails, the lease expires.
        this.settle({ id: job.id, kind: "release", more: "" }).catch(() => {});
        continue;
      }
      this.#unsettled.add(job.id);
      this.#callers.shift()!.resolve({ done: false, value: this.#leased(job) });
    }
    // Bounds the memory used for jobs that the program abandons.
    for (const id of this.#unsettled) {
      if (this.#unsettled.size <= openMax) break;
      this.#unsettled.delete(id);
    }
  }

  /** The job may kill this process, so no others are started while it runs, for at most one lease. */
  #isolate({ id }: Job): void {
    let resume = (): void => {};
    const over = new Promise<void>((resolve) => resume = resolve);
    const end = (): void => {
      cancel();
      this.#isolated = null;
      resume();
    };
    const cancel = this.#host.platform.clock.after(this.#options.leaseMs ?? leaseMsDefault, end);
    this.#isolated = { id, over, end };
  }

  /** Durations are validated here, because an invalid one would fail a settlement shared with other jobs. */
  #leased(job: Job): LeasedJob {
    const { id } = job;
    return Object.assign(job, {
      done: () => this.settle({ id, kind: "done", more: "" }),
      retry: async (afterMs?: number) => await this.settle({ id, kind: "retry", more: parseDelay(afterMs) }),
      release: () => this.settle({ id, kind: "release", more: "" }),
      fail: (reason: string) => this.settle({ id, kind: "fail", more: reason }),
      extend: async (ms = this.#options.leaseMs) =>
        await this.settle({ id, kind: "extend", more: parseLease(ms) }),
    });
  }

  /** Resolves when no request is in progress. */
  async idle(): Promise<void> {
    while (this.#fetching ?? this.#settler.busy) await (this.#fetching ?? this.#settler.busy);
  }

  /** For a job that has ended without a settlement. */
  forget(id: string): void {
    this.#unsettled.delete(id);
    if (this.#isolated?.id === id) this.#isolated.end();
    this.#track();
  }

  async settle(action: JobAction): Promise<void> {
    const isFinal = action.kind !== "extend" && action.kind !== "start";
    if (isFinal) this.#unsettled.delete(action.id);
    try {
      await this.#settler.add(action);
    } finally {
      if (isFinal && this.#isolated?.id === action.id) this.#isolated.end();
      void Promise.resolve(this.#settler.busy).then(() => this.#track());
    }
  }

  /** Settling is idempotent, so it is retried even if it may have been applied. */
  #send(settlement: Settlement): Promise<Settled> {
    const { signal, onError } = this.#options;
    const { failures, failuresMustExist }: FailuresOptions = this.#options;
    const named = failures === undefined ? {} : { failures, ...failuresMustExist && { failuresMustExist } };
    const givesUp = (pausedMs: number): boolean => signal?.aborted === true && pausedMs > shutdownMs;
    return this.#retrying(
      this.#closing.signal,
      givesUp,
      () =>
        this.#consumer.settle({ ...settlement, ...named }).catch(
          (error) => {
            if (!awaitsDeadLetterLog(error)) throw error;
            onError?.(error);
            const { fail, stack: _, ...why } = settlement;
            const kind = "quota" in error.facts ? "postpone" : "retry";
            return this.#consumer.settle({ ...why, [kind]: fail!, afterMs: postponeMs });
          },
        ),
    );
  }

  /** Keeps the iterator registered for `close()` while it is fetching or holds jobs. */
  #track(): void {
    if (this.#fetching !== null || this.#settler.busy !== null || this.#unsettled.size > 0) {
      this.#unregister ??= this.#host.activities.add(() => this.#close());
      return;
    }
    this.#unregister?.();
    this.#unregister = null;
  }

  /**
   * Expires the leases of unsettled jobs. They are not released: a handler that throws closes its client too,
   * and that attempt must count. A lease that cannot be shortened runs out normally.
   */
  async #close(): Promise<void> {
    this.#closing.abort();
    this.#stopTaking();
    await this.#fetching;
    const ids = [...this.#unsettled];
    this.#unsettled.clear();
    await Promise.allSettled(ids.map((id) => this.#settler.add({ id, kind: "extend", more: 1 })));
    await this.#settler.busy;
  }

  #closed(): CarillonError {
    return new CarillonError("closed", `Cannot take records of log "${this.#log}": close() was called`);
  }
}
