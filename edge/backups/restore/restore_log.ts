/**
 * Restores one log with its consumers, and verifies the result.
 *
 * Retention spares only what a consumer needs, and consumers can be placed only after the records. Until then a temporary
 * consumer at the start of the log holds retention back. It is part of the cluster's state, so it also protects the
 * records between an interrupted restore and the next one.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { ConsumerInfo, JobLog, Log, LogInfo, LogSettings, Retention } from "../../../services/api.ts";
import { sameRetention } from "../../../services/machines/log/retention.ts";
import { fromBase64 } from "../../../services/memory/text.ts";
import type { JobPage } from "../../../services/queue/backup.ts";
import type { SavedConsumer, SavedLog, SavedRecord } from "../file/content.ts";
import { LogWriter, type WriterOptions } from "./write_log.ts";

const holdName = "carillon-restore";

export interface LogRestoreOptions extends WriterOptions {
  /** Keep the existing retention and consumers unchanged. */
  readonly keep: boolean;
}

export class LogRestore {
  readonly #log: Log;
  readonly #saved: SavedLog;
  readonly #options: LogRestoreOptions;
  /** The saved retention, without the limits that this cluster cannot apply. */
  #retention: Retention | undefined;
  #writer: LogWriter | null = null;
  #generation: number | undefined;
  #isHeld = false;
  /** The log lacked records, or an earlier restore has left its hold. Even consumers that are kept may then lack jobs. */
  #isIncomplete = false;
  #missingJobs = 0;
  readonly #consumers: {
    readonly saved: SavedConsumer;
    readonly isPlaced: boolean;
    readonly isInUse: boolean;
  }[] = [];
  /** What could not be restored, although the rest of the log was. */
  readonly problems: string[] = [];

  constructor(log: Log, saved: SavedLog, options: LogRestoreOptions) {
    this.#log = log;
    this.#saved = saved;
    this.#options = options;
    this.#retention = saved.retention;
  }

  get name(): string {
    return this.#saved.name;
  }

  /** Creates or finds the log, in `group` if it is new. Throws `exists-differently`. */
  async open(group: string | undefined): Promise<LogInfo> {
    const { call, withRetries } = this.#options;
    const { hasJobs = false, next } = this.#saved;
    this.#isIncomplete = hasJobs &&
      await withRetries(async () =>
        ((await this.#log.info(call).catch(ifAbsent))?.next ?? 0) < next ||
        await this.#log.consumer(holdName).info(call).catch(ifAbsent) !== null
      );
    const info = await this.#create(group);
    this.#generation = info.generation;
    this.#writer = new LogWriter(this.#log, info, this.#options);
    if (hasJobs || info.retention !== undefined && this.#saved.first < this.#saved.next) {
      await withRetries(() => this.#log.consumer(holdName).seek(0, call));
      this.#isHeld = true;
    }
    return info;
  }

  async write(records: readonly SavedRecord[]): Promise<void> {
    await this.#writer!.write(records);
    if (records.at(-1)?.offset === this.#saved.next - 1) await this.#delay();
  }

  async #delay(): Promise<void> {
    const { call, withRetries } = this.#options;
    const { delays } = this.#saved;
    if (delays === undefined) return;
    try {
      await withRetries(() => this.#log.delay(delays, call));
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== "bad-request") throw error;
      this.problems.push(`Cannot restore the delays of log "${this.name}" (${error.message})`);
    }
  }

  async place(saved: SavedConsumer): Promise<void> {
    // The backup was taken during a restore.
    if (saved.name === holdName) return;
    const { keep, call, withRetries } = this.#options;
    const { name, next, unfinished, delays = [] } = saved;
    const consumer = this.#log.consumer(name);
    const kept = keep ? await withRetries(() => consumer.info(call).catch(ifAbsent)) : null;
    const isPlaced = kept === null;
    if (isPlaced) await withRetries(() => consumer.seek(next, { unfinished, delays, ...call }));
    this.#consumers.push({ saved, isPlaced, isInUse: !isPlaced && kept.done + kept.failed > 0 });
    if (saved.letters !== undefined) {
      await this.writeJobs({ consumer: name, bytes: fromBase64(saved.letters)! });
    }
  }

  /** A consumer that is kept, and has finished jobs of this log, gets none back. If that holds for all, neither does the log. */
  async writeJobs({ consumer, bytes }: JobPage): Promise<void> {
    const { call, withRetries } = this.#options;
    const owners = this.#consumers.filter(({ saved }) => saved.name === (consumer ?? saved.name));
    if (!this.#isIncomplete && owners.length > 0 && owners.every(({ isInUse }) => isInUse)) return;
    const { missing } = await withRetries(() => (this.#log as JobLog).restoreJobs(bytes, call));
    this.#missingJobs += missing;
  }

  /** Call this after the log's last record and consumer. Reports anything missing in `problems`. */
  async finish(): Promise<void> {
    const { keep, call, withRetries } = this.#options;
    const log = this.#log;
    const info = await withRetries(() => log.info(call));
    if (info.generation !== this.#generation) {
      this.problems.push(`Cannot restore log "${this.name}": it was deleted meanwhile`);
      return;
    }
    const consumers = this.#consumers.length === 0 ? [] : await withRetries(() => log.consumers(call));
    this.#verify(info, consumers);
    if (this.#missingJobs > 0) {
      this.problems.push(
        `Cannot restore ${this.#missingJobs} waiting jobs of log "${this.name}": their records are trimmed; delete the log, and restore again`,
      );
    }
    // Only after verification: the backup's retention must not trim a log that turns out to hold other records.
    if (!keep && !sameRetention(info.retention ?? null, this.#retention ?? null)) {
      await withRetries(() => log.retain(this.#retention ?? null, call));
    }
    await this.release();
  }

  /** Lets retention run again. */
  async release(): Promise<void> {
    const { call, withRetries } = this.#options;
    if (this.#isHeld) await withRetries(() => this.#log.consumer(holdName).forget(call));
    this.#isHeld = false;
  }

  #verify(info: LogInfo, consumers: readonly ConsumerInfo[]): void {
    const { name, first, next } = this.#saved;
    const deleted = Math.max(0, Math.min(info.first, next) - first);
    const missing = deleted + Math.max(0, next - info.next);
    // After an earlier restore, or in the source cluster, retention deletes records that no consumer needs.
    let isHarmless = missing === deleted && info.retention !== undefined &&
      info.first <= this.#writer!.firstWritten;
    for (const { saved, isPlaced } of this.#consumers) {
      const found = consumers.find((one) => one.name === saved.name);
      if (found === undefined) {
        this.problems.push(
          `Cannot restore consumer "${saved.name}" of log "${name}": it was deleted meanwhile`,
        );
        continue;
      }
      const needed = saved.unfinished.reduce((least, offset) => Math.min(least, offset), saved.next);
      const hasWorked = !isPlaced && found.done + found.failed > 0;
      const isKeptAside = found.needed <= needed &&
        found.waiting + found.leased >= saved.unfinished.length + next - saved.next;
      if (!isKeptAside && Math.max(needed, first) < first + deleted && !hasWorked) isHarmless = false;
    }
    if (missing === 0 || isHarmless) return;
    this.problems.push(
      `Cannot restore ${missing} of the ${
        next - first
      } records of log "${name}": its first offset is ${info.first} and its next offset ` +
        `is ${info.next}; delete the log, and restore again`,
    );
  }

  async #create(group: string | undefined): Promise<LogInfo> {
    const { call, withRetries } = this.#options;
    const { name, first } = this.#saved;
    const retention = this.#retention;
    const settings: LogSettings = {
      ...(group === undefined ? {} : { group }),
      ...(first === 0 ? {} : { first }),
      ...(retention === undefined ? {} : { retention }),
    };
    try {
      return await withRetries(() => this.#log.create({ ...settings, ...call }));
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
      if (error.code === "bad-request" && retention?.ageMs !== undefined) {
        const { ageMs: _, ...others } = retention;
        this.#retention = Object.keys(others).length === 0 ? undefined : others;
        this.problems.push(`Cannot restore the max-age of log "${name}" (${error.message})`);
        return await this.#create(group);
      }
      if (error.code !== "exists-differently") throw error;
      // The log already exists with another group or retention. Its records decide whether it is the same log.
      const info = await withRetries(() => this.#log.info(call));
      if (group !== undefined && info.group !== group) return await this.#create(undefined);
      if (info.next >= first) return info;
      if (info.first === info.next) return await withRetries(() => this.#log.create({ first, ...call }));
      throw new CarillonError(
        "exists-differently",
        `Cannot write record ${first} of log "${name}": it has other records, and its next offset is ${info.next}`,
      );
    }
  }
}

function ifAbsent(error: unknown): null {
  if (error instanceof CarillonError && error.code === "not-found") return null;
  throw error;
}
