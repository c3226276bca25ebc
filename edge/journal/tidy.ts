/**
 * Removes segments that are no longer needed, in the background. The superblock stops listing them first,
 * then the files are removed.
 */
import type { LogIndex } from "./log_index.ts";
import type { Pipeline } from "./pipeline.ts";
import type { Segments } from "./segments.ts";
import type { Superblock } from "./superblock.ts";
import { runsMax } from "./superblock_codec.ts";

export interface TidyOptions {
  readonly superblock: Superblock;
  readonly segments: Segments;
  readonly index: LogIndex;
  readonly pipeline: Pipeline;
}

export class Tidy {
  readonly #options: TidyOptions;
  #running: Promise<void> | null = null;
  #again = false;

  constructor(options: TidyOptions) {
    this.#options = options;
  }

  /** Checks soon whether segments can be removed. */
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
      // One check is enough for everything that happens in this turn of the event loop.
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

  /** Segments before the one where recovery begins, without an entry that may still be read. */
  #unneeded(): Set<number> {
    const { superblock: { life }, segments, index } = this.#options;
    const older = segments.numbers().filter((number) => number < life.base);
    const unneeded = older.filter((number) =>
      !index.coverage.needed(number, (group) => index.trimmedTo(group))
    );
    const fits = (gone: ReadonlySet<number>): boolean =>
      segments.runs(life.base, gone, life.kept).length <= runsMax;
    const all = new Set(unneeded);
    if (fits(all)) return all;
    // The superblock has room for a limited number of gaps. A segment that would be one too many stays until
    // its neighbours can go.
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
    // The trims have to be durable as well: otherwise stale
    // entries in other segments could come back instead.
    await pipeline.sync();
    const removals: (() => Promise<void>)[] = [];
    await superblock.update((life) => {
      const kept = segments.runs(life.base, numbers, life.kept);
      // Forgotten together with this change, not after it, so that the next change does not list them again.
      for (const number of numbers) removals.push(segments.forget(number));
      return { kept };
    });
    for (const number of numbers) index.coverage.forget(number);
    for (const remove of removals) await remove();
  }
}
