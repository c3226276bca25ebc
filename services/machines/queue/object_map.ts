/** An ordered map of mutable objects, with their total memory. A view shares the objects: each is replaced before it next changes. */
import { PackedMap, type PackedView } from "../../memory/packed_map.ts";

export interface Member<T> {
  readonly heldBytes: number;
  /** An equal object, after which this one is only serialized. */
  successor(): T;
}

export class ObjectView<T> {
  /** The slot of each object, and the epoch in which it was put there. */
  readonly #index: PackedView;
  readonly #slots: readonly (T | null)[];

  constructor(index: PackedView, slots: readonly (T | null)[]) {
    this.#index = index;
    this.#slots = slots;
  }

  get size(): number {
    return this.#index.size;
  }

  /** For reading only. */
  get(key: string): T | undefined {
    const row = this.#index.get(key);
    return row && this.#slots[row[0]!]!;
  }

  keys(from?: string): Iterable<string> {
    return this.#index.keys(from);
  }

  /** See `PackedMap.entries`. */
  *entries(from?: string, to?: string): Generator<readonly [string, T], void> {
    for (const [key, row] of this.#index.entries(from, to)) yield [key, this.#slots[row[0]!]!];
  }
}

export class ObjectMap<T extends Member<T>> extends ObjectView<T> {
  readonly #index: PackedMap;
  readonly #slots: (T | null)[];
  readonly #vacant: number[] = [];
  #epoch = 0;
  /** The only object that may change, and the memory of all others. */
  #edited: T | null = null;
  #bytes = 0;

  constructor() {
    const [index, slots]: [PackedMap, (T | null)[]] = [new PackedMap(), []];
    super(index, slots);
    this.#index = index;
    this.#slots = slots;
  }

  get heldBytes(): number {
    return this.#index.heldBytes + this.#bytes + (this.#edited?.heldBytes ?? 0);
  }

  /** The caller may change the object until the next call of `edit`, `add`, `delete` or `view`. */
  edit(key: string): T | undefined {
    const row = this.#index.get(key);
    if (row === undefined) return undefined;
    const slot = row[0]!;
    const object = this.#withdraw(slot);
    return row[1] === this.#epoch ? this.#edited = object : this.#put(key, slot, object.successor());
  }

  /** Like `edit`, for a new key. */
  add(key: string, object: T): T {
    this.#bytes += this.#edited?.heldBytes ?? 0;
    return this.#put(key, this.#vacant.pop() ?? this.#slots.length, object);
  }

  delete(key: string): T | undefined {
    const slot = this.#index.delete(key)?.[0];
    if (slot === undefined) return undefined;
    const object = this.#withdraw(slot);
    this.#slots[slot] = this.#edited = null;
    this.#vacant.push(slot);
    return object;
  }

  view(): ObjectView<T> {
    this.#epoch++;
    return new ObjectView(this.#index.view(), this.#slots.slice());
  }

  /** Counts the edited object in `#bytes`, instead of this one. */
  #withdraw(slot: number): T {
    const object = this.#slots[slot]!;
    this.#bytes += (this.#edited?.heldBytes ?? 0) - object.heldBytes;
    return object;
  }

  #put(key: string, slot: number, object: T): T {
    this.#index.set(key, [slot, this.#epoch]);
    return this.#slots[slot] = this.#edited = object;
  }
}
