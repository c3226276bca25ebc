/** `JobLog.restoreJobs`: orders a backup's page of jobs, or a step of its restore. */
import { CarillonError } from "../../core/errors.ts";
import type { Micros } from "../../core/ids.ts";
import { formatPosition } from "../../core/position.ts";
import type { CallOptions, JobsRestored } from "../api.ts";
import type { Context } from "../call/context.ts";
import { checkTimed } from "../call/time.ts";
import { findToRead, type Found, orderFor, withoutConsistency } from "../log/find.ts";
import { queueService } from "../machines/command.ts";
import { restoreConsumer } from "../machines/log/names.ts";
import type { Reply } from "../machines/machine.ts";
import { encodeRestoreRows } from "../machines/queue/command.ts";
import { rowsPerStep } from "../machines/queue/jobs.ts";
import { isRecord } from "../machines/queue/kept.ts";
import type { QueueResult } from "../machines/queue/machine.ts";
import { encodeBeginRestore, encodePlace } from "../machines/queue/restore.ts";
import { encodeRows, offsetOf, readRows, type WholeRow } from "../machines/queue/tables.ts";
import { Reader } from "../memory/bytes.ts";
import { fromBase64 } from "../memory/text.ts";
import { anyLog, converted, jobPageBytesMax } from "./backup.ts";
import { stampAt } from "./delays.ts";
import { withAdoptions } from "./letter_backup.ts";
import { restoredLetters } from "./restore_letters.ts";
import { type LettersStep, readStep, type RestoreStep } from "./restore_steps.ts";

export async function restoreJobs(
  context: Context,
  name: string,
  page: Uint8Array,
  options: CallOptions | undefined,
): Promise<JobsRestored> {
  const call = new RestoreCall(context, name, withoutConsistency(options));
  checkTimed(context, call.what());
  const isPage = page instanceof Uint8Array && page.byteLength <= jobPageBytesMax;
  const step = isPage ? readStep(page) : null;
  return await (step === null ? call.write(call.rowsIn(isPage ? page : null)) : call.take(step));
}

class RestoreCall {
  readonly #context: Context;
  readonly #name: string;
  readonly #options: CallOptions | undefined;
  readonly what = (): string => `restore the jobs of log "${this.#name}"`;

  constructor(context: Context, name: string, options: CallOptions | undefined) {
    this.#context = context;
    this.#name = name;
    this.#options = options;
  }

  /** Throws `bad-request`. */
  rowsIn(page: Uint8Array | null): readonly WholeRow[] {
    const rows = page && readRows(new Reader().reset(page), anyLog);
    const isValid = rows !== null && rows.length <= rowsPerStep &&
      rows.every(({ kind, body }) => kind !== "kept" || isRecord(body));
    if (!isValid) throw this.#refusal("these are not the bytes of a backup's J block");
    return rows;
  }

  async write(rows: readonly WholeRow[]): Promise<JobsRestored> {
    const context = this.#context;
    // 0 stands for a job that is due.
    const dueOf = (ms: number): Micros => ms && stampAt(ms, context.times());
    const restored = withAdoptions(rows);
    const { log, reply } = await this.#order((log) =>
      encodeRestoreRows(log, encodeRows(converted(restored, log, dueOf)))
    );
    const jobs = context.replicas.queues.get(log.home)?.machine.jobs(log.name);
    const missing = rows.filter(({ kind, key }) => kind === "waiting" && jobs?.isGone(offsetOf(key))).length;
    return { missing, position: formatPosition(reply.position) };
  }

  async take(step: RestoreStep): Promise<JobsRestored> {
    if (step.kind === "letters") return await this.#letters(step);
    if (step.kind === "place" && step.consumer === restoreConsumer) {
      throw this.#refusal(`the consumer "${restoreConsumer}" belongs to the restore`);
    }
    for (;;) {
      const { reply: { result, position } } = await this.#order((log) =>
        step.kind === "begin"
          ? encodeBeginRestore(log, step.mode, step.end, step.known)
          : encodePlace(log, step.consumer, step.keeps, step.from, step.end)
      );
      if (result.kind === "partial") continue;
      return {
        missing: 0,
        ...result.kind === "sought" && { next: result.next },
        position: formatPosition(position),
      };
    }
  }

  async #letters(step: LettersStep & RestoreStep): Promise<JobsRestored> {
    const saved = this.rowsIn(fromBase64(step.page));
    const queue = await findToRead(this.#context, this.#name, this.#options, this.what);
    let result = { missing: 0, position: formatPosition(queue.replica.applied) };
    for await (const rows of restoredLetters(this.#context, queue, step, saved, this.#options)) {
      result = await this.write(rows);
    }
    return result;
  }

  async #order(
    encode: (log: string) => Uint8Array,
  ): Promise<{ readonly log: Found; readonly reply: Reply<QueueResult> }> {
    const ordered = await orderFor<QueueResult>(this.#context, this.#name, {
      service: queueService,
      encode: ({ name }) => encode(name),
      what: this.what,
      options: this.#options,
    });
    const { result } = ordered.reply;
    if (result.kind !== "past-tail") return ordered;
    throw this.#refusal(`it ends at offset ${result.next}; restore its records first`);
  }

  #refusal(why: string): CarillonError {
    return new CarillonError("bad-request", `Cannot ${this.what()}: ${why}`);
  }
}
