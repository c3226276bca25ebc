/** `JobLog.replay`: reads a consumer's dead letters page by page, and orders each page together with the cursor after it. */
import { formatPosition } from "../../core/position.ts";
import type { CallOptions, Replayed, ReplayOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { parseCount } from "../call/arguments/parse.ts";
import { checkTimed } from "../call/time.ts";
import { orderFor, withoutConsistency } from "../log/find.ts";
import { parseConsumer, parseLogName } from "../log/names.ts";
import { queueService } from "../machines/command.ts";
import { generationOf } from "../machines/log/command.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import { allOffsets, countCleared, type OffsetRange } from "../machines/queue/cleared.ts";
import { rowsPerStep, scheduledMark } from "../machines/queue/jobs.ts";
import { encodeReplay, type Letters, type ReplayedJob } from "../machines/queue/letters.ts";
import type { QueueResult } from "../machines/queue/machine.ts";
import { textBinary } from "../memory/text.ts";
import { readLetters } from "./dead_letters.ts";
import type { Letter } from "./letter.ts";
import { spanRecordsMax } from "./letter_index.ts";
import { LetterOwner } from "./letter_owner.ts";
import type { Anchored, LetterPage } from "./letter_scan.ts";

/** What one command does. `next` and `anchor` are those of the cursor after it. */
interface Step extends Anchored {
  readonly jobs: readonly ReplayedJob[];
  /** The number of the consumer's letters that it passes without content. */
  readonly empty: number;
  /** The number that it passes because they belong to a predecessor. */
  readonly foreign: number;
  /** It stops before a dead letter, because of the limit. */
  readonly isCut: boolean;
}

export async function replay(
  context: Context,
  log: string,
  consumer: string,
  options: ReplayOptions = {},
): Promise<Replayed> {
  checkTimed(context, "replay dead letters");
  const [name, limit] = [parseConsumer(consumer), parseCount(options.limit, Infinity, Infinity, "limit")];
  return await new Replay(context, log, name, { ...options, limit }).run(options.failures);
}

/** Advances the cursor to the first letter that is still dead, which frees the rows of the cleared ones before it. */
export function passCleared(
  context: Context,
  log: string,
  consumer: string,
  failures: string,
  options: CallOptions | undefined,
): Promise<void> {
  return new Replay(context, log, consumer, { ...options, limit: 0 }).pass(failures);
}

export function replayedJobOf(record: StoredRecord, { appendedId, schedule }: Letter): ReplayedJob {
  return {
    ...record,
    names: schedule === undefined ? textBinary(appendedId ?? "") : scheduledMark + textBinary(schedule),
  };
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

  constructor(
    context: Context,
    log: string,
    consumer: string,
    options: ReplayOptions & { readonly limit: number },
  ) {
    this.#context = context;
    this.#log = log;
    this.#consumer = consumer;
    this.#limit = options.limit;
    this.#discards = Boolean(options.discard);
    this.#options = withoutConsistency(options);
  }

  async run(failures: string | undefined): Promise<Replayed> {
    const owner = await this.#owner();
    this.#result.position = formatPosition(owner.queue.replica.applied);
    for (const one of failures === undefined ? owner.deadLetterLogs() : [parseLogName(failures)]) {
      if (this.#result.count < this.#limit) await this.pass(one);
    }
    return this.#result;
  }

  async pass(failures: string): Promise<void> {
    const [context, log, consumer, result] = [this.#context, this.#log, this.#consumer, this.#result];
    let end: number | null = null;
    /** It is read before `end`, so all these letters precede that. */
    let total: number | undefined;
    for (;;) {
      const owner = await this.#owner();
      const before = owner.cursorIn(failures);
      total ??= before.total;
      const rowsIn = (range: OffsetRange): number =>
        countCleared(owner.queues.rows, owner.queue.name, consumer, failures, range);
      const limit = Math.min(spanRecordsMax, Math.max(1, this.#limit - result.count + rowsIn(allOffsets)));
      const wanted = { log, consumer, failures, next: before.next, anchor: before.anchor, limit };
      const page: LetterPage | null = await readLetters(context, { ...wanted, end }, this.#options);
      end = page?.end ?? 0;
      // A missing log keeps its cursor and its rows, since a restore may bring it back.
      const step: Step = page === null
        ? { next: before.next, anchor: before.anchor, jobs: [], empty: 0, foreign: 0, isCut: false }
        : await this.#stepOf(owner, failures, before, page);
      if (!owner.isValid) {
        continue;
      }
      // Rows beyond the tail are left from a deleted log of the same name.
      const kept: OffsetRange = page === null ? allOffsets : [step.next, page.tail];
      const freed = rowsIn(allOffsets) - rowsIn(kept);
      const isAtEnd = step.next >= end;
      const isLast = freed <= rowsPerStep &&
        (isAtEnd || step.isCut || this.#limit > 0 && result.count + step.jobs.length >= this.#limit);
      // The letters that the pass has not met were trimmed.
      const cleared = Math.max(before.cleared + step.jobs.length + step.empty, isAtEnd ? total : 0);
      if (isLast && cleared === before.cleared && step.next === before.next && freed === 0) {
        return;
      }
      const cursor = { round: before.round, cleared, next: step.next, anchor: step.anchor };
      const jobs = this.#discards ? [] : step.jobs;
      const { reply } = await orderFor<QueueResult>(context, log, {
        service: queueService,
        encode: ({ name }) => encodeReplay(name, consumer, failures, cursor, jobs, kept),
        what: this.#what,
        options: { ...this.#options, generation: generationOf(owner.queue.name) },
      });
      if (reply.result.kind === "late") {
        continue;
      }
      result.count += step.jobs.length;
      result.skipped += step.empty + step.foreign;
      result.position = formatPosition(reply.position);
      if (isLast) {
        return;
      }
    }
  }

  async #stepOf(owner: LetterOwner, failures: string, before: Letters, page: LetterPage): Promise<Step> {
    const step = { jobs: [] as ReplayedJob[], empty: 0, foreign: 0 };
    let passed = page.start;
    for (const letter of page.letters) {
      if (!owner.isCleared(failures, letter, before)) {
        const record = await owner.recordOf(failures, letter, false);
        if (record === null) step.foreign++;
        else if (this.#result.count + step.jobs.length >= this.#limit) {
          return { ...step, next: passed.next, anchor: passed.anchor, isCut: true };
        } else if (letter.content === null) step.empty++;
        else step.jobs.push(replayedJobOf(record, letter));
      }
      passed = letter;
    }
    return { ...step, next: page.next, anchor: page.anchor, isCut: false };
  }

  #owner(): Promise<LetterOwner> {
    return LetterOwner.find(this.#context, this.#log, this.#consumer, this.#options, this.#what);
  }
}
