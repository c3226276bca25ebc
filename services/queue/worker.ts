/**
 * `Log.work`, for an embedded node and for the client (docs/design/services.md#workers). Its loops share one iterator, which
 * batches their takes and settlements. One timer renews all leases.
 */
import { CarillonError, type ErrorCode } from "../../core/errors.ts";
import type { Millis } from "../../core/ids.ts";
import { reworded } from "../../core/reasons.ts";
import type { Consumer, LeasedJob, Queue, RunningJob, Worker, WorkerJob, WorkOptions } from "../api.ts";
import { backoffMs, isTemporary, policies } from "../call/retry.ts";
import { suspectCrashes, triesWithoutCrashes } from "../machines/queue/crashes.ts";
import { acknowledgementOf, commitErrorOf } from "./acknowledgements.ts";
import { JobIterator, type WorkerHost } from "./consume.ts";
import { quotaRefusalIn, QuotaWait } from "./quota_wait.ts";
import { checkReplaced } from "./replaced.ts";
import type { JobAction } from "./settler.ts";
import { type Suspect, SuspectGate } from "./suspects.ts";
import { asError, reasonOf, stackOf } from "./thrown.ts";
import { exhaustedReason, parseDelay } from "./times.ts";
import { parseWork, type WorkSettings } from "./work_options.ts";

export { consume } from "./consume.ts";

/** Leases are examined this often in their duration, and renewed after a third of it. */
const checksPerLease = 10;
/** How long a stop that has timed out waits for its releases. */
const releaseWithinMs = 3_000;
const warnEveryMs = 30_000;

type Handler = (job: WorkerJob) => unknown;

export type WorkerCalls = Pick<Consumer, "take" | "settle"> & Pick<Queue, "jobs">;

/** One call of the handler. */
interface Attempt {
  readonly job: WorkerJob & LeasedJob;
  renewedAt: Millis;
  isRenewing: boolean;
  /** The handler has asked for the signal. */
  isWatching: boolean;
  /** Created on first use, since most handlers never ask for the signal. */
  abort: AbortController | null;
  /** Its latest settlement, which the handler need not have awaited. */
  settling: Promise<void> | null;
}

const attemptOf = Symbol("attempt");
/** All jobs share the getter. One for each would give each job a hidden class of its own. */
const signalProperty = {
  get(this: { readonly [attemptOf]: Attempt }): AbortSignal {
    const attempt = this[attemptOf];
    attempt.isWatching = true;
    return (attempt.abort ??= new AbortController()).signal;
  },
};

