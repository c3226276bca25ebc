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
  /** By id. Most rows have none, since the garbage collector would have to visit them all. */
  readonly owners: Map<number, Owner> = new Map();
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

  get rows(): number {
    return this.cells.length / rowLength;
  }

  /** 0 for a free row. */
  idIn(row: number): number {
    return this.cells[row * rowLength + idAt]!;
  }

  /** Gives the owner the row with this id, which is created if necessary. */
  attach(id: number, owner: Owner): void {
    if (this.find(id) < 0 && ++this.size > 0.7 * this.rows) this.#resize(2 * this.rows);
    owner.cells = this.cells;
    owner.at = this.#seek(id) * rowLength;
    this.cells[owner.at + idAt] = id;
    this.owners.set(id, owner);
  }

  /** The row stays, and its owner keeps a copy. */
  detach(id: number): void {
    const owner = this.owners.get(id)!;
    owner.cells = this.cells.slice(owner.at, owner.at + rowLength);
    owner.at = 0;
    this.owners.delete(id);
  }

  /** The row must have no owner. */
  remove(id: number): void {
    let row = this.#seek(id);
    this.size--;
    this.#take(row);
    // A search must not end at the gap.
    while (this.idIn(row = (row + 1) % this.rows) !== 0) this.#place(this.#take(row), 0);
  }

  shrink(): void {
    if (this.rows > firstRows && this.size < this.rows / 4) this.#resize(this.rows / 2);
  }

  #resize(rows: number): void {
    const { cells } = this;
    this.cells = new Float64Array(rows * rowLength);
    for (let at = 0; at < cells.length; at += rowLength) if (cells[at + idAt] !== 0) this.#place(cells, at);
  }

  #seek(id: number): number {
    const mask = this.rows - 1 | 0;
    for (let row = id & mask;; row = row + 1 & mask) {
      const found = this.idIn(row);
      if (found === id || found === 0) return row;
    }
  }

  #place(cells: Float64Array, from: number): void {
    const id = cells[from + idAt]!;
    const at = this.#seek(id) * rowLength;
    for (let field = 0; field < rowLength; field++) this.cells[at + field] = cells[from + field]!;
    const owner = this.owners.get(id);
    if (owner !== undefined) Object.assign(owner, { cells: this.cells, at });
  }

  #take(row: number): Float64Array {
    const at = row * rowLength;
    const copy = this.cells.slice(at, at + rowLength);
    this.cells.fill(0, at, at + rowLength);
    return copy;
  }
}

/** Adds to the three counters from `at` on. */
export function addTo(cells: Float64Array, at: number, keys: number, bytes: number, keyMemory: number): void {
  cells[at]! += keys;
  cells[at + 1]! += bytes;
  cells[at + 2]! += keyMemory;
}
