/** The stores forget a file before they remove it, and even if that fails. An erasure must not end while such a file exists. */
import { failureLog } from "../../util/failure_log.ts";
import type { Files } from "../data/partial_file.ts";

export class FailedRemovals {
  /** The stores use these instead of the disk's. */
  readonly files: Files;
  readonly #onFailure: (error: unknown) => void;
  readonly #failed = new Set<string>();
  /** These never reject. */
  readonly #running = new Map<string, Promise<void>>();

  constructor(files: Files, log: (message: string) => void) {
    this.#onFailure = failureLog(log, "Cannot remove a file for an erasure");
    this.files = {
      list: () => files.list(),
      read: (name, offset, length) => files.read(name, offset, length),
      size: (name) => files.size(name),
      open: (name) => files.open(name),
      preallocate: (name, bytes) => this.#reuse(name, () => files.preallocate(name, bytes)),
      rename: (name, to) => this.#reuse(to, () => files.rename(name, to)),
      remove: (name) => this.#remove(files, name),
    };
  }

  /** Awaits the removals in progress, and repeats those that have failed. Resolves to whether all have succeeded. */
  async retry(): Promise<boolean> {
    await Promise.all(this.#running.values());
    await Promise.all([...this.#failed].map((name) => this.#again(name).catch(this.#onFailure)));
    return this.#failed.size === 0;
  }

  #remove(files: Files, name: string): Promise<void> {
    const running = this.#running.get(name);
    if (running !== undefined) return running.then(() => this.#remove(files, name));
    const end = (hasFailed: boolean): void => {
      this.#running.delete(name);
      if (hasFailed) this.#failed.add(name);
      else this.#failed.delete(name);
    };
    const removal = files.remove(name);
    this.#running.set(name, removal.then(() => end(false), (error) => end(error.code !== "ENOENT")));
    return removal;
  }

  #again(name: string): Promise<void> {
    return this.#running.get(name) ?? this.files.remove(name).catch((error) => {
      if (error.code !== "ENOENT") throw error;
    });
  }

  /** Names depend on content, so one can be needed again. The old file goes first, or a retry would remove the new one. */
  async #reuse(name: string, create: () => Promise<void>): Promise<void> {
    while (this.#running.has(name) || this.#failed.has(name)) await this.#again(name);
    await create();
  }
}
