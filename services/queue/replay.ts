/** `JobLog.replay`: reads a consumer's dead letters page by page, and orders each page together with the cursor after it. */
import { CarillonError } from "../../core/errors.ts";
import { formatPosition } from "../../core/position.ts";
import type { CallOptions, Replayed, ReplayOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { parseCount } from "../call/parse.ts";
import { checkTimed } from "../call/time.ts";
import { findToRead, type Found, orderFor, withoutConsistency } from "../log/find.ts";
import { defaultFailures, parseConsumer, parseLogName } from "../log/names.ts";
import { queueService } from "../machines/command.ts";
import { generationOf } from "../machines/log/command.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import { timeOfMajor } from "../machines/log/time.ts";
import { deadLetterLogsOf, encodeReplay, lettersOf } from "../machines/queue/letters.ts";
import type { QueueMachine, QueueResult } from "../machines/queue/machine.ts";
import { anchorOf, type LetterPage, readLetters } from "./dead_letters.ts";

interface Queue extends Found {
  readonly queues: QueueMachine;
  /** See `Consumer.since`. */
  readonly since: number;
}

export async function replay(
  context: Context,
  log: string,
  consumer: string,
  options: ReplayOptions = {},
): Promise<Replayed> {
  checkTimed(context, "replay dead letters");
  return await new Replay(context, log, parseConsumer(consumer), options).run(options.failures);
}

class Replay {
  readonly #context: Context;
  readonly #log: string;
  readonly #consumer: string;
  readonly #limit: number;
  readonly #discards: boolean;
  readonly #options: CallOptions | undefined;
  readonly #result = { count: 0, skipped: 0, position: "" };
  readonly #what = (): string => `replay the dead letters of log "${this.#log}"`;

  constructor(context: Context, log: string, consumer: string, options: ReplayOptions) {
    this.#context = context;
    this.#log = log;
    this.#consumer = consumer;
    this.#limit = parseCount(options.limit, Infinity, Infinity, "limit");
    this.#discards = Boolean(options.discard);
    this.#options = withoutConsistency(options);
  }

  async run(failures: string | undefined): Promise<Replayed> {
    await this.#context.upgraded.check(this.#what, this.#options, 5);
    const { queues, name, replica } = await this.#queue();
    this.#result.position = formatPosition(replica.applied);
    const all = failures === undefined
      ? deadLetterLogsOf(queues.rows, name, this.#consumer)
      : [parseLogName(failures)];
    // All its letters are from before level 5.
    if (all.length === 0 && queues.consumer(name, this.#consumer)?.failed) {
      all.push(defaultFailures(this.#log));
    }
    for (const one of all) await this.#pass(one);
    return this.#result;
  }

  async #pass(failures: string): Promise<void> {
    const [context, log, consumer, result] = [this.#context, this.#log, this.#consumer, this.#result];
    let end: number | null = null;
    /** It is read before `end`, so all these letters precede that. */
    let total: number | undefined;
    while (result.count < this.#limit) {
      const queue = await this.#queue();
      const { restoredAt } = queue.replica;
      const before = lettersOf(queue.queues.rows, queue.name, consumer, failures);
      total ??= before.total;
      const wanted = {
        log,
        consumer,
        failures,
        next: before.next,
        anchor: before.anchor,
        limit: this.#limit - result.count,
      };
      // A missing log keeps its cursor, since a restore may bring it back.
      const page: LetterPage = await readLetters(context, { ...wanted, end }, this.#options) ??
        { ...before, jobs: [], empty: 0, end: 0 };
      end = page.end;
      const jobs: StoredRecord[] = [];
      for (const job of page.jobs) if (await belongsTo(queue, job)) jobs.push(job);
      if (queue.machine.refusal(queue.name) !== null) continue;
      // A checkpoint may have another history, with other jobs at these offsets.
      if (queue.replica.restoredAt !== restoredAt) continue;
      const isLast = page.next >= end;
      // The letters that the pass has not met were trimmed.
      const cleared = Math.max(before.cleared + jobs.length + page.empty, isLast ? total : 0);
      if (isLast && cleared === before.cleared && page.next === before.next) return;
      const cursor = { round: before.round, cleared, next: page.next, anchor: page.anchor };
      const { reply } = await orderFor<QueueResult>(context, log, {
        service: queueService,
        encode: ({ name }) => encodeReplay(name, consumer, failures, cursor, this.#discards ? [] : jobs),
        what: this.#what,
        options: { ...this.#options, generation: generationOf(queue.name) },
      });
      if (reply.result.kind === "late") continue;
      result.count += jobs.length;
      result.skipped += page.empty + page.jobs.length - jobs.length;
      result.position = formatPosition(reply.position);
      if (isLast) return;
    }
  }

  async #queue(): Promise<Queue> {
    const [log, consumer] = [this.#log, this.#consumer];
    const found = await findToRead(this.#context, log, this.#options, this.#what);
    const queues = this.#context.replicas.queue(found.home).machine;
    const state = queues.consumer(found.name, consumer);
    if (state !== undefined) return { ...found, queues, since: state.since };
    throw new CarillonError("not-found", `Cannot ${this.#what()}: it has no consumer "${consumer}"`, {
      facts: { log, consumer },
    });
  }
}

/** False for a letter of a deleted log with the same name, whose offset now means another job. */
async function belongsTo({ name, machine, queues, since }: Queue, job: StoredRecord): Promise<boolean> {
  const { offset, position: { major }, appendedAtMs } = job;
  const { first, next } = machine.extent(name);
  if (offset >= next) return false;
  if (appendedAtMs === timeOfMajor(major)) return major >= since;
  // The position of a restored letter tells nothing.
  const record = offset < first
    ? await queues.kept(name, offset)
    : (await machine.read(name, offset, 1, Infinity))[0];
  return !record || anchorOf(record) === anchorOf(job);
}