/** Throws `bad-request` or `too-large`. */
export function work(
  consumer: WorkerCalls,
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
  readonly #consumer: WorkerCalls;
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
  readonly #gate: SuspectGate;
  readonly #quotaWait: QuotaWait = new QuotaWait();
  /** The suspects that wait at the gate, and those that it has admitted and that are not settled yet. */
  readonly #suspects: Map<LeasedJob, Suspect & { readonly attempt: Attempt; isAdmitted: boolean }> =
    new Map();
  /** Cancel the time limits of the running handlers. */
  readonly #timers: Set<() => void> = new Set();
  /** How many more jobs may be requested. */
  #left: number;
  #failure: Error | null = null;
  #cancelCheck: (() => void) | null = null;
  #warnedAt: Millis = -Infinity;
  #warnedOfReplacementAt: Millis = -Infinity;
  /** Resolves `stopped` without waiting for the handlers. */
  #abandon = (): void => {};

  constructor(
    consumer: WorkerCalls,
    log: string,
    handler: Handler,
    options: WorkOptions,
    host: WorkerHost,
  ) {
    this.#consumer = consumer;
    this.#log = log;
    this.#handler = handler;
    this.#options = options;
    this.#settings = parseWork(handler, options);
    this.#host = host;
    this.#gate = SuspectGate.of(host.platform);
    this.#left = this.#settings.limit;
    const taking = {
      ...this.#settings.taking,
      countCrashes: true,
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
    this.#stopping.signal.addEventListener("abort", () => this.#releaseWaiting());
    const ended = Promise.all(loops).then(() => {
      this.#releaseWaiting();
      return this.#jobs.idle();
    });
    await Promise.race([abandoned, ended]);
    this.#cancelCheck?.();
    for (const cancel of this.#timers) cancel();
    // Handlers that were abandoned must not block the process's other workers.
    for (const job of this.#suspects.keys()) this.#leaveGate(job);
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
    while (!signal.aborted && this.#left > 0) {
      this.#left--;
      let next: IteratorResult<LeasedJob> | undefined;
      try {
        const taking = this.#jobs.next();
        if (this.#suspects.size > 0) this.#gate.admit();
        next = await taking;
      } catch (error) {
        this.#fail(error);
      }
      if (next === undefined || next.done) break;
      const job = next.value;
      const isSuspect = (job.crashes ?? 0) >= suspectCrashes;
      if (isSuspect && !this.#suspects.has(job) && !signal.aborted) {
        this.#left++;
        this.#waitAtGate(this.#hold(job));
        continue;
      }
      const attempt = isSuspect && this.#suspects.get(job)?.attempt || this.#hold(job);
      // The previous settlement has travelled with the take. This job could crash the process before it arrives.
      await settling;
      if (isSuspect && this.#mayRun(attempt)) await this.#start(attempt);
      if (!this.#mayRun(attempt)) {
        this.#left++;
        settling = this.#finish(attempt, "release", "");
      } else {
        try {
          await (this.#settings.timeLimitMs === Infinity
            ? this.#handler.call(undefined, attempt.job)
            : this.#callWithinLimit(attempt));
          settling = this.#complete(attempt);
        } catch (thrown) {
          settling = this.#retry(attempt, thrown);
        }
      }
      // Until it is settled, a crash that the next suspect causes would count against this one.
      if (isSuspect) settling = settling.then(() => this.#leaveGate(job));
    }
    await settling;
  }

  #mayRun(attempt: Attempt): boolean {
    return !this.#stopping.signal.aborted && this.#held.has(attempt) && !attempt.abort?.signal.aborted;
  }

  async #callWithinLimit(attempt: Attempt): Promise<void> {
    const { timeLimitMs } = this.#settings;
    let cancel = (): void => {};
    const exceeded = new Promise<never>((_, reject) => {
      cancel = this.#host.platform.clock.after(timeLimitMs, () => {
        const error = this.#interruption(
          attempt,
          "timeout",
          `its handler has exceeded the time limit of ${timeLimitMs} ms`,
        );
        // Before the abort, to which the handler may respond with an error that tells less.
        reject(error);
        (attempt.abort ??= new AbortController()).abort(error);
        if (attempt.abort.signal.reason === error) this.#report(error, attempt.job);
      });
    });
    this.#timers.add(cancel);
    try {
      await Promise.race([exceeded, this.#handler.call(undefined, attempt.job)]);
    } finally {
      cancel();
      this.#timers.delete(cancel);
    }
  }

  /** Its loop continues with other jobs. The gate later gives it to any loop that waits. */
  #waitAtGate(attempt: Attempt): void {
    const suspect = {
      attempt,
      isAdmitted: false,
      crashes: attempt.job.crashes!,
      concurrency: this.#settings.concurrency,
      leaseMs: this.#settings.taking.leaseMs,
      canStart: () => this.#jobs.hasWaitingLoop && !this.#stopping.signal.aborted,
      start: () => {
        suspect.isAdmitted = true;
        this.#jobs.yieldAgain(attempt.job);
      },
    };
    this.#suspects.set(attempt.job, suspect);
    this.#gate.add(suspect);
  }

  /** Once the cluster knows that a suspect runs, a crash counts against it. */
  async #start(attempt: Attempt): Promise<void> {
    try {
      await this.#jobs.settle({ id: attempt.job.id, kind: "start", more: this.#settings.taking.leaseMs });
    } catch (error) {
      if (!this.#held.has(attempt)) return;
      this.#drop(attempt);
      this.#report(asError(error), attempt.job);
    }
  }

  #leaveGate(job: LeasedJob): void {
    const suspect = this.#suspects.get(job);
    if (suspect === undefined) return;
    this.#suspects.delete(job);
    this.#gate.remove(suspect);
    this.#gate.admit();
  }

  #releaseWaiting(): void {
    for (const [job, suspect] of this.#suspects) {
      if (suspect.isAdmitted) continue;
      this.#suspects.delete(job);
      this.#gate.remove(suspect);
      // If this fails, the lease expires, and that is not counted.
      if (this.#held.has(suspect.attempt)) this.#settle(suspect.attempt, "release", "").catch(() => {});
    }
    this.#gate.admit();
  }

  #hold(taken: LeasedJob): Attempt {
    const job = taken as Attempt["job"];
    const attempt: Attempt = {
      job,
      renewedAt: this.#host.mono(),
      isRenewing: false,
      isWatching: false,
      abort: null,
      settling: null,
    };
    Object.assign(job, {
      done: () => this.#settle(attempt, "done", ""),
      retry: async (afterMs?: number, reason?: string) =>
        await this.#settle(attempt, ...this.#ownRetry(job, parseDelay(afterMs), reason)),
      postpone: async (afterMs: number) =>
        await this.#settle(attempt, "postpone", this.#postponement(afterMs)),
      release: () => this.#settle(attempt, "release", ""),
      fail: (reason: string) => this.#settle(attempt, "fail", reason),
    });
    Object.defineProperty(job, attemptOf, { value: attempt });
    Object.defineProperty(job, "signal", signalProperty);
    this.#held.add(attempt);
    this.#checkLater();
    return attempt;
  }

  /** Handlers compute it from a Retry-After header, which may be absent or in the past. A refusal would cost the attempt. */
  #postponement(afterMs: number): number {
    const ms = Number(afterMs ?? NaN);
    return Number.isNaN(ms) ? this.#settings.backoff.firstMs : parseDelay(Math.max(0, ms));
  }

  /** A take that counts crashes leaves the last attempt to the worker. The reason is that of the other takes. */
  #ownRetry(job: RunningJob, afterMs: number, reason: string | undefined): Action {
    if (triesWithoutCrashes(job) < this.#settings.taking.maxTries) return ["retry", afterMs, reason];
    return ["fail", exhaustedReason(job.tries, reason)];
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
    if (!this.#held.has(attempt)) return await attempt.settling?.catch(() => {});
    const { job, abort, isWatching } = attempt;
    if (isWatching && abort!.signal.aborted) return await this.#retry(attempt, abort!.signal.reason);
    if (committing === undefined) return await this.#finish(attempt, "done", "");
    const refusal = quotaRefusalIn(commitErrorOf(job));
    if (refusal !== undefined) return await this.#retry(attempt, refusal);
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
    const refusal = this.#held.has(attempt) ? quotaRefusalIn(thrown) : undefined;
    if (refusal !== undefined) {
      const { afterMs, error } = this.#quotaWait.next(refusal, this.#host.mono());
      this.#report(error, job);
      return this.#finish(attempt, "postpone", afterMs);
    }
    const error = asError(thrown);
    // A handler that ends because its signal has aborted tells nothing new.
    const isAbort = abort?.signal.aborted && [error, error.cause].includes(abort.signal.reason);
    if (!isAbort) this.#report(error, job);
    const reason = reasonOf(error);
    const tries = triesWithoutCrashes(job);
    if (tries >= maxTries) return this.#finish(attempt, "fail", reason, undefined, stackOf(thrown));
    const afterMs = backoffMs(backoff, Math.min(tries - 1, 64), this.#host.platform.entropy());
    return this.#finish(attempt, "retry", Math.ceil(afterMs), reason);
  }

  /** Settles the job, unless it is settled or lost. After an error, its lease expires. */
  async #finish(attempt: Attempt, ...action: Action): Promise<void> {
    const committing = this.#dropIfAcknowledged(attempt);
    if (committing !== undefined) await committing;
    try {
      if (this.#held.has(attempt)) await this.#settle(attempt, ...action);
      else await attempt.settling?.catch(() => {});
    } catch (error) {
      this.#report(asError(error), attempt.job);
    }
  }

  #settle(attempt: Attempt, ...[kind, more, reason, stack]: Action): Promise<void> {
    const { job } = attempt;
    const action = { id: job.id, kind, more, reason, stack };
    const wasHeld = this.#held.delete(attempt);
    return attempt.settling =
      (kind === "retry" || kind === "postpone") && wasHeld && job.appendedId !== undefined
        ? this.#checkThenSettle(job, action)
        : this.#jobs.settle(action);
  }

  /** Afterwards, a replacement would drop the job, and look the same. */
  async #checkThenSettle(job: RunningJob, action: JobAction): Promise<void> {
    const limits = { after: this.#host.platform.clock.after, leaseMs: this.#settings.taking.leaseMs };
    const replaced = await checkReplaced(this.#consumer.jobs, job, limits);
    await this.#jobs.settle(action);
    if (replaced === null) return;
    if (this.#options.onError !== undefined) return this.#report(replaced, job);
    // The handler's error has just used up the other warning.
    if (this.#host.mono() - this.#warnedOfReplacementAt < warnEveryMs) return;
    this.#warnedOfReplacementAt = this.#host.mono();
    this.#warn(`got an error: ${replaced.message}`);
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
    const error = this.#interruption(attempt, code, why);
    (attempt.abort ??= new AbortController()).abort(error);
    return error;
  }

  #interruption({ job: { offset, id } }: Attempt, code: ErrorCode, why: string): CarillonError {
    return new CarillonError(code, `Cannot continue record ${offset} of log "${this.#log}": ${why}`, {
      facts: { log: this.#log, job: id },
    });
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
      this.#warn(`got an error${where}: ${error.message || reasonOf(error)}. Pass onError to see all errors`);
    }
  }

  #warn(text: string): void {
    this.#host.activities.warn(`A worker of log "${this.#log}" ${text}`);
  }
}

type Action = [
  kind: JobAction["kind"],
  more: JobAction["more"],
  reason?: string | undefined,
  stack?: string | undefined,
];
