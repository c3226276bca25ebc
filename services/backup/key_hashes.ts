/** The keys of a backup that have been seen. They come in no useful order, and may be many, so each costs only the 8 bytes of its hash. */
import { Hash } from "../memory/hash.ts";

/** Sorting this many takes a few milliseconds. */
const chunkHashes = 1 << 16;

export class KeyHashes {
  /** Each is sorted. */
  readonly #full: Float64Array[] = [];
  #hashes = new Float64Array(1_024);
  #count = 0;
  #isSorted = true;

  get size(): number {
    return this.#full.length * chunkHashes + this.#count;
  }

  add(key: string): void {
    this.#add(hashOf(key));
  }

  /** Those that were added more than once, and very rarely others. */
  repeated(): KeyHashes {
    const repeated = new KeyHashes();
    const all = new Float64Array(this.size);
    [...this.#full, this.#hashes.subarray(0, this.#count)].forEach((chunk, at) =>
      all.set(chunk, at * chunkHashes)
    );
    all.sort();
    for (let at = 1; at < all.length; at++) if (all[at] === all[at - 1]) repeated.#add(all[at]!);
    return repeated;
  }

  #add(hash: number): void {
    if (this.#count === chunkHashes) {
      this.#full.push(this.#hashes.toSorted());
      this.#count = 0;
    } else if (this.#count === this.#hashes.length) {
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
    return includes(this.#hashes, this.#count, hash) ||
      this.#full.some((chunk) => includes(chunk, chunkHashes, hash));
  }

  #sort(): void {
    if (!this.#isSorted) this.#hashes.subarray(0, this.#count).sort();
    this.#isSorted = true;
  }
}

function hashOf(key: string): number {
  return new Hash().text(key).integer();
}

function includes(hashes: Float64Array, count: number, hash: number): boolean {
  let [low, high] = [0, count];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (hashes[middle]! < hash) low = middle + 1;
    else high = middle;
  }
  return low < count && hashes[low] === hash;
}
