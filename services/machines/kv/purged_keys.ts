/**
 * The deletions of `opPurgeEntries`, for the cursors that were open when it was applied. The command has only a placeholder
 * in the history, so that it evicts no change. Its keys stay in memory for a short time, and are in no checkpoint.
 */
import type { Millis } from "../../../core/ids.ts";
import type { KeyRange } from "../keys.ts";

export interface PurgedPage extends KeyRange {
  /** Sorted. Null once they are evicted: a cursor that still needs them is lost. */
  keys: readonly string[] | null;
}

/** The memory of a string in an array, besides its characters. */
const keyOverheadBytes = 32;

export class PurgedKeys {
  /** The memory of the keys. */
  bytes = 0;
  /** By the number of their placeholder. */
  readonly #pages = new Map<number, PurgedPage>();
  /** The pages that have keys, oldest first, with their memory. */
  readonly #sizes = new Map<PurgedPage, number>();
  /** The first poll since a page was last added or read. */
  #unreadSince: Millis | null = null;

  /** The newest page keeps its keys even beyond `bytesMax`. */
  add(placeholder: number, page: PurgedPage, bytesMax: number): void {
    this.#pages.set(placeholder, page);
    if (page.keys === null) return;
    const bytes = page.keys.reduce((sum, key) => sum + key.length + keyOverheadBytes, 0);
    this.#evictDownTo(bytesMax - bytes);
    this.#sizes.set(page, bytes);
    this.bytes += bytes;
    this.noteRead();
  }

  at(placeholder: number): PurgedPage | undefined {
    return this.#pages.get(placeholder);
  }

  noteRead(): void {
    this.#unreadSince = null;
  }

  /** The placeholder has been evicted. */
  delete(placeholder: number): void {
    const page = this.#pages.get(placeholder);
    if (this.#pages.delete(placeholder)) this.#evict(page!);
  }

  /** Evicts all keys once no cursor has read any for `unreadMs`. */
  poll(now: Millis, unreadMs: Millis): void {
    if (this.bytes > 0 && now - (this.#unreadSince ??= now) >= unreadMs) this.#evictDownTo(0);
  }

  #evictDownTo(bytes: number): void {
    for (const page of this.#sizes.keys()) {
      if (this.bytes <= bytes) return;
      this.#evict(page);
    }
  }

  #evict(page: PurgedPage): void {
    this.bytes -= this.#sizes.get(page) ?? 0;
    this.#sizes.delete(page);
    page.keys = null;
  }
}
