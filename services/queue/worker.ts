/**
 * `Log.work`, for an embedded node and for the client (docs/design/services.md#workers). Its loops share one iterator, which
 * batches their takes and settlements. One timer renews all leases.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Millis } from "../../core/ids.ts";
import { reworded } from "../../core/reasons.ts";
import type { Consumer, Job, RunningJob, Worker, WorkOptions } from "../api.ts";
import { backoffMs, isTemporary, policies } from "../call/retry.ts";
import { acknowledgementOf } from "./acknowledgements.ts";
import { JobIterator, type WorkerHost } from "./consume.ts";
import type { JobAction } from "./settler.ts";
import { parseDelay } from "./times.ts";
import { parseWork, type WorkSettings } from "./work_options.ts";

export { consume } from "./consume.ts";

/** Leases are examined this often in their duration, and renewed after a third of it. */
const checksPerLease = 10;
/** How long a stop that has timed out waits for its releases. */
const releaseWithinMs = 3_000;
const warnEveryMs = 30_000;
const causesMax = 4;
const reasonLengthMax = 1_000;

type Handler = (job: RunningJob) => unknown;

/** One call of the handler. */
interface Attempt {
  readonly job: RunningJob;
  renewedAt: Millis;
  isRenewing: boolean;
  /** The handler has asked for the signal. */
  isWatching: boolean;
  /** Created on first use, since most handlers never ask for the signal. */
  abort: AbortController | null;
}

/** Throws `bad-request` or `too-large`. */
export function work(
  consumer: Pick<Consumer, "take" | "settle">,
  log: string,
  handler: Handler,
  options: WorkOptions,
  host: WorkerHost,
): Worker {
  const worker = new JobWorker(consumer, log, handler, options, host);
  return {
    stopped: worker.stopped,
    stop: (options) => worker.stop(options?.timeoutMs),
    [Symbol.asyncDispose]: () => worker.stop(),
  };
}

class JobWorker {
  readonly stopped: Promise<void>;
  readonly #log: string;
  readonly #handler: Handler;
  readonly #options: WorkOptions;
  readonly #settings: WorkSettings;
  readonly #host: WorkerHost;
  readonly #jobs: JobIterator;
  /** Aborted when no more jobs are wanted. */
  readonly #stopping: AbortController = new AbortController();
  /** The attempts whose leases this worker still has to renew, and to settle. */
  readonly #held: Set<Attempt> = new Set();
  /** How many more jobs may be requested. */
  #left: number;
  #failure: Error | null = null;
  #cancelCheck: (() => void) | null = null;
  #warnedAt: Millis = -Infinity;
  /** Resolves `stopped` without waiting for the handlers. */
  #abandon = (): void => {};

  constructor(
    consumer: Pick<Consumer, "take" | "settle">,
    log: string,
    handler: Handler,
    options: WorkOptions,
    host: WorkerHost,
  ) {
    this.#log = log;
    this.#handler = handler;
    this.#options = options;
    this.#settings = parseWork(handler, options);
    this.#host = host;
    this.#left = this.#settings.limit;
    const taking = {
      ...this.#settings.taking,
      signal: this.#stopping.signal,
      onError: (error: Error) => this.#report(error),
    };
    this.#jobs = new JobIterator(consumer, log, taking, host, policies.jobs);
    this.stopped = this.#run();
    // The error has been reported. One queue that is deleted must not end a process that serves many.
    this.stopped.catch(() => {});
  }

