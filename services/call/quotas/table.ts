/**
 * A hash table with a row of counters for each prefix. Among 50 000 tenants, a put's cost is that of its cache misses, and a row
 * takes one. A prefix is identified by 52 bits of a seeded hash, so that a put neither makes nor compares a string.
 */

/** The fields of a row. Id 0 marks a free one. */
const idAt = 0;
/** `partial`, `unchecked`, or a number from the ledger, with which a put needs nothing but the row. */
export const modeAt = 1;
/** Each is followed by bytes and key memory. */
export const usedAt = 2;
export const pendingAt = 5;
export const rowLength = 8;

/** Only the account knows which keys count. */
export const partial = 0;
/** All keys count, but only the account can judge a write. */
export const unchecked = 1;

/** The table updates these when it moves the row. */
export interface RowOwner {
  cells: Float64Array;
  at: number;
}

const slash = 0x2f;
const firstRows = 16;

export class Table<Owner extends RowOwner> {
  size = 0;
  cells: Float64Array = new Float64Array(firstRows * rowLength);
  /** By row. */
  owners: (Owner | undefined)[] = new Array(firstRows).fill(undefined);
  readonly #low: number;
  readonly #high: number;

  /** The seed keeps callers from choosing prefixes that collide. */
  constructor(entropy: () => number) {
    this.#low = entropy() | 0;
    this.#high = entropy() | 0;
  }

  /** Of the name's prefix with N + 1 segments, where N is the lowest bit of `depths`. 0 if the name has none. */
  idOf(name: Uint8Array, at: number, length: number, depths: number): number {
    let low = this.#low;
    let high = this.#high;
    for (let i = at; i < at + length; i++) {
      const byte = name[i]!;
      low = Math.imul(low ^ low >>> 15 ^ byte, 0x2c1b3c6d);
      high = Math.imul(high ^ high >>> 13 ^ byte, 0x5bd1e995) + low | 0;
      if (byte !== slash) continue;
      if (depths & 1) return ((high >>> 10) + 1) * 2 ** 30 + (low >>> 2);
      depths >>= 1;
    }
    return 0;
  }

  /** The row with this id, or -1. */
  find(id: number): number {
    const row = this.#seek(id);
    return this.cells[row * rowLength + idAt] === 0 ? -1 : row;
  }

  /** The id must be new. */
  add(id: number, owner: Owner): void {
    if (++this.size > 0.7 * this.owners.length) this.#resize(2 * this.owners.length);
    owner.cells[owner.at + idAt] = id;
    this.#place(owner);
  }

  /** The owner keeps its counters. */
  remove(owner: Owner): void {
    const mask = this.owners.length - 1;
    let row = owner.at / rowLength;
    this.size--;
    this.#detach(owner);
    // A search must not end at the gap.
    for (let next; (next = this.owners[row = row + 1 & mask]) !== undefined;) {
      this.#detach(next);
      this.#place(next);
    }
  }

  shrink(): void {
    const rows = this.owners.length;
    if (rows > firstRows && this.size < rows / 4) this.#resize(rows / 2);
  }

  #resize(rows: number): void {
    const { owners } = this;
    this.cells = new Float64Array(rows * rowLength);
    this.owners = new Array(rows).fill(undefined);
    for (const one of owners) if (one !== undefined) this.#place(one);
  }

  #seek(id: number): number {
    const mask = this.owners.length - 1;
    for (let row = id & mask;; row = row + 1 & mask) {
      const found = this.cells[row * rowLength + idAt];
      if (found === id || found === 0) return row;
    }
  }

  #place(owner: Owner): void {
    const { cells, at } = owner;
    const row = this.#seek(cells[at + idAt]!);
    this.owners[row] = owner;
    owner.cells = this.cells;
    owner.at = row * rowLength;
    for (let field = 0; field < rowLength; field++) this.cells[owner.at + field] = cells[at + field]!;
  }

  #detach(owner: Owner): void {
    const { at } = owner;
    owner.cells = this.cells.slice(at, at + rowLength);
    owner.at = 0;
    this.cells[at + idAt] = 0;
    this.owners[at / rowLength] = undefined;
  }
}

/** Adds to the three counters from `at` on. */
export function addTo(cells: Float64Array, at: number, keys: number, bytes: number, keyMemory: number): void {
  cells[at]! += keys;
  cells[at + 1]! += bytes;
  cells[at + 2]! += keyMemory;
}
