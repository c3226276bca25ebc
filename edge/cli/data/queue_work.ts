/**
 * carillon queue work: runs a command for each record. Only the command's own failure counts as an attempt: the record
 * is released if the command cannot be started, or is stopped together with the worker.
 */
import { CarillonError } from "../../../core/errors.ts";
import { reworded } from "../../../core/reasons.ts";
import type { Carillon, JobLog, Log, RunningJob } from "../../../services/api.ts";
import { sleep } from "../../../services/call/activities.ts";
import { isTemporary, policies } from "../../../services/call/retry.ts";
import { awaitsDeadLetterLog } from "../../../services/queue/dead_letter_wait.ts";
import { reportsReplacement } from "../../../services/queue/replaced.ts";
import { triesWithoutCrashes } from "../../../services/machines/queue/crashes.ts";
import { leaseMsDefault, msMax, triesDefault } from "../../../services/queue/times.ts";
import { backoffDefault } from "../../../services/queue/work_options.ts";
import {
  endByInterrupt,
  onStopSignals,
  type Program,
  type ProgramEnd,
  startProgram,
  statusOf,
  type StopSignal,
} from "../../runtime/program.ts";
import { hasCode } from "../../util/errors.ts";
import { later } from "../../util/timer.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { word } from "../failure.ts";

/** When a lease is lost, another worker may already have the record, so the usual grace time is too long. */
const killAfterLossMs = 2_000;
/** A terminal or supervisor also signals the command, whose exit may be seen this long before our own signal. */
const signalLagMs = 250;
const stopStatuses: readonly number[] = ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT"].map(statusOf);
/** After a signal, the worker waits this long for a cluster that does not respond. */
const shutdownMs = 5_000;
/** Interval at which an ongoing outage is reported again. */
const remindMs = 30_000;

interface Settings {
  readonly log: string;
  readonly command: readonly [string, ...string[]];
  readonly consumer: string;
  readonly leaseMs: number;
  readonly maxTries: number;
  readonly parallel: number;
  readonly retryMs: number;
  readonly killAfterMs: number | undefined;
  readonly timeLimitMs: number | undefined;
  readonly failures: string | undefined;
  readonly count: number;
}

export async function work(call: Call): Promise<number> {
  const [log, ...command] = call.operands as [string, string, ...string[]];
  const settings: Settings = {
    log,
    command,
    consumer: call.text("as") ?? call.fail("specify the name of the consumer with --as NAME"),
    leaseMs: call.duration("lease", { minMs: 1, maxMs: msMax }) ?? leaseMsDefault,
    maxTries: call.number("max-tries", { max: 65_534 }) ?? triesDefault,
    parallel: call.number("parallel", { min: 1, max: 1_000 }) ?? 1,
    retryMs: call.duration("retry-after", { maxMs: msMax }) ?? backoffDefault.firstMs,
    killAfterMs: call.duration("kill-after"),
    timeLimitMs: call.duration("time-limit", { minMs: 1 }),
    failures: call.text("failures"),
    count: call.number("count", { min: 1 }) ?? Infinity,
  };
  let wasCtrlC = false;
  const status = await withNode(call, async (carillon) => {
    const worker = new Worker(call, carillon, settings);
    const off = onStopSignals((signal, fromKeyboard) => {
      wasCtrlC ||= fromKeyboard && signal === "SIGINT";
      worker.signal(signal, fromKeyboard);
    });
    return await worker.run().finally(off);
  });
  if (wasCtrlC) await endByInterrupt();
  return status;
}

class Worker {
  readonly #call: Call;
  readonly #carillon: Carillon;
  readonly #settings: Settings;
  /** Aborted when no more records are wanted. */
  readonly #stop: AbortController = new AbortController();
  readonly #running: Set<Program> = new Set();
  /** The first error for which a record could not be settled or renewed. */
  #failure: Error | null = null;
  #stoppedBy: StopSignal | null = null;
  /** The exit status of a command that could not be started. */
  #startStatus: number | null = null;
  #reportedAt = -Infinity;
  /** How often failed jobs have returned to the queue, because the dead-letter log could not be created. */
  #postponements = 0;
  #cancelShutdown = (): void => {};

