/**
 * A size-limited cache of items read from disk. It has two generations: a hit moves an item to the young one, and
 * when that is full, the whole old generation is evicted.
 */

/** Approximate overhead per entry. */
const entryBytes = 200;

export class Cache {
  readonly #bytesMax: number;
  #young = new Map<number, Uint8Array>();
  #old = new Map<number, Uint8Array>();
  #youngBytes = 0;
  #oldBytes = 0;
  hits = 0;
  misses = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  get bytes(): number {
    return this.#youngBytes + this.#oldBytes;
  }

  has(key: number): boolean {
    return this.#young.has(key) || this.#old.has(key);
  }

  get(key: number): Uint8Array | undefined {
    const item = this.#young.get(key) ?? this.#old.get(key);
    if (item === undefined) {
      this.misses++;
      return undefined;
    }
    this.hits++;
    if (this.#old.delete(key)) {
      this.#oldBytes -= entryBytes + item.byteLength;
      this.#add(key, item);
    }
    return item;
  }

  set(key: number, item: Uint8Array): void {
    // One large item must not evict everything else.
    if (item.byteLength <= this.#bytesMax / 8 && !this.has(key)) this.#add(key, item);
  }

  clear(): void {
    this.#young.clear();
    this.#old.clear();
    this.#youngBytes = this.#oldBytes = 0;
  }

  #add(key: number, item: Uint8Array): void {
    const bytes = entryBytes + item.byteLength;
    if (this.#youngBytes + bytes > this.#bytesMax / 2) {
      this.#old = this.#young;
      this.#oldBytes = this.#youngBytes;
      this.#young = new Map();
      this.#youngBytes = 0;
    }
    this.#young.set(key, item);
    this.#youngBytes += bytes;
  }
}
