/** Writes the parts of a backup into a running cluster of any topology, and verifies the counts. */
import { CarillonError } from "../../../core/errors.ts";
import type { Carillon } from "../../../services/api.ts";
import type { Missing } from "../../../services/backup/missing.ts";
import type { BackupSection, SavedEntry, SavedLog } from "../file/content.ts";
import { refusePartial } from "../file/missing.ts";
import { EtcdOrder } from "./etcd_order.ts";
import { LogRestore } from "./restore_log.ts";
import { type Retry, withRetries } from "./retry.ts";
import type { Written } from "./write_entries.ts";
import { noRecords } from "./write_log.ts";

/** Number of key blocks written concurrently. */
const concurrentBlocks = 4;

/** The keys and logs to restore. */
export interface Selection {
  hasKey(key: Uint8Array): boolean;
  hasLog(log: Pick<SavedLog, "name" | "group"> & { readonly next?: number }): boolean;
}

export interface RestoreOptions {
  /** Keep existing keys, retention settings and consumers unchanged. */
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
  /** Why some logs are not restored completely, by name. The restore is a success only if there are none. */
  readonly problems: Map<string, string> = new Map();
  /** What the backup lacks, once its first part has been read. */
  missing: Missing | undefined;
  readonly #target: Pick<Carillon, "log">;
  readonly #options: RestoreOptions;
  /** Maps each saved group to a target group. Its logs stay together, as a queue and its dead-letter log must. */
  readonly #groups: Map<string, string>;
  readonly #etcd = new EtcdOrder();
  #log: LogRestore | null = null;
  #confirmedKeys = 0;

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
        } else if (kind === "keys") {
          const write = this.#writeKeys(this.#etcd.hold(this.#selected(content)));
          writing.add(write);
          // A failed write stays in the set, and throws where the set is awaited.
          write.then(() => writing.delete(write), () => {});
          if (writing.size >= concurrentBlocks) await Promise.race(writing);
          await this.#writeEtcd(false);
        } else if (kind === "log") {
          await this.#finishLog();
          await this.#openLog(content);
        } else if (kind === "records") await this.#withLog((log) => log.write(content));
        else if (kind === "consumer") await this.#withLog((log) => log.place(content));
        else {
          // The sender of a joined file omits what is not selected.
          if (this.#options.only !== undefined) keys = content.keys;
          await this.#finishLog();
        }
        await this.#options.onProgress?.();
      }
      await Promise.all(writing);
      await this.#writeEtcd(true);
    } finally {
      await Promise.allSettled(writing);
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
    const { keep, timeoutMs, only, shardOf } = this.#options;
    if (only?.hasLog(saved) === false) return;
    this.#log = new LogRestore(this.#target.log(saved.name), saved, {
      keep,
      counts: this.counts,
      call: timeoutMs === undefined ? {} : { timeoutMs },
      withRetries: this.#options.withRetries ?? withRetries,
    });
    await this.#withLog(async (log) => {
      const home = this.#groups.get(saved.group);
      const { group } = await log.open(home && (shardOf?.(saved.name, home) ?? home));
      if (!this.#groups.has(saved.group)) this.#groups.set(saved.group, group);
      this.counts.logs++;
    });
  }

  async #finishLog(): Promise<void> {
    await this.#withLog(async (log) => {
      await log.finish();
      if (log.problems.length > 0) this.problems.set(log.name, log.problems.join("; "));
    });
    this.#log = null;
  }

  /** Does nothing once the log has been refused: a log that cannot be restored must not stop the others. */
  async #withLog(work: (log: LogRestore) => Promise<void>): Promise<void> {
    const log = this.#log;
    if (log === null) return;
    try {
      await work(log);
    } catch (error) {
      const isAboutLog = error instanceof CarillonError &&
        ["exists-differently", "unexpected-offset", "bad-request"].includes(error.code);
      if (!isAboutLog) throw error;
      this.problems.set(log.name, error.message);
      this.#log = null;
      await log.release();
    }
  }
}
