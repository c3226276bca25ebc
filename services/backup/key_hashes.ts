/** The keys of a backup that have been seen. They come in no useful order, and may be many, so each costs only the 8 bytes of its hash. */
import { Hash } from "../memory/hash.ts";

export class KeyHashes {
  #hashes = new Float64Array(1_024);
  #count = 0;
  #isSorted = true;

  get size(): number {
    return this.#count;
  }

  add(key: string): void {
    this.#add(hashOf(key));
  }

  /** Those that were added more than once, and very rarely others. */
  repeated(): KeyHashes {
    const repeated = new KeyHashes();
    this.#sort();
    for (let at = 1; at < this.#count; at++) {
      if (this.#hashes[at] === this.#hashes[at - 1]) repeated.#add(this.#hashes[at]!);
    }
    return repeated;
  }

  #add(hash: number): void {
    if (this.#count === this.#hashes.length) {
      const grown = new Float64Array(2 * this.#count);
      grown.set(this.#hashes);
      this.#hashes = grown;
    }
    this.#hashes[this.#count++] = hash;
    this.#isSorted = false;
  }

  /** Very rarely true for another key. */
  has(key: string): boolean {
    this.#sort();
    const hash = hashOf(key);
    let [low, high] = [0, this.#count];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#hashes[middle]! < hash) low = middle + 1;
      else high = middle;
    }
    return low < this.#count && this.#hashes[low] === hash;
  }

  #sort(): void {
    if (!this.#isSorted) this.#hashes.subarray(0, this.#count).sort();
    this.#isSorted = true;
  }
}

function hashOf(key: string): number {
  return new Hash().text(key).integer();
}
