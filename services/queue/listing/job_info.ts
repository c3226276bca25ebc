/** The implementation of `JobInfo`. */
import type { JobInfo, JobState, LogRecord, ReadOptions } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { pastMs, unixMs } from "../../call/time.ts";
import type { Cbor } from "../../call/arguments/values.ts";
import { findToRead, type Found } from "../../log/find.ts";
import { dated, OneRecord } from "../../log/record.ts";
import { plainName } from "../../machines/log/command.ts";
import type { StoredRecord } from "../../machines/log/tail_run.ts";
import { timeOfMajor } from "../../machines/log/time.ts";
import type { QueueMachine } from "../../machines/queue/machine.ts";
import type { LiveJob, QueueAt } from "../../machines/queue/one_job.ts";
import type { DeadJob } from "../dead_jobs.ts";
import { namesOf } from "../job.ts";
import { jobKeys } from "../job_key.ts";

export type JobFacts = Omit<JobInfo, keyof LogRecord>;

export class OneJobInfo extends OneRecord implements JobInfo {
  declare readonly key: string;
  declare readonly log: string;
  declare readonly consumer: string;
  declare readonly state: JobState;
  declare readonly tries: number;
  readonly #facts: JobFacts;

  constructor(record: StoredRecord, facts: JobFacts, cbor: Cbor) {
    super(record, cbor);
    this.#facts = facts;
    Object.assign(this, facts);
  }

  static factsOf(job: OneJobInfo): JobFacts {
    return job.#facts;
  }
}

/** A queue at a replica that is ready for a read. */
export class QueueReader {
  readonly found: Found;
  readonly queues: QueueMachine;
  readonly #context: Context;
  readonly #restoredAt: Found["replica"]["restoredAt"];

  private constructor(context: Context, found: Found) {
    this.#context = context;
    this.found = found;
    this.queues = context.replicas.queue(found.home).machine;
    this.#restoredAt = found.replica.restoredAt;
  }

  /** Runs `read` again if the log has moved meanwhile, or the replica has got a checkpoint, which may have another history. */
  static async read<T>(
    context: Context,
    log: string,
    options: ReadOptions | undefined,
    what: () => string,
    read: (reader: QueueReader) => Promise<T>,
  ): Promise<T> {
    for (;;) {
      const reader = new QueueReader(context, await findToRead(context, log, options, what));
      const [result] = await Promise.allSettled([read(reader)]);
      const { name, machine, replica } = reader.found;
      if (machine.refusal(name) !== null || replica.restoredAt !== reader.#restoredAt) continue;
      if (result.status === "rejected") throw result.reason;
      return result.value;
    }
  }

  /** Valid until the next `await`. */
  get current(): QueueAt {
    const { found: { name, machine, replica }, queues } = this;
    // In an idle group the last timestamp does not advance, but leases still expire.
    const now = Math.floor(Math.max(replica.applied.major, this.#context.now()));
    return { state: queues.current, logs: machine, log: name, jobs: queues.jobs(name), now };
  }

  /** Null if its record has been trimmed meanwhile. */
  async describe(consumer: string, { offset, state, tries, lease, due }: LiveJob): Promise<JobInfo | null> {
    const { found: { name }, queues } = this;
    const names = namesOf(queues.jobs(name).namesOf(offset));
    const [lastError, record] = await Promise.all([
      queues.lastError(name, consumer, offset),
      this.#record(offset),
    ]);
    if (record === null) return null;
    const [log, times] = [plainName(name), this.#context.times()];
    const past = (stamp: number): number => pastMs(timeOfMajor(stamp), times);
    return new OneJobInfo(dated(record, times), {
      key: jobKeys(log, consumer)(record),
      log,
      consumer,
      state,
      tries,
      ...state === "running"
        ? { startedAtMs: past(lease) }
        : { dueAtMs: state === "waiting" ? past(due || record.position.major) : unixMs(due, times) },
      ...names,
      ...lastError !== undefined && { lastError },
    }, this.#context.cbor);
  }

  describeDead(consumer: string, { record, reason, ...facts }: DeadJob): JobInfo {
    const { key, tries, failedAtMs, appendedId, schedule } = facts;
    return new OneJobInfo(record, {
      key,
      log: plainName(this.found.name),
      consumer,
      state: "dead",
      tries,
      ...failedAtMs !== undefined && { failedAtMs },
      ...appendedId !== undefined && { appendedId },
      ...schedule !== undefined && { schedule },
      ...reason !== "" && { lastError: reason },
    }, this.#context.cbor);
  }

  async #record(offset: number): Promise<StoredRecord | null> {
    const { name, machine } = this.found;
    const isTrimmed = (): boolean => offset < machine.extent(name).first;
    if (!isTrimmed()) {
      const [read] = await Promise.allSettled([machine.read(name, offset, 1, Infinity)]);
      // Retention may have kept it aside during the read.
      if (!isTrimmed()) {
        if (read.status === "rejected") throw read.reason;
        return read.value[0] ?? null;
      }
    }
    return await this.queues.kept(name, offset);
  }
}
