/** Background maintenance of data files: compaction, deletion of unreferenced files, and scrubbing. */
import type { Millis } from "../../../core/ids.ts";
import { CarillonError } from "../../../core/errors.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import type { DataFiles } from "../../../services/machines/store/data_files.ts";
import { compact } from "../data/compactor.ts";
import { startOf } from "../data/directory.ts";
import type { DataStore, Repair } from "../data/store.ts";
import type { Clock } from "../../runtime.ts";
import { describeSystemError } from "../../runtime/system_errors.ts";
import type { CheckpointLimits } from "./limits.ts";
import type { CheckpointStore } from "./store.ts";

export interface MaintenanceOptions {
  readonly replicas: readonly Replica[];
  readonly checkpoints: CheckpointStore;
  readonly data: DataStore;
  readonly clock: Clock;
  readonly limits: CheckpointLimits;
  readonly log: (message: string) => void;
}

/** The compaction state of one replica. */
interface Seen {
  /** `DataFiles.unexamined`, and since when it has had this value. */
  unexamined: number;
  since: Millis;
  isDiskFull: boolean;
  /** The files must be examined even if nothing is freed, but not before `notBefore`. */
  isDue: boolean;
  notBefore: Millis;
  /** Failed attempts in a row. */
  failures: number;
  servedAt?: Millis;
}

export class Maintenance {
  readonly #options: MaintenanceOptions;
  readonly #seen = new WeakMap<DataFiles, Seen>();
  #compacting: Promise<void> | null = null;
  #scrubbing: Promise<void> | null = null;
  #closed = false;

  constructor(options: MaintenanceOptions) {
    this.#options = options;
  }

  async close(): Promise<void> {
    this.#closed = true;
    await Promise.all([this.#compacting, this.#scrubbing]);
  }

  /**
   * Compacts mostly dead files in the background. `mayWrite` is checked before each new file, and `done` is called
   * when files have been released. `keepsJobs`: an erasure waits for jobs that new plans would put last again and again.
   */
  compact(isDiskFull: boolean, keepsJobs: boolean, mayWrite: () => boolean, done: () => void): void {
    if (this.#compacting !== null || this.#closed) return;
    const wasteful = this.#options.replicas.filter(({ files, isLost }) =>
      !isLost && this.#hasJobs(files, isDiskFull, keepsJobs)
    );
    if (wasteful.length === 0) return;
    // `mayWrite` may allow only one job, which must not always be the first replica's.
    wasteful.sort((a, b) => (this.#seenOf(a.files).servedAt ?? 0) - (this.#seenOf(b.files).servedAt ?? 0));
    this.#compacting = this.#compact(wasteful, mayWrite).then((isSmaller) => {
      this.#compacting = null;
      if (isSmaller) done();
    });
  }

  /**
   * Commands choose the jobs, so that all nodes produce the same files. Space freed by the last commands is
   * examined here once nothing more is being freed, when all nodes have the same state as well.
   */
  #hasJobs(files: DataFiles, isDiskFull: boolean, keepsJobs: boolean): boolean {
    const { clock, limits } = this.#options;
    const now = clock.now().mono;
    const { unexamined } = files;
    const seen = this.#seenOf(files);
    if (unexamined !== seen.unexamined) Object.assign(seen, { unexamined, since: now });
    if (isDiskFull !== seen.isDiskFull) Object.assign(seen, { isDiskFull, isDue: true, notBefore: 0 });
    const isCalm = now - seen.since >= limits.reclaimMs / 4;
    const isDue = unexamined >= files.fileBytes || unexamined > 0 && (isCalm || isDiskFull) ||
      seen.isDue && now >= seen.notBefore && (unexamined === 0 || isDiskFull);
    if (isDue && (files.jobs.length === 0 || isDiskFull && !keepsJobs)) {
      files.examine(isDiskFull);
      seen.isDue = false;
    }
    return files.jobs.length > 0;
  }

  #seenOf(files: DataFiles): Seen {
    let seen = this.#seen.get(files);
    if (seen === undefined) {
      // A checkpoint holds no jobs, so a restored state has to be examined.
      seen = { unexamined: 0, since: 0, isDiskFull: false, isDue: true, notBefore: 0, failures: 0 };
      this.#seen.set(files, seen);
    }
    return seen;
  }

