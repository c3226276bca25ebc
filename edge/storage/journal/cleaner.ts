/** Deletes obsolete segments in the background. They are removed from the superblock first, then from the disk. */
import type { LogIndex } from "./log_index.ts";
import type { Pipeline } from "./pipeline.ts";
import type { Segments } from "./segments.ts";
import type { Superblock } from "./superblock.ts";
import { runsMax } from "./superblock_codec.ts";

export interface SegmentCleanerOptions {
  readonly superblock: Superblock;
  readonly segments: Segments;
  readonly index: LogIndex;
  readonly pipeline: Pipeline;
}

export class SegmentCleaner {
  readonly #options: SegmentCleanerOptions;
  #running: Promise<void> | null = null;
  #again = false;

  constructor(options: SegmentCleanerOptions) {
    this.#options = options;
  }

  /** Schedules a check for obsolete segments. */
  soon(): void {
    this.#again = true;
    this.#running ??= this.#run();
  }

  async close(): Promise<void> {
    await this.#running;
  }

  async #run(): Promise<void> {
    const { pipeline } = this.#options;
    try {
      // One check covers everything that happens in this tick.
      await Promise.resolve();
      while (this.#again && pipeline.failure === null) {
        this.#again = false;
        await this.#remove(this.#unneeded());
      }
    } catch (error) {
      pipeline.fail(error as Error);
    } finally {
      this.#running = null;
    }
  }

  /** Returns the segments before the base segment that hold no readable entry. */
  #unneeded(): Set<number> {
    const { superblock: { state }, segments, index } = this.#options;
    const older = segments.numbers().filter((number) => number < state.base);
    const unneeded = older.filter((number) =>
      !index.coverage.needed(number, (group) => index.trimmedTo(group))
    );
    const fits = (gone: ReadonlySet<number>): boolean =>
      segments.runs(state.base, gone, state.retained).length <= runsMax;
    const all = new Set(unneeded);
    if (fits(all)) return all;
    // The superblock holds a limited number of runs. A segment whose removal would exceed it stays until its
    // neighbours can be deleted.
    const some = new Set<number>();
    for (const number of unneeded) {
      some.add(number);
      if (!fits(some)) some.delete(number);
    }
    return some;
  }

  async #remove(numbers: ReadonlySet<number>): Promise<void> {
    if (numbers.size === 0) return;
    const { superblock, segments, index, pipeline } = this.#options;
    // The trims must be durable first, or stale entries in other segments could reappear after a crash.
    await pipeline.sync();
    const removals: (() => Promise<void>)[] = [];
    await superblock.update((state) => {
      const retained = segments.runs(state.base, numbers, state.retained);
      // Unregister the segments within this update, so that the next update does not list them again.
      for (const number of numbers) removals.push(segments.forget(number));
      return { retained };
    });
    for (const number of numbers) index.coverage.forget(number);
    for (const remove of removals) await remove();
  }
}
