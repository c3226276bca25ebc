/** Writes the parts of a backup into a running cluster of any topology, and verifies the counts. */
import { CarillonError } from "../../../core/errors.ts";
import { parsePosition } from "../../../core/position.ts";
import type { Carillon, Queue } from "../../../services/api.ts";
import type { Missing } from "../../../services/backup/missing.ts";
import type { BackupSection, SavedEntry, SavedLog, SavedRecord } from "../file/content.ts";
import { refusePartial } from "../file/missing.ts";
import type { RestoredConsumer } from "./consumer_report.ts";
import { dryLog } from "./dry_run.ts";
import { EtcdOrder } from "./etcd_order.ts";
import { LogRestore } from "./restore_log.ts";
import { type Retry, withRetries } from "./retry.ts";
import type { Written } from "./write_entries.ts";
import { noRecords } from "./write_log.ts";

/** Number of key blocks written concurrently. */
const concurrentBlocks = 4;
/** A log takes several round trips, also to other regions, and there may be one for each of many tenants. */
const concurrentLogs = 32;
/** Of the records that have been read, but not written. */
const queuedBytesMax = 8 << 20;
/** What a record takes in addition to its payload. */
const recordBytes = 100;

/** The parts of one log, which are written in their order. */
interface Lane {
  /** Null once it has been refused. */
  log: LogRestore | null;
  last: Promise<void>;
}

/** The keys and logs to restore. */
export interface Selection {
  hasKey(key: Uint8Array): boolean;
  hasLog(log: Pick<SavedLog, "name" | "group"> & { readonly next?: number }): boolean;
}

export interface RestoreOptions {
  /** Keep existing keys, retention settings, and consumers that have progress. */
  readonly keep: boolean;
  /** The cluster's groups that can have logs. */
  readonly groups: readonly string[];
  readonly writeEntries: (entries: readonly SavedEntry[]) => Promise<Written>;
  /** The group for the logs of each saved group. Default: the one of the same name, or else any. */
  readonly homes?: ReadonlyMap<string, string> | undefined;
  /** Another group than `home` for a log that must stay with its keys. */
  readonly shardOf?: ((name: string, home: string) => string | undefined) | undefined;
  readonly only?: Selection | undefined;
  /** Accept a backup that is partial. */
  readonly partial?: boolean;
  /** Changes no log. `writeEntries` must then write nothing either. */
  readonly dryRun?: boolean;
  readonly timeoutMs?: number;
  /** Default: retries on the system's clock. */
  readonly withRetries?: Retry;
  /** Called after each part. */
  readonly onProgress?: () => Promise<void>;
}

export class Restore {
  /** What has been done so far; also valid after an error. */
  readonly counts = {
    // `existing` counts keys as well.
    ...noRecords(),
    keys: 0,
    logs: 0,
    /** Keys that were skipped because they have expired. */
    ended: 0,
    /** Size of the values and records read so far. */
    bytes: 0,
  };
  /** Why some logs are not restored completely, by name and in that order. The restore is a success only if there are none. */
  readonly problems: Map<string, string> = new Map();
  /** Sorted by log. */
  readonly consumers: RestoredConsumer[] = [];
  /** What the backup lacks, once its first part has been read. */
  missing: Missing | undefined;
  readonly #target: Pick<Carillon, "log">;
  readonly #options: RestoreOptions;
  /** Maps each saved group to a target group. Its logs stay together, as a queue and its dead-letter log must. */
  readonly #groups: Map<string, string>;
  readonly #etcd = new EtcdOrder();
  /** That of the log which is being read; null if it is not selected. */
  #lane: Lane | null = null;
  /** The steps of all lanes that have not succeeded. A failed one stays, and throws where they are awaited. */
  readonly #steps = new Set<Promise<void>>();
  #openLogs = 0;
  #queuedBytes = 0;
  #hasFailed = false;
  /** Called when a step ends. Racing all steps instead would take quadratic time. */
  #wake = (): void => {};
  #confirmedKeys = 0;
  #savedAt = 0;

  constructor(target: Pick<Carillon, "log">, options: RestoreOptions) {
    this.#target = target;
    this.#options = options;
    this.#groups = new Map(options.homes ?? options.groups.map((name) => [name, name]));
  }

