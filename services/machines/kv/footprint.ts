/** What entries count towards a quota. Nothing here is replicated. */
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

export function keyMemoryOf(keyLength: number, hasTtl: boolean): number {
  return Math.ceil(indexBytesOf(keyLength)) + (hasTtl ? deadlineIndexBytes : 0);
}

export class Footprints {
  readonly #index: KeyIndex;
  readonly #files: DataFiles;
  /** The bytes of an item before its key. */
  readonly #keyAt: number;

  constructor(index: KeyIndex, files: DataFiles, keyAt: number) {
    this.#index = index;
    this.#files = files;
    this.#keyAt = keyAt;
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
      sum.bytes += this.#files.size(index.address) - this.#keyAt;
      sum.keyMemory += keyMemoryOf(index.keyLength, index.deadline !== null);
      return true;
    });
    return next;
  }
}
