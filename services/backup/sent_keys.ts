/**
 * The keys that a backup has received from a replica, so that another one can supply the rest. Replicas send keys in the
 * order of their own files, so there is no last key to continue from. Each key costs the 8 bytes of its hash.
 */
import { Hash } from "../memory/hash.ts";

export class SentKeys {
  #hashes = new Float64Array(1_024);
  #count = 0;
  #isSorted = true;

  add(key: string): void {
    if (this.#count === this.#hashes.length) {
      const grown = new Float64Array(2 * this.#count);
      grown.set(this.#hashes);
      this.#hashes = grown;
    }
    this.#hashes[this.#count++] = hashOf(key);
    this.#isSorted = false;
  }

  /** Very rarely true for another key, which the caller detects by counting. */
  has(key: string): boolean {
    if (!this.#isSorted) this.#hashes.subarray(0, this.#count).sort();
    this.#isSorted = true;
    const hash = hashOf(key);
    let [low, high] = [0, this.#count];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#hashes[middle]! < hash) low = middle + 1;
      else high = middle;
    }
    return low < this.#count && this.#hashes[low] === hash;
  }
}

function hashOf(key: string): number {
  return new Hash().text(key).integer();
}
