/**
 * Restores one log with its consumers, and verifies the result.
 *
 * Retention spares only what a consumer needs, and consumers can be placed only after the records. Until then a temporary
 * consumer at the start of the log holds retention back. It is part of the cluster's state, so it also protects the
 * records between an interrupted restore and the next one. `QueueRestore` places the jobs. With the merge `rr`, which has none,
 * seeks place the consumers.
 */
import { CarillonError } from "../../../core/errors.ts";
import type {
  ConsumerInfo,
  JobInfo,
  Log,
  LogInfo,
  LogSettings,
  Queue,
  Retention,
} from "../../../services/api.ts";
import { restoreConsumer } from "../../../services/machines/log/names.ts";
import { sameRetention } from "../../../services/machines/log/retention.ts";
import { timeOfMajor } from "../../../services/machines/log/time.ts";
import { readRows } from "../../../services/machines/queue/tables.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { anyLog, type JobPage } from "../../../services/queue/backup.ts";
import { count } from "../../util/units.ts";
import type { SavedConsumer, SavedLog, SavedRecord } from "../file/content.ts";
import { witness } from "../file/legacy/carriers.ts";
import type { RestoredConsumer } from "./consumer_report.ts";
import { QueueRestore, type QueueRestoreOptions } from "./restore_queue.ts";
import { SavedJobs } from "./saved_jobs.ts";
import { checkReaches, LogWriter } from "./write_log.ts";

/** A backup has these if it was taken during a restore. */
const temporary: readonly string[] = [restoreConsumer, witness];

interface LogRestoreOptions extends QueueRestoreOptions {
  /** The log is a `dryLog`. */
  readonly dryRun: boolean;
}

export class LogRestore {
  readonly #log: Queue;
  readonly #saved: SavedLog;
  readonly #options: LogRestoreOptions;
  readonly #jobs: SavedJobs;
  /** The saved retention, without the limits that this cluster cannot apply. */
  #retention: Retention | undefined;
  #writer: LogWriter | null = null;
  #generation: number | undefined;
  #isHeld = false;
  /** The consumers that the log had. Null if this restore has created it. */
  #before: readonly ConsumerInfo[] | null = null;
  /** The log's next offset before the restore. */
  #known = 0;
  /** Undefined until the log turns out to be a queue, and null with the merge `rr`. */
  #queue: QueueRestore | null | undefined;
  /** The trimmed records that a consumer may need again. */
  #trimmed = { from: Infinity, to: 0 };
  /** The records before this offset may be those of another log with this name. */
  #uncompared = 0;
  #areConsumersPlaced = false;
  readonly #consumers: { readonly saved: SavedConsumer; isPlaced: boolean }[] = [];
  /** What could not be restored, although the rest of the log was. */
  readonly problems: string[] = [];
  /** Valid after `finish`. */
  readonly report: RestoredConsumer[] = [];

  constructor(log: Log, saved: SavedLog, options: LogRestoreOptions) {
    this.#log = log as Queue;
    this.#saved = saved;
    this.#options = options;
    this.#jobs = new SavedJobs(saved);
    this.#retention = saved.retention;
  }

  get name(): string {
    return this.#saved.name;
  }