  constructor(call: Call, carillon: Carillon, settings: Settings) {
    this.#call = call;
    this.#carillon = carillon;
    this.#settings = settings;
  }

  /** Resolves to the exit code. After an error, the commands that have begun still finish. */
  async run(): Promise<number> {
    const { consumer, leaseMs, maxTries, parallel, failures, count } = this.#settings;
    const log = this.#carillon.log(this.#settings.log) as JobLog;
    await this.#warnIfLate(log);
    await log.work(consumer, (job) => this.#work(job), {
      leaseMs,
      maxTries,
      concurrency: parallel,
      limit: count,
      abortOnOutage: false,
      signal: this.#stop.signal,
      onError: (error, job) => this.#onError(error, job),
      ...(failures === undefined ? {} : { failures }),
    }).stopped.catch((error: unknown) => {
      // The exit code tells why it has stopped. Whether an earlier take was applied is of no use to a script.
      throw error instanceof CarillonError ? reworded(error, {}, { outcome: "none" }) : error;
    }).finally(() => this.#cancelShutdown());
    if (this.#failure !== null) throw this.#failure;
    // Supervisors request a graceful shutdown with SIGTERM, so it is not a failure.
    const isFine = this.#stoppedBy === null || this.#stoppedBy === "SIGTERM";
    return this.#startStatus ?? (isFine ? exits.fine : statusOf(this.#stoppedBy!));
  }

  /** Forwards the signal, unless the terminal already did. A second Ctrl-C kills the commands. */
  signal(signal: StopSignal, fromKeyboard: boolean): void {
    const isRepeated = this.#stoppedBy !== null && fromKeyboard;
    this.#stoppedBy ??= signal;
    this.#stop.abort();
    for (const program of this.#running) {
      if (isRepeated) program.stop("SIGTERM", 0);
      else if (!fromKeyboard) program.stop(signal);
    }
    this.#limitShutdown();
  }

  #limitShutdown(): void {
    if (this.#stoppedBy === null || this.#running.size > 0) return;
    this.#cancelShutdown();
    this.#cancelShutdown = later(shutdownMs, () => void this.#carillon.close());
  }

  #onError(error: Error, job: RunningJob | undefined): void {
    if (job === undefined) {
      if (awaitsDeadLetterLog(error)) this.#postponements++;
      if (isTemporary(error, policies.jobs)) this.#reportOutage(error);
    } else if (reportsReplacement(error)) {
      void this.#note(job, "warning: it was replaced or cancelled while it ran, and will still be retried");
    } else if (hasCode(error, "check-failed")) {
      void this.#note(job, "the lease was lost, so another worker may get the record; continuing");
    } else {
      this.#failure ??= error;
      this.#stop.abort();
    }
  }

  /** It settles failures itself, to report what has become of each. */
  async #work(job: RunningJob): Promise<void> {
    const { maxTries, retryMs, timeLimitMs } = this.#settings;
    const end = await this.#execute(job);
    if (job.signal.aborted) return;
    if (end.leftProcesses) await this.#note(job, "the command left processes running, which were stopped");
    if (end.status === 0 && !end.isLate) return;
    if (end.startError !== null) {
      await this.#cannotStart(end);
      return await job.release();
    }
    if (stopStatuses.includes(end.status) && !end.isLate) await sleep(later, signalLagMs, this.#stop.signal);
    if (this.#stoppedBy !== null && !end.isLate) {
      await job.release();
      return await this.#note(job, "the command was interrupted; this attempt does not count");
    }
    const trouble = end.isLate
      ? `the command exceeded the time limit of ${timeLimitMs! / 1_000} s`
      : end.signal === null
      ? `the command ended with ${end.status}`
      : `the command was ended by ${end.signal}`;
    if (maxTries > 0 && triesWithoutCrashes(job) >= maxTries) {
      const before = this.#postponements;
      await job.fail(trouble);
      const fate = this.#postponements === before
        ? "moved to the dead-letter log"
        : "it stays in the queue until its dead letter can be written";
      return await this.#note(job, `${trouble}; ${fate}`);
    }
    const afterMs = Math.min(
      retryMs * 2 ** Math.min(triesWithoutCrashes(job) - 1, 32),
      Math.max(retryMs, backoffDefault.lastMs),
    );
    await job.retry(afterMs, trouble);
    await this.#note(job, `${trouble}; retrying in ${afterMs / 1_000} s`);
  }