  /** After a failure, running it again with the same parts completes the restore. */
  async run(parts: AsyncIterable<BackupSection>): Promise<void> {
    const writing = new Set<Promise<void>>();
    let keys = 0;
    try {
      for await (const { kind, content } of parts) {
        if (kind === "keys" || kind === "records") {
          for (const { bytes } of content) this.counts.bytes += bytes.byteLength;
        }
        if (kind === "head") {
          if (this.#options.partial !== true) refusePartial(content);
          ({ keys, missing: this.missing } = content);
          this.#savedAt = parsePosition(content.position)?.major ?? Number.MAX_SAFE_INTEGER;
        } else if (kind === "keys") {
          const write = this.#writeKeys(this.#etcd.hold(this.#selected(content)));
          writing.add(write);
          // A failed write stays in the set, and throws where the set is awaited.
          write.then(() => writing.delete(write), () => {});
          if (writing.size >= concurrentBlocks) await Promise.race(writing);
          await this.#writeEtcd(false);
        } else if (kind === "log") {
          this.#finishLog();
          await this.#until(() => this.#openLogs < concurrentLogs);
          await this.#openLog(content);
        } else if (kind === "records") this.#enqueue(content, (log) => log.write(content));
        else if (kind === "consumer") this.#withLog((log) => log.place(content));
        else if (kind === "jobs") this.#enqueue([content], (log) => log.writeJobs(content));
        else {
          // The sender of a joined file omits what is not selected.
          if (this.#options.only !== undefined) keys = content.keys;
          this.#finishLog();
          await this.#until(() => this.#steps.size === 0);
        }
        await this.#until(() => this.#queuedBytes <= queuedBytesMax);
        await this.#options.onProgress?.();
      }
      await Promise.all([...writing, ...this.#steps]);
      await this.#writeEtcd(true);
    } finally {
      await Promise.allSettled([...writing, ...this.#steps]);
      // Logs end in any order.
      const problems = [...this.problems].sort(([a], [b]) => a < b ? -1 : 1);
      this.consumers.sort((a, b) => a.log < b.log ? -1 : Number(a.log > b.log));
      this.problems.clear();
      for (const [name, problem] of problems) this.problems.set(name, problem);
    }
    if (this.#confirmedKeys === keys) return;
    throw new CarillonError(
      "internal",
      `Cannot verify the restore: the cluster has confirmed ${this.#confirmedKeys} of ${keys} keys`,
      { outcome: "unknown" },
    );
  }

  #selected(saved: readonly SavedEntry[]): readonly SavedEntry[] {
    const { only } = this.#options;
    const entries = only === undefined ? saved : saved.filter(({ key }) => only.hasKey(key));
    this.#confirmedKeys += saved.length - entries.length;
    return entries;
  }

  async #writeEtcd(isLast: boolean): Promise<void> {
    for (const batch of this.#etcd.release(isLast)) {
      await this.#writeKeys(batch);
      await this.#options.onProgress?.();
    }
  }

  async #writeKeys(entries: readonly SavedEntry[]): Promise<void> {
    if (entries.length === 0) return;
    const { written, existing, ended = 0 } = await this.#options.writeEntries(entries);
    this.counts.keys += written;
    this.counts.existing += existing;
    this.counts.ended += ended;
    this.#confirmedKeys += written + existing + ended;
  }

  async #openLog(saved: SavedLog): Promise<void> {
    const { keep, timeoutMs, only, shardOf, dryRun = false } = this.#options;
    if (only?.hasLog(saved) === false) return;
    const target = this.#target.log(saved.name);
    const log = new LogRestore(dryRun ? dryLog(target as Queue) : target, saved, {
      keep,
      dryRun,
      savedAt: this.#savedAt,
      counts: this.counts,
      call: timeoutMs === undefined ? {} : { timeoutMs },
      withRetries: this.#options.withRetries ?? withRetries,
    });
    const lane = this.#lane = { log, last: Promise.resolve() };
    const home = this.#groups.get(saved.group);
    this.#openLogs++;
    this.#withLog(async () => {
      const { group } = await log.open(home && (shardOf?.(saved.name, home) ?? home));
      if (home === undefined) this.#groups.set(saved.group, group);
      this.counts.logs++;
    });
    // The other logs of its group follow it.
    if (home === undefined) await lane.last;
  }

  #enqueue(items: readonly Pick<SavedRecord, "bytes">[], write: (log: LogRestore) => Promise<void>): void {
    if (this.#lane === null) return;
    const size = items.reduce((sum, { bytes }) => sum + bytes.byteLength + recordBytes, 0);
    this.#queuedBytes += size;
    this.#withLog(write, () => this.#queuedBytes -= size);
  }

  #finishLog(): void {
    this.#withLog(async (log) => {
      await log.finish();
      for (const one of log.report) this.consumers.push(one);
      if (log.problems.length > 0) this.problems.set(log.name, log.problems.join("; "));
    }, () => this.#openLogs--);
    this.#lane = null;
  }

  /** Queues a step of the current log. It is skipped once that has been refused, which must not stop the others. */
  #withLog(work: (log: LogRestore) => Promise<void>, onEnd?: () => void): void {
    const lane = this.#lane;
    if (lane === null) return;
    const step = lane.last = lane.last.then(async () => {
      const { log } = lane;
      try {
        if (log !== null && !this.#hasFailed) await work(log);
      } catch (error) {
        const isAboutLog = error instanceof CarillonError &&
          ["exists-differently", "unexpected-offset", "bad-request"].includes(error.code);
        if (!isAboutLog) throw error;
        this.problems.set(log!.name, error.message);
        lane.log = null;
        await log!.release();
      }
      onEnd?.();
      this.#steps.delete(step);
    });
    this.#steps.add(step);
    step.catch(() => this.#hasFailed = true).then(() => this.#wake());
  }

  /** Throws the error of a step that has failed. */
  async #until(isDone: () => boolean): Promise<void> {
    while (!this.#hasFailed && !isDone()) await new Promise<void>((resolve) => this.#wake = resolve);
    if (this.#hasFailed) await Promise.all(this.#steps);
  }
}
