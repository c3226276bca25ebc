/** Decides at a replica of a queue which letters are dead jobs of one consumer. Listings, lookups and replays all ask here, so they agree. */
import { CarillonError } from "../../core/errors.ts";
import type { Position } from "../../core/position.ts";
import type { ReadOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { findToRead, type Found } from "../log/find.ts";
import { defaultFailures } from "../log/names.ts";
import { plainName } from "../machines/log/command.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import { timeOfMajor } from "../machines/log/time.ts";
import { isCleared } from "../machines/queue/cleared.ts";
import type { Consumer } from "../machines/queue/consumer.ts";
import { deadLetterLogsOf, type Letters, lettersOf } from "../machines/queue/letters.ts";
import type { QueueMachine } from "../machines/queue/machine.ts";
import { tableOf } from "../machines/queue/tables.ts";
import { jobKeys } from "./job_key.ts";
import { anchorOf, type Letter } from "./letter.ts";

export class LetterOwner {
  readonly queue: Found;
  readonly queues: QueueMachine;
  /** As users name it. */
  readonly log: string;
  readonly consumer: string;
  readonly keyOf: (record: StoredRecord) => string;
  /** See `Consumer.since`. */
  readonly #since: number;
  readonly #hasFailed: boolean;
  readonly #restoredAt: Position;

  private constructor(queue: Found, queues: QueueMachine, consumer: string, { since, failed }: Consumer) {
    this.queue = queue;
    this.queues = queues;
    this.log = plainName(queue.name);
    this.consumer = consumer;
    this.keyOf = jobKeys(this.log, consumer);
    this.#since = since;
    this.#hasFailed = failed > 0;
    this.#restoredAt = queue.replica.restoredAt;
  }

  /** Throws `not-found`. */
  static async find(
    context: Context,
    log: string,
    consumer: string,
    options: ReadOptions | undefined,
    what: () => string,
  ): Promise<LetterOwner> {
    const queue = await findToRead(context, log, options, what);
    const queues = context.replicas.queue(queue.home).machine;
    const state = queues.consumer(queue.name, consumer);
    if (state !== undefined) return new LetterOwner(queue, queues, consumer, state);
    throw new CarillonError("not-found", `Cannot ${what()}: it has no consumer "${consumer}"`, {
      facts: { log, consumer },
    });
  }

  /** False once the queue has left, or a checkpoint may have brought other jobs at these offsets. Whatever was read is void then. */
  get isValid(): boolean {
    const { name, machine, replica } = this.queue;
    return machine.refusal(name) === null && replica.restoredAt === this.#restoredAt;
  }

  /** Sorted. */
  deadLetterLogs(): readonly string[] {
    const all = deadLetterLogsOf(this.queues.rows, this.queue.name, this.consumer);
    // All its letters are from releases before 0.4.0, which did not count them.
    return all.length === 0 && this.#hasFailed ? [defaultFailures(this.log)] : all;
  }

  cursorIn(failures: string): Letters {
    return lettersOf(this.queues.rows, this.queue.name, this.consumer, failures);
  }

  /** For a letter that was ahead of the cursor `before`: whether it has been replayed or discarded. */
  isCleared(failures: string, letter: Letter, before: Letters): boolean {
    const { next, anchor } = this.cursorIn(failures);
    // The cursor has passed it since, and freed its row.
    if (letter.at < next && (next !== before.next || anchor !== before.anchor)) return true;
    return isCleared(this.queues.rows, this.queue.name, this.consumer, failures, letter);
  }

  /**
   * The job's record as a replay would deliver it, with the position of the letter. Null for a letter of a forgotten consumer, or of
   * a deleted log with the same name, whose offset now means another job.
   */
  async recordOf(
    failures: string,
    letter: Pick<Letter, "offset" | "position" | "content" | "failedAtMs" | "appendedAtMs">,
    needsKey: boolean,
  ): Promise<StoredRecord | null> {
    const { offset, position, content, failedAtMs } = letter;
    if (offset >= this.queue.machine.extent(this.queue.name).next) return null;
    const isCopy = failedAtMs !== timeOfMajor(position.major);
    // The position of a restored letter tells nothing, and a restored consumer is younger than its letters.
    const isRestored = isCopy || position.major < this.#since;
    if (isRestored && !isCopy && position.major > this.#adoptedUntil(failures)) return null;
    const { type, bytes } = content ?? { type: "", bytes: new Uint8Array(0) };
    const record = { offset, position, appendedAtMs: letter.appendedAtMs ?? failedAtMs, type, bytes };
    const hasKey = letter.appendedAtMs !== undefined;
    if (content === null || !isRestored && (hasKey || !needsKey)) return record;
    const original = await this.#original(offset);
    if (original === null) return record;
    const isSame = hasKey
      ? this.keyOf(original) === this.keyOf(record)
      : anchorOf(original) === anchorOf(record);
    return isSame || !isRestored ? { ...original, position } : null;
  }

  #adoptedUntil(failures: string): number {
    return this.queues.rows.get(tableOf(this.queue.name, "adopted", this.consumer), failures)?.numbers[0] ??
      0;
  }

  async #original(offset: number): Promise<StoredRecord | null> {
    const { name, machine } = this.queue;
    const { first, next } = machine.extent(name);
    if (offset >= next) return null;
    if (offset < first) return await this.queues.kept(name, offset);
    // Retention may keep it aside during the read.
    return (await machine.read(name, offset, 1, Infinity))[0] ?? await this.queues.kept(name, offset);
  }
}
