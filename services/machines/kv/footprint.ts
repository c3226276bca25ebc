/** What entries count towards a quota. Nothing here is replicated. */
import { binaryBytes, type Reader } from "../../memory/bytes.ts";
import type { KeyRange } from "../keys.ts";
import type { DataFiles } from "../store/data_files.ts";
import { indexBytesOf, type KeyIndex } from "../store/key_index.ts";
import { deadlineIndexBytes } from "./deadlines.ts";

export interface Footprint {
  keys: number;
  /** Of keys, types and values. */
  bytes: number;
  keyMemory: number;
}

export interface FootprintObserver {
  /** The footprint of the key in the `length` bytes at `at` changes by these amounts. It must not use the index. */
  onEntry(key: Uint8Array, at: number, length: number, keys: number, bytes: number, keyMemory: number): void;
}

export function keyMemoryOf(keyLength: number, hasTtl: boolean): number {
  return Math.ceil(indexBytesOf(keyLength)) + (hasTtl ? deadlineIndexBytes : 0);
}

export class Footprints {
  /** While this is null, callers skip `beforePut` and `beforeDelete`. */
  observer: FootprintObserver | null = null;
  readonly #index: KeyIndex;
  readonly #files: DataFiles;
  /** The bytes of an item before its key. */
  readonly #keyAt: number;

  constructor(index: KeyIndex, files: DataFiles, keyAt: number) {
    this.#index = index;
    this.#files = files;
    this.#keyAt = keyAt;
  }

  /** Null if the key has no entry. */
  of(key: string): Footprint | null {
    return this.#index.find(key) ? { keys: 1, bytes: this.#bytes, keyMemory: this.#keyMemory } : null;
  }

  /** For the entry that the index has searched. `entry` is at its key, type and value. */
  beforePut(exists: boolean, entry: Reader, keyLength: number, hasTtl: boolean): void {
    const bytes = entry.left - (exists ? this.#bytes : 0);
    const keyMemory = keyMemoryOf(keyLength, hasTtl) - (exists ? this.#keyMemory : 0);
    if (bytes === 0 && keyMemory === 0) return;
    this.observer!.onEntry(entry.bytes, entry.at, keyLength, exists ? 0 : 1, bytes, keyMemory);
  }

  /** For the entry that the index has found. */
  beforeDelete(): void {
    const key = binaryBytes(this.#index.key);
    this.observer!.onEntry(key, 0, key.length, -1, -this.#bytes, -this.#keyMemory);
  }

  /** Adds the first `limit` entries of a range to `sum`. Returns the key of the next one, if there is one. */
  sum({ from, to }: KeyRange, limit: number, sum: Footprint): string | null {
    const index = this.#index;
    let next: string | null = null;
    index.walk(from, to, false, () => {
      if (limit-- === 0) {
        next = index.key;
        return false;
      }
      sum.keys++;
      sum.bytes += this.#bytes;
      sum.keyMemory += this.#keyMemory;
      return true;
    });
    return next;
  }

  get #bytes(): number {
    return this.#files.size(this.#index.address) - this.#keyAt;
  }

  get #keyMemory(): number {
    return keyMemoryOf(this.#index.keyLength, this.#index.deadline !== null);
  }
}
