/** Counts records by holder, and knows the largest. Each change takes logarithmic time, since an issuer can have any number of holders. */
import { comparePositions, type Position } from "../../../core/position.ts";

export interface Holding {
  readonly holder: number;
  count: number;
  /** Ascending. Null if the records are counted without them. */
  positions: Position[] | null;
  /** Its index in the heap. */
  at: number;
}

const holderBytes = 120;
/** An object and its slot in the list. */
const positionBytes = 64;
const listBytes = 60;

/** Give a position with all records or with none. */
export class Holdings {
  readonly #byHolder = new Map<number, Holding>();
  readonly #heap: Holding[] = [];
  #positions = 0;

  /** Of equally large ones, that with the oldest record, if positions are given. */
  get largest(): Readonly<Holding> | undefined {
    return this.#heap[0];
  }

  get heldBytes(): number {
    const eachBytes = holderBytes + (this.#positions > 0 ? listBytes : 0);
    return this.#heap.length * eachBytes + this.#positions * positionBytes;
  }

  countOf(holder: number): number {
    return this.#byHolder.get(holder)?.count ?? 0;
  }

  add(holder: number, position?: Position): void {
    let holding = this.#byHolder.get(holder);
    if (holding === undefined) {
      holding = { holder, count: 0, positions: null, at: this.#heap.length };
      this.#byHolder.set(holder, holding);
      this.#heap.push(holding);
    }
    holding.count++;
    if (position !== undefined) {
      this.#positions++;
      const { positions } = holding;
      const at = positions?.findLastIndex((one) => comparePositions(one, position) <= 0) ?? -1;
      if (positions === null) holding.positions = [position];
      else positions.splice(at + 1, 0, position);
    }
    this.#sift(holding);
  }

  remove(holder: number, position?: Position): void {
    const holding = this.#byHolder.get(holder)!;
    if (position !== undefined) {
      this.#positions--;
      const at = holding.positions!.findIndex((one) => comparePositions(one, position) === 0);
      if (at === 0) holding.positions!.shift();
      else holding.positions!.splice(at, 1);
    }
    if (--holding.count > 0) return this.#sift(holding);
    this.#byHolder.delete(holder);
    const last = this.#heap.pop()!;
    if (last === holding) return;
    this.#heap[last.at = holding.at] = last;
    this.#sift(last);
  }

  #sift(holding: Holding): void {
    const heap = this.#heap;
    while (holding.at > 0 && precedes(holding, heap[holding.at - 1 >> 1]!)) {
      this.#swap(holding, heap[holding.at - 1 >> 1]!);
    }
    for (let at; (at = 2 * holding.at + 1) < heap.length;) {
      const child = heap[at + Number(at + 1 < heap.length && precedes(heap[at + 1]!, heap[at]!))]!;
      if (!precedes(child, holding)) return;
      this.#swap(holding, child);
    }
  }

  #swap(a: Holding, b: Holding): void {
    const { at } = a;
    this.#heap[a.at = b.at] = a;
    this.#heap[b.at = at] = b;
  }
}

function precedes(a: Holding, b: Holding): boolean {
  if (a.count !== b.count || a.positions === null) return a.count > b.count;
  return comparePositions(a.positions[0]!, b.positions![0]!) < 0;
}