  /**
   * Stops the command if the lease is lost, or at its time limit. With the worker's own `timeLimitMs`, the retry could begin
   * before the command has ended.
   */
  async #execute(job: RunningJob): Promise<ProgramEnd & { readonly isLate: boolean }> {
    const { command, log, consumer, killAfterMs, timeLimitMs } = this.#settings;
    const program = startProgram(command, {
      input: job.bytes(),
      killAfterMs,
      variables: {
        CARILLON_LOG: log,
        CARILLON_CONSUMER: consumer,
        CARILLON_JOB: job.id,
        CARILLON_JOB_KEY: job.key,
        // Undefined also hides those of a `queue work` that has started this one.
        CARILLON_JOB_ID: job.appendedId,
        CARILLON_SCHEDULE: job.schedule,
        CARILLON_OFFSET: String(job.offset),
        CARILLON_TRIES: String(job.tries),
        ...(job.appendedAtMs === undefined ? {} : { CARILLON_APPENDED_AT_MS: String(job.appendedAtMs) }),
      },
    });
    this.#running.add(program);
    const stop = (): void => program.stop("SIGTERM", killAfterMs ?? killAfterLossMs);
    job.signal.addEventListener("abort", stop);
    let isLate = false;
    const cancel = timeLimitMs === undefined ? undefined : later(timeLimitMs, () => {
      isLate = this.#stoppedBy === null;
      program.stop();
    });
    const end = await program.ended;
    cancel?.();
    job.signal.removeEventListener("abort", stop);
    this.#running.delete(program);
    this.#limitShutdown();
    return { ...end, isLate };
  }

  async #cannotStart({ status, startError }: ProgramEnd): Promise<void> {
    this.#stop.abort();
    if (this.#startStatus !== null) return;
    this.#startStatus = status;
    const { output } = this.#call;
    const [name] = this.#settings.command;
    await output.note(`${output.paint("red", "✗", "stderr")} Cannot run "${name}": ${startError}`);
    await output.note(`  try: ${name.includes("/") ? "ls -l" : "command -v"} ${word(name)}`);
  }

  /** Retention does not wait for a consumer that does not exist yet. */
  async #warnIfLate(log: Log): Promise<void> {
    const { consumer } = this.#settings;
    const options = { ...timeoutOf(this.#call), signal: this.#stop.signal };
    try {
      const { first, retention } = await log.info(options);
      if (first === 0 || retention === undefined) return;
      if ((await log.consumers(options)).some(({ name }) => name === consumer)) return;
      await this.#call.output.note(
        `warning: the new consumer "${consumer}" starts at record ${first}, because earlier ones have been deleted. ` +
          `Retention keeps jobs only for consumers that exist; create queues with: ` +
          `carillon queue create ${word(log.name)} --as ${word(consumer)}`,
      );
    } catch (error) {
      if (isTemporary(error, policies.worker)) this.#reportOutage(error);
      else if (!hasCode(error, "cancelled")) throw error;
    }
  }

  #reportOutage({ message }: Error): void {
    if (performance.now() - this.#reportedAt < remindMs) return;
    this.#reportedAt = performance.now();
    void this.#call.output.note(`${message}; retrying`);
  }

  #note({ offset }: RunningJob, text: string): Promise<void> {
    return this.#call.output.note(`record ${offset}: ${text}`);
  }
}