  /** Creates or finds the log, in `group` if it is new. Throws `exists-differently`. */
  async open(group: string | undefined): Promise<LogInfo> {
    const { call, withRetries } = this.#options;
    const { hasJobs, needed, delays, forgotten, first, next } = this.#saved;
    // `create` moves an empty log to the first offset, past the jobs that are kept aside.
    const found = (hasJobs || needed) && await withRetries(() => this.#log.info(call).catch(ifAbsent));
    if (found && found.first > 0 && found.next < next) await this.#checkTrimmed(found.first);
    let info: LogInfo & { readonly created?: boolean } = await this.#create(group);
    this.#generation = info.generation;
    this.#known = found === undefined ? info.next : found?.next ?? 0;
    if (info.created !== true) this.#before = await withRetries(() => this.#log.consumers(call));
    if (hasJobs || needed || delays || forgotten || this.#before?.length || info.retention && first < next) {
      await this.#hold();
      // Retention may have run until now.
      if (info.first < info.next) {
        info = {
          ...info,
          first: (await withRetries(() => this.#log.info(call))).first,
        };
      }
    }
    this.#trimmed = { from: this.#neededFrom(), to: info.first };
    this.#writer = new LogWriter(this.#log, info, this.#options);
    return info;
  }

  async write(records: readonly SavedRecord[]): Promise<void> {
    await this.#writer!.write(records);
    const { from, to } = this.#trimmed;
    await this.#queue?.keepAside(records.filter(({ offset }) => offset >= from && offset < to));
  }

  async place(saved: SavedConsumer): Promise<void> {
    if (temporary.includes(saved.name)) return;
    if (this.#queue === undefined) await this.#hold();
    this.#jobs.addConsumer(saved);
    this.#consumers.push({ saved, isPlaced: await (this.#queue?.place(saved) ?? this.#seek(saved)) });
  }

  async writeJobs(page: JobPage): Promise<void> {
    await this.#afterConsumers();
    await this.#writePage(page);
  }

  /** Call this after the log's last record and consumer. Reports anything missing in `problems`. */
  async finish(): Promise<void> {
    const { keep, call, withRetries } = this.#options;
    const log = this.#log;
    await this.#afterConsumers();
    await this.#queue?.finish(this.#jobs);
    const consumers = this.#consumers.length === 0
      ? []
      : await withRetries(() => this.#options.dryRun ? this.#foresee() : log.consumers(call));
    const info = await withRetries(() => log.info(call));
    if (info.generation !== this.#generation) {
      this.problems.push(`Cannot restore log "${this.name}": it was deleted meanwhile`);
      return;
    }
    this.#verifyRecords(info, consumers);
    this.#verifyJobs(info, consumers);
    // Only after verification: the backup's retention must not trim a log that turns out to hold other records.
    if (!keep && !sameRetention(info.retention ?? null, this.#retention ?? null)) {
      await withRetries(() => log.retain(this.#retention ?? null, call));
    }
    await this.release();
  }

  /** Lets retention and the workers run again. */
  async release(): Promise<void> {
    const { call, withRetries } = this.#options;
    if (this.#isHeld) await withRetries(() => this.#log.consumer(restoreConsumer).forget(call));
    this.#isHeld = false;
  }

  /**
   * For a log that is shorter than the backup's, as one is that was created again. Its trimmed records cannot be compared, but a job that
   * is newer than the backup cannot have one of the backup's offsets. Placing its consumer would end it.
   */
  async #checkTrimmed(first: number): Promise<void> {
    const { savedAt, call, withRetries } = this.#options;
    this.#uncompared = first;
    let other: JobInfo | undefined;
    let cursor: string | undefined;
    do {
      const page = await withRetries(() => this.#log.jobs({ ...call, limit: 1_000, cursor }).catch(ifAbsent));
      other = page?.jobs.find(({ offset, state, appendedAtMs = 0 }) =>
        offset < first && state !== "dead" && appendedAtMs > timeOfMajor(savedAt)
      );
      cursor = page?.cursor;
    } while (other === undefined && cursor !== undefined);
    if (other === undefined) return;
    throw new CarillonError(
      "exists-differently",
      `Cannot restore log "${this.name}": it has other jobs, such as record ${other.offset}, which is newer than the backup`,
    );
  }

  /** For a dry run: what `placeConsumer` would decide, and the jobs that each consumer would then have. */
  async #foresee(): Promise<readonly ConsumerInfo[]> {
    const { keep, call } = this.#options;
    const { first, next } = await this.#log.info(call);
    const [end, known] = [this.#saved.next, this.#known];
    const all = known - first - this.#jobs.cancelled(first, known);
    const foreseen: ConsumerInfo[] = [];
    for (const one of this.#consumers) {
      const { name } = one.saved;
      const was = this.#was(name);
      const isKept = keep && was !== undefined &&
        (hasWorked(was) || was.retried + was.leased > 0 || was.waiting < all ||
          one.saved.next < first && known >= end);
      one.isPlaced = !isKept;
      let waiting = this.#jobs.count(name);
      if (isKept) waiting += was.waiting + was.leased - this.#jobs.count(name, known);
      else if (was === undefined) waiting += next - Math.max(first, end);
      else if (known > end) waiting += await this.#countLater(name);
      foreseen.push({ ...was!, name, waiting, leased: 0 });
    }
    return foreseen;
  }

  /** The consumer's unfinished jobs that were appended after the backup. */
  async #countLater(consumer: string): Promise<number> {
    let later = 0;
    let cursor: string | undefined;
    do {
      const page = await this.#log.jobs({ ...this.#options.call, consumer, limit: 1_000, cursor });
      later += page.jobs.filter(({ offset, state }) => offset >= this.#saved.next && state !== "dead").length;
      cursor = page.cursor;
    } while (cursor !== undefined);
    return later;
  }

  async #hold(): Promise<void> {
    const { call, withRetries } = this.#options;
    this.#queue = await QueueRestore.begin(this.#log, this.#saved, this.#known, this.#options);
    if (this.#queue === null) await withRetries(() => this.#log.consumer(restoreConsumer).seek(0, call));
    if (this.#queue === null && (this.#saved.hasJobs || this.#saved.delays)) {
      this.problems.push(
        `Cannot restore the jobs and delays of log "${this.name}": this cluster has the merge rr, whose positions have no timestamps`,
      );
    }
    this.#isHeld = true;
  }

  /** The oldest record that a consumer needs which may get placed. Backups before 0.5.0 do not tell. */
  #neededFrom(): number {
    const { first, needed } = this.#saved;
    const candidates = needed ?? this.#before?.map(({ name }) => ({ name, offset: first })) ?? [];
    return candidates
      .filter(({ name }) => !temporary.includes(name) && !(this.#options.keep && hasWorked(this.#was(name))))
      .reduce((least, { offset }) => Math.min(least, offset), Infinity);
  }

  #was(consumer: string): ConsumerInfo | undefined {
    return this.#before?.find(({ name }) => name === consumer);
  }

  /** Whether the log lacked records. Without steps, the hold that an earlier restore has left is the only sign of that. */
  get #isIncomplete(): boolean {
    if (this.#queue) return this.#queue.known < this.#saved.next;
    return this.#known < this.#saved.next || this.#was(restoreConsumer) !== undefined;
  }

  /** Returns false if the consumer is kept. */
  async #seek({ name, next, unfinished, delays = [] }: SavedConsumer): Promise<boolean> {
    const { keep, call, withRetries } = this.#options;
    const consumer = this.#log.consumer(name);
    const kept = keep ? await withRetries(() => consumer.info(call).catch(ifAbsent)) : null;
    // A program may have created it on the empty log. A worker that has begun during the restore has no progress either.
    if (kept !== null && (hasWorked(this.#was(name)) || !this.#isIncomplete)) return false;
    await withRetries(() => consumer.seek(next, { unfinished, delays, ...call }));
    return true;
  }

  /** Whether all these consumers are kept, and have had the backup's jobs. `consumer`: only this one. */
  #isInUse(consumer?: string): boolean {
    const owners = this.#consumers.filter(({ saved }) => saved.name === (consumer ?? saved.name));
    return !this.#isIncomplete && owners.length > 0 &&
      owners.every(({ isPlaced }) => !isPlaced);
  }

  async #afterConsumers(): Promise<void> {
    if (this.#areConsumersPlaced || !this.#queue) return;
    this.#areConsumersPlaced = true;
    if (!this.#options.keep) await this.#queue.reset();
    if (!this.#isInUse()) await this.#queue.delay();
  }

  async #writePage({ consumer, bytes }: JobPage): Promise<void> {
    const read = readRows(new Reader().reset(bytes), anyLog);
    if (read === null) {
      throw new CarillonError(
        "bad-request",
        `Cannot restore the jobs of log "${this.name}": they are damaged, or from a later release`,
      );
    }
    const rows = this.#jobs.addPage(read);
    // A deleted schedule comes back unless all consumers have finished jobs.
    const isWanted = read[0]?.kind === "schedules" &&
      this.#consumers.some(({ saved }) => !hasWorked(this.#was(saved.name)));
    if (temporary.includes(consumer ?? "") || this.#isInUse(consumer) && !isWanted) return;
    await this.#queue?.writePage(rows);
  }

  #verifyJobs(info: LogInfo, consumers: readonly ConsumerInfo[]): void {
    const { keep } = this.#options;
    const { name: log, first, next } = this.#saved;
    const missing = this.#queue?.missing ?? 0;
    if (missing > 0) {
      this.problems.push(
        `Cannot restore ${missing} waiting jobs of log "${log}": their records are trimmed; delete the log, and restore again`,
      );
    }
    // Otherwise workers are not paused, or later cancellations stay in force.
    const isExact = !!this.#queue && missing === 0 && (!keep || this.#queue.known <= first);
    for (const { saved: { name }, isPlaced } of this.#consumers) {
      const [was, found] = [this.#was(name), consumers.find((one) => one.name === name)];
      if (found === undefined) {
        this.problems.push(`Cannot restore consumer "${name}" of log "${log}": it was deleted meanwhile`);
        continue;
      }
      const [saved, jobs] = [this.#jobs.count(name), found.waiting + found.leased];
      if (isPlaced && isExact && (jobs < saved || jobs > saved + info.next - next)) {
        this.problems.push(
          `Cannot restore consumer "${name}" of log "${log}": it has ${
            count(jobs, "unfinished job")
          }, and the backup has ${saved}; ` +
            "stop the programs that change its jobs, and restore again with --existing replace",
        );
      }
      const isAsSaved = keep && was !== undefined && !hasWorked(was) && was.waiting + was.leased === saved;
      if (this.#before === null || isAsSaved && jobs === saved) continue;
      const action = !isPlaced ? "kept" : keep || was === undefined ? "placed" : "replaced";
      const unverified = isPlaced ? 0 : this.#jobs.count(name, this.#uncompared);
      this.report.push({
        log,
        consumer: name,
        action,
        ...was && { before: was.waiting + was.leased },
        saved,
        jobs,
        ...unverified > 0 && { unverified },
      });
    }
  }

  #verifyRecords(info: LogInfo, consumers: readonly ConsumerInfo[]): void {
    const { name, first, next } = this.#saved;
    const deleted = Math.max(0, Math.min(info.first, next) - first);
    const missing = deleted + Math.max(0, next - info.next);
    // After an earlier restore, or in the source cluster, retention deletes records that no consumer needs. Steps keep the others aside.
    const hasKeptAside = !!this.#queue && this.#consumers.some(({ isPlaced }) => isPlaced);
    let isHarmless = missing === deleted && (info.retention !== undefined || hasKeptAside) &&
      info.first <= this.#writer!.firstWritten;
    for (const { saved, isPlaced } of this.#queue ? [] : this.#consumers) {
      const found = consumers.find((one) => one.name === saved.name);
      if (found === undefined || !isPlaced && hasWorked(found)) continue;
      const needed = saved.unfinished.reduce((least, offset) => Math.min(least, offset), saved.next);
      const isKeptAside = found.needed <= needed &&
        found.waiting + found.leased >= this.#jobs.count(saved.name);
      if (!isKeptAside && Math.max(needed, first) < first + deleted) isHarmless = false;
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
      checkReaches(info, this.#saved);
      return info.next >= first ? info : await withRetries(() => this.#log.create({ first, ...call }));
    }
  }
}

function hasWorked(consumer: ConsumerInfo | undefined): boolean {
  return consumer !== undefined && consumer.done + consumer.failed > 0;
}

export function ifAbsent(error: unknown): null {
  if (error instanceof CarillonError && error.code === "not-found") return null;
  throw error;
}
