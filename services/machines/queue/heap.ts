/** Offsets ordered by a numeric key. Every change takes logarithmic time, also in the middle. */
export class OffsetHeap {
  #offsets: number[] = [];
  #keys: number[] = [];
  #indexes: Map<number, number> = new Map();

  get size(): number {
    return this.#offsets.length;
  }

  /** Measured, with the slack of growing arrays and maps. */
  get heldBytes(): number {
    return 420 + 96 * this.size;
  }

  /** See `Member`. Only `entries` may be called afterwards. */
  successor(): OffsetHeap {
    const next = new OffsetHeap();
    next.#offsets = this.#offsets.slice();
    next.#keys = this.#keys.slice();
    next.#indexes = this.#indexes;
    return next;
  }

  /** The offset with the smallest key. */
  get top(): number | undefined {
    return this.#offsets[0];
  }

  /** Infinity if the heap is empty. */
  get topKey(): number {
    return this.#keys[0] ?? Infinity;
  }

  keyOf(offset: number): number | undefined {
    const index = this.#indexes.get(offset);
    return index === undefined ? undefined : this.#keys[index];
  }

  /** Offsets with their keys, by offset. */
  entries(): (readonly [offset: number, key: number])[] {
    return this.#offsets.map((offset, index) => [offset, this.#keys[index]!] as const)
      .sort(([a], [b]) => a - b);
  }

  set(offset: number, key: number): void {
    this.#sift(this.#indexes.get(offset) ?? this.size, offset, key);
  }

  delete(offset: number): void {
    const index = this.#indexes.get(offset);
    if (index === undefined) return;
    this.#indexes.delete(offset);
    const [last, key] = [this.#offsets.pop()!, this.#keys.pop()!];
    if (last !== offset) this.#sift(index, last, key);
  }

  /** Fills the slot at `index`, moving the entry up or down to where its key belongs. */
  #sift(index: number, offset: number, key: number): void {
    const keys = this.#keys;
    const moveFrom = (from: number): void => {
      this.#put(index, this.#offsets[from]!, keys[from]!);
      index = from;
    };
    while (index > 0 && keys[(index - 1) >> 1]! > key) moveFrom((index - 1) >> 1);
    for (let child = 2 * index + 1; child < keys.length; child = 2 * index + 1) {
      if (child + 1 < keys.length && keys[child + 1]! < keys[child]!) child++;
      if (keys[child]! >= key) break;
      moveFrom(child);
    }
    this.#put(index, offset, key);
  }

  #put(index: number, offset: number, key: number): void {
    this.#offsets[index] = offset;
    this.#keys[index] = key;
    this.#indexes.set(offset, index);
  }
}