  /** Returns the location of an item with this checksum and size, or null. */
  findItem(sum: number, size: number): { readonly id: string; readonly offset: number } | null {
    for (const { stored } of this.#options.replicas.flatMap(({ files }) => files.full)) {
      for (
        let item = stored?.sums.indexOf(sum) ?? -1;
        item >= 0;
        item = stored!.sums.indexOf(sum, item + 1)
      ) {
        const offset = startOf(stored!.ends, item);
        if (stored!.ends[item]! - offset === size) return { id: stored!.id, offset };
      }
    }
    return null;
  }

  /** Removes the data files that neither a replica nor a checkpoint needs. */
  async sweep(): Promise<void> {
    const { replicas, checkpoints, data } = this.#options;
    await data.sweep(() =>
      new Set([
        ...checkpoints.files,
        ...replicas.flatMap(({ files }) =>
          files.full.flatMap(({ stored }) => stored === null ? [] : [stored.id])
        ),
      ])
    );
  }

  /**
   * Verifies every data file and fetches damaged ones from peers. This runs in the background, because it can take
   * minutes, during which checkpoints are due.
   */
  scrub(repair: (id: string) => Promise<Repair>): void {
    if (this.#closed) return;
    this.#scrubbing ??= this.#scrub(repair).finally(() => this.#scrubbing = null);
  }

  async #scrub(repair: (id: string) => Promise<Repair>): Promise<void> {
    const { data, log } = this.#options;
    const { pace } = this.#pacer();
    for (const id of data.ids) {
      try {
        await pace(data.sizeOf(id));
        await data.check(id);
      } catch (error) {
        if (this.#closed) return;
        if (error instanceof CarillonError && error.code !== "corrupt") continue;
        data.noteDamage(id, describeSystemError(error));
        try {
          const { isBetter, pending } = await repair(id);
          if (!isBetter && pending !== undefined) log(pending.message);
          else if (!isBetter) {
            log(`No other node has the data file "data-${id}", so its contents may be lost`);
          }
        } catch (error) {
          if (this.#closed) return;
          log(
            `Cannot repair the data file "data-${id}": ${
              describeSystemError(error)
            }; the next read or scrub retries`,
          );
        }
      }
    }
  }

  /** Returns whether any file was released. */
  async #compact(wasteful: readonly Replica[], mayWrite: () => boolean): Promise<boolean> {
    const { data, clock, limits, log } = this.#options;
    const { pause, pace } = this.#pacer();
    let isSmaller = false;
    for (const replica of wasteful) {
      const seen = this.#seenOf(replica.files);
      try {
        if (!await compact(replica, { store: data, pause, pace, mayWrite })) continue;
        isSmaller = true;
        seen.servedAt = clock.now().mono;
        // Items that were freed while being copied are dead space in the new files.
        Object.assign(seen, { isDue: true, notBefore: clock.now().mono + limits.reclaimMs / 4, failures: 0 });
      } catch (error) {
        if (this.#closed) return false;
        const waitMs = Math.min(limits.retryMs * 2 ** seen.failures++, limits.everyMs);
        Object.assign(seen, { isDue: true, notBefore: clock.now().mono + waitMs });
        log(`Cannot compact data files: ${describeSystemError(error)}; retrying later`);
      }
    }
    return isSmaller;
  }

  /** `pace` enforces the rate limit. Both functions yield to the event loop, and throw once the node is closed. */
  #pacer(): { readonly pause: () => Promise<void>; readonly pace: (bytes: number) => Promise<void> } {
    const { clock, limits } = this.#options;
    const pause = async (): Promise<void> => {
      await new Promise<void>((resolve) => clock.soon(resolve));
      if (this.#closed) throw new CarillonError("closed", "Cannot continue: this node is closed");
    };
    let at: Millis = clock.now().mono;
    const pace = async (bytes: number): Promise<void> => {
      at += bytes / limits.bytesPerSecond * 1_000;
      if (at > clock.now().mono) await new Promise<void>((resolve) => clock.wakeAt(at, resolve));
      else at = clock.now().mono;
      await pause();
    };
    return { pause, pace };
  }
}
