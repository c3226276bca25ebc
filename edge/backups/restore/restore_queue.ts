/** Restores the jobs of one log in steps; see services/machines/queue/restore.ts. */
import { CarillonError } from "../../../core/errors.ts";
import { start } from "../../../core/position.ts";
import type { JobLog, JobsRestored } from "../../../services/api.ts";
import { encodeKept } from "../../../services/machines/queue/kept.ts";
import type { RestoreMode } from "../../../services/machines/queue/restore.ts";
import {
  encodeRows,
  offsetOf,
  type TableKind,
  tableOf,
  type WholeRow,
} from "../../../services/machines/queue/tables.ts";
import { orderedKey } from "../../../services/memory/packed_map.ts";
import { anyLog } from "../../../services/queue/backup.ts";
import { encodeStep, type RestoreStep } from "../../../services/queue/restore_steps.ts";
import type { SavedConsumer, SavedLog, SavedRecord } from "../file/content.ts";
import { delaysIn, type DueJob, type SavedJobs } from "./saved_jobs.ts";
import { batchesOf, type WriterOptions } from "./write_log.ts";

const pageRows = 1_000;

export interface QueueRestoreOptions extends WriterOptions {
  /** Keep the existing retention, and the consumers that have progress. */
  readonly keep: boolean;
  /** The timestamp of the backup's position. */
  readonly savedAt: number;
}

export class QueueRestore {
  /** The number of jobs whose records are gone. */
  missing = 0;
  /** The log's next offset before this restore, or before the interrupted one that it completes. */
  known = 0;
  readonly #log: JobLog;
  readonly #saved: SavedLog;
  readonly #options: QueueRestoreOptions;
  /** By name: the offset at which it continues. */
  readonly #placed = new Map<string, number>();
  readonly #kept: string[] = [];
  /** They come last, since a cancelled record gets no id, and a consumer may still have it as a job. */
  readonly #cancellations: (readonly WholeRow[])[] = [];

  private constructor(log: JobLog, saved: SavedLog, options: QueueRestoreOptions) {
    this.#log = log;
    this.#saved = saved;
    this.#options = options;
  }

  /** Suspends retention, and also the takes unless the queue may stay as it is. Null with the merge `rr`, which has no jobs. */
  static async begin(
    log: JobLog,
    saved: SavedLog,
    known: number,
    options: QueueRestoreOptions,
  ): Promise<QueueRestore | null> {
    const queue = new QueueRestore(log, saved, options);
    queue.known = known;
    try {
      await queue.#begin(options.keep && known >= saved.next ? "hold" : "pause");
      return queue;
    } catch (error) {
      if (error instanceof CarillonError && error.code === "bad-request") return null;
      throw error;
    }
  }

  /** For records that the log has trimmed. Those that no consumer turns out to need end with the restore. */
  async keepAside(records: readonly SavedRecord[]): Promise<void> {
    for (const batch of batchesOf(records)) {
      await this.#write(batch.map((record) => ({
        ...rowOf("kept", "", orderedKey(record.offset)),
        body: encodeKept({ ...record, position: start }),
      })));
    }
  }

  /** Returns false if the consumer is kept. */
  async place({ name: consumer, next: from, letters = "" }: SavedConsumer): Promise<boolean> {
    const [{ keep: keeps, savedAt }, end] = [this.#options, this.#saved.next];
    const { next } = await this.#send({ kind: "place", consumer, keeps, from, end });
    if (next === undefined) {
      this.#kept.push(consumer);
      return false;
    }
    this.#placed.set(consumer, next);
    await this.#send({ kind: "letters", consumer, savedAt, end, page: letters });
    return true;
  }

  /** Call it only once the log is known to have the backup's records. */
  reset(): Promise<void> {
    return this.#begin("reset");
  }

  /** Restores the delays of the `L` block. */
  delay(): Promise<void> {
    return this.#writeJobs("delays", "", delaysIn(this.#saved));
  }

  /** The rows of one table. A consumer that is kept gets only the jobs that its log has never had. */
  async writePage(rows: readonly WholeRow[]): Promise<void> {
    const { consumer = "", kind } = rows[0] ?? {};
    if (kind === "cancelled") this.#cancellations.push(rows);
    else if (consumer === "" || this.#placed.has(consumer)) await this.#write(rows);
    else if (kind === "waiting" || kind === "skipped" || kind === "hastened") {
      await this.#write(rows.filter(({ key }) => offsetOf(key) >= this.known));
    }
  }

  /** Call this after the last page. */
  async finish(jobs: SavedJobs): Promise<void> {
    const { forgotten = [] } = this.#saved;
    for (const [name, next] of this.#placed) await this.#writeJobs("waiting", name, jobs.unpaged(name, next));
    // Otherwise they would run every record that this restore has appended.
    for (const name of this.#kept) await this.#writeJobs("skipped", name, jobs.finished(name, this.known));
    for (const rows of this.#cancellations) await this.#write(rows);
    await this.#write(forgotten.map((name) => rowOf("forgotten", "", name, [0])));
  }

  async #begin(mode: RestoreMode): Promise<void> {
    const { next } = await this.#send({ kind: "begin", mode, end: this.#saved.next, known: this.known });
    this.known = next ?? this.known;
  }

  async #writeJobs(kind: TableKind, consumer: string, jobs: Iterable<DueJob>): Promise<void> {
    const rows: WholeRow[] = [];
    for (const [offset, dueMs, traits] of jobs) {
      const numbers = kind === "waiting" ? [dueMs, traits, 0, 0] : [dueMs, traits];
      const row = rowOf(kind, consumer, orderedKey(offset), numbers);
      if (rows.push(row) === pageRows) await this.#write(rows.splice(0));
    }
    await this.#write(rows);
  }

  async #write(rows: readonly WholeRow[]): Promise<void> {
    if (rows.length === 0) return;
    const { missing } = await this.#call(encodeRows(rows));
    this.missing += missing;
  }

  #send(step: RestoreStep): Promise<JobsRestored> {
    return this.#call(encodeStep(step));
  }

  #call(bytes: Uint8Array): Promise<JobsRestored> {
    const { call, withRetries } = this.#options;
    return withRetries(() => this.#log.restoreJobs(bytes, call));
  }
}

function rowOf(kind: TableKind, consumer: string, key: string, numbers: readonly number[] = []): WholeRow {
  return { ...tableOf(anyLog, kind, consumer), key, numbers, text: "", body: new Uint8Array(0) };
}