  async stop(timeoutMs: number = Infinity): Promise<void> {
    const { clock } = this.#host.platform;
    let cancel = (): void => {};
    if (timeoutMs !== Infinity) {
      cancel = clock.after(parseDelay(timeoutMs, "timeoutMs"), () => {
        cancel = clock.after(releaseWithinMs, this.#abandon);
        for (const attempt of this.#held) {
          // If this fails, the job is already finished, or its lease expires.
          this.#settle(attempt, "release", "").catch(() => {});
          this.#abort(attempt, "cancelled", "its worker was stopped");
        }
        void this.#jobs.idle().then(this.#abandon);
      });
    }
    this.#stopping.abort();
    await this.stopped.catch(() => {});
    cancel();
  }

  async #run(): Promise<void> {
    const { signal } = this.#options;
    const stop = (): void => this.#stopping.abort();
    signal?.addEventListener("abort", stop);
    if (signal?.aborted) stop();
    const unregister = this.#host.activities.add(() => this.#close());
    const abandoned = new Promise<void>((resolve) => this.#abandon = resolve);
    const loops = Array.from({ length: this.#settings.concurrency }, () => this.#loop());
    await Promise.race([abandoned, Promise.all(loops).then(() => this.#jobs.idle())]);
    this.#cancelCheck?.();
    unregister();
    signal?.removeEventListener("abort", stop);
    if (this.#failure !== null) throw this.#failure;
  }

  /** The iterator ends the leases. */
  #close(): void {
    this.#stopping.abort();
    for (const attempt of this.#held) {
      this.#held.delete(attempt);
      this.#abort(attempt, "closed", "close() was called");
    }
    void this.#jobs.idle().then(this.#abandon);
  }

  async #loop(): Promise<void> {
    const { signal } = this.#stopping;
    let settling: Promise<void> | undefined;
    while (!signal.aborted && this.#left-- > 0) {
      let next: IteratorResult<Job> | undefined;
      try {
        next = await this.#jobs.next();
      } catch (error) {
        this.#fail(error);
      }
      if (next === undefined || next.done) break;
      const attempt = this.#hold(next.value);
      // The previous settlement has travelled with the take. This job could crash the process before it arrives.
      await settling;
      if (signal.aborted || !this.#held.has(attempt) || attempt.abort?.signal.aborted) {
        this.#left++;
        settling = this.#finish(attempt, "release", "");
        continue;
      }
      try {
        await this.#handler.call(undefined, attempt.job);
        settling = this.#complete(attempt);
      } catch (thrown) {
        settling = this.#retry(attempt, thrown);
      }
    }
    await settling;
  }

  #hold(taken: Job): Attempt {
    const job = taken as RunningJob;
    const attempt: Attempt = {
      job,
      renewedAt: this.#host.mono(),
      isRenewing: false,
      isWatching: false,
      abort: null,
    };
    Object.assign(job, {
      done: () => this.#settle(attempt, "done", ""),
      retry: async (afterMs?: number, reason?: string) =>
        await this.#settle(attempt, "retry", parseDelay(afterMs), reason),
      release: () => this.#settle(attempt, "release", ""),
      fail: (reason: string) => this.#settle(attempt, "fail", reason),
    });
    Object.defineProperty(job, "signal", {
      get() {
        attempt.isWatching = true;
        return (attempt.abort ??= new AbortController()).signal;
      },
    });
    this.#held.add(attempt);
    this.#checkLater();
    return attempt;
  }

  /** Waits for the transaction that acknowledges the job. Undefined if there is none. */
  #dropIfAcknowledged(attempt: Attempt): Promise<void> | undefined {
    return acknowledgementOf(attempt.job)?.then((isDone) => isDone ? this.#drop(attempt) : undefined);
  }

  #drop(attempt: Attempt): void {
    this.#held.delete(attempt);
    this.#jobs.forget(attempt.job.id);
  }

  /** A handler may also return because its transaction has failed, or because its signal has aborted. */
  async #complete(attempt: Attempt): Promise<void> {
    const committing = this.#dropIfAcknowledged(attempt);
    if (committing !== undefined) await committing;
    if (!this.#held.has(attempt)) return;
    const { job, abort, isWatching } = attempt;
    if (isWatching && abort!.signal.aborted) return await this.#retry(attempt, abort!.signal.reason);
    if (committing === undefined) return await this.#finish(attempt, "done", "");
    const why = "the transaction with its done() is not known to have committed";
    const message = `Cannot acknowledge record ${job.offset} of log "${this.#log}": ${why}`;
    await this.#retry(
      attempt,
      new CarillonError("check-failed", message, { facts: { log: this.#log, job: job.id } }),
    );
  }

  #retry(attempt: Attempt, thrown: unknown): Promise<void> {
    const { job, abort } = attempt;
    const { taking: { maxTries }, backoff } = this.#settings;
    const error = asError(thrown);
    // A handler that ends because its signal has aborted tells nothing new.
    const isAbort = abort?.signal.aborted && [error, error.cause].includes(abort.signal.reason);
    if (!isAbort) this.#report(error, job);
    const reason = reasonOf(error);
    if (job.tries >= maxTries) return this.#finish(attempt, "fail", reason);
    const afterMs = backoffMs(backoff, Math.min(job.tries - 1, 64), this.#host.platform.entropy());
    return this.#finish(attempt, "retry", Math.ceil(afterMs), reason);
  }

  /** Settles the job, unless it is settled or lost. After an error, its lease expires. */
  async #finish(attempt: Attempt, ...action: Action): Promise<void> {
    const committing = this.#dropIfAcknowledged(attempt);
    if (committing !== undefined) await committing;
    try {
      if (this.#held.has(attempt)) await this.#settle(attempt, ...action);
    } catch (error) {
      this.#report(asError(error), attempt.job);
    }
  }

  #settle(attempt: Attempt, ...[kind, more, reason]: Action): Promise<void> {
    this.#held.delete(attempt);
    return this.#jobs.settle({ id: attempt.job.id, kind, more, reason });
  }

  #checkLater(): void {
    const { leaseMs } = this.#settings.taking;
    const everyMs = leaseMs / checksPerLease;
    this.#cancelCheck ??= this.#host.platform.clock.after(Math.ceil(everyMs), () => {
      this.#cancelCheck = null;
      const now = this.#host.mono();
      for (const attempt of this.#held) {
        const ageMs = now - attempt.renewedAt;
        // Renewals continue, for a handler that ignores its signal: the job may not have been redelivered.
        if (
          ageMs + everyMs >= leaseMs && this.#options.abortOnOutage !== false &&
          !attempt.abort?.signal.aborted
        ) {
          this.#report(
            this.#abort(attempt, "timeout", "its lease could not be renewed in time"),
            attempt.job,
          );
        }
        if (ageMs + everyMs > leaseMs / 3 && !attempt.isRenewing) void this.#renew(attempt, now);
      }
      if (this.#held.size > 0) this.#checkLater();
    });
  }

  async #renew(attempt: Attempt, now: Millis): Promise<void> {
    attempt.isRenewing = true;
    void this.#dropIfAcknowledged(attempt);
    try {
      await this.#jobs.settle({ id: attempt.job.id, kind: "extend", more: this.#settings.taking.leaseMs });
      attempt.renewedAt = now;
    } catch (error) {
      await this.#dropIfAcknowledged(attempt);
      if (!this.#held.has(attempt) || isTemporary(error, policies.jobs)) return;
      this.#drop(attempt);
      (attempt.abort ??= new AbortController()).abort(error);
      this.#report(asError(error), attempt.job);
    } finally {
      attempt.isRenewing = false;
    }
  }

  #abort(attempt: Attempt, code: "cancelled" | "closed" | "timeout", why: string): CarillonError {
    const { offset, id } = attempt.job;
    const error = new CarillonError(code, `Cannot continue record ${offset} of log "${this.#log}": ${why}`, {
      facts: { log: this.#log, job: id },
    });
    (attempt.abort ??= new AbortController()).abort(error);
    return error;
  }

  /** A take has failed for good. The running jobs may still finish. */
  #fail(error: unknown): void {
    if (this.#stopping.signal.aborted) return;
    this.#stopping.abort();
    // Advice on repeating a write is of no use here: a lost take only redelivers its jobs.
    const isUnknown = error instanceof CarillonError && error.outcome !== "none";
    this.#failure = isUnknown ? reworded(error, { remark: "" }) : asError(error);
    if (this.#options.onError !== undefined) this.#report(this.#failure);
    else this.#warn(`has stopped: ${this.#failure.message}`);
  }

  #report(error: Error, job?: RunningJob): void {
    const { onError } = this.#options;
    if (onError !== undefined) {
      (async () => await onError(error, job))().catch((thrown: unknown) =>
        this.#warn(`got an error from its onError: ${asError(thrown).message}`)
      );
    } else if (this.#host.mono() - this.#warnedAt >= warnEveryMs) {
      this.#warnedAt = this.#host.mono();
      const where = job === undefined ? "" : ` in attempt ${job.tries} of record ${job.offset}`;
      this.#warn(`got an error${where}: ${error.message}. Pass onError to see all errors`);
    }
  }

  #warn(text: string): void {
    this.#host.activities.warn(`A worker of log "${this.#log}" ${text}`);
  }
}

type Action = [kind: JobAction["kind"], more: JobAction["more"], reason?: string | undefined];

/** With its causes, since a message such as "fetch failed" tells nothing. They may form a cycle. */
function reasonOf(error: Error): string {
  let reason = String(error.message || error.name);
  for (let { cause } = error, left = causesMax; cause instanceof Error && left-- > 0; { cause } = cause) {
    const text = String(cause.message || (cause as { code?: unknown }).code || cause.name);
    if (!reason.includes(text)) reason += `: ${text}`;
  }
  return reason.slice(0, reasonLengthMax);
}

/** A handler may throw anything, also an error of another realm, or an object that has no text. */
function asError(thrown: unknown): Error {
  if (thrown instanceof Error) return thrown;
  try {
    const text = typeof thrown === "object"
      ? (thrown as Error | null)?.message ?? JSON.stringify(thrown)
      : thrown;
    return new Error(String(text), { cause: thrown });
  } catch {
    return new Error("the handler has thrown an object that is not an Error", { cause: thrown });
  }
}
