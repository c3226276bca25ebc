/**
 * Counts records by holder, and knows the largest. Each change takes logarithmic time, since an issuer can have any number of holders.
 *
 * An issuer's subjects count as one holder, so that many small ones cannot outlast a neighbour. Among them, the same rule applies again.
 */
import { comparePositions, type Position } from "../../../core/position.ts";

export interface Holding {
  readonly holder: number;
  count: number;
  /** Ascending. Null if the records are counted without them, or by subject. */
  positions: Position[] | null;
  subjects: Holdings | null;
  /** Its index in the heap. */
  at: number;
}

const holderBytes = 128;
/** An object and its slot in the list. */
const positionBytes = 64;
const listBytes = 60;

/** Give a position with all records or with none. */
export class Holdings {
  readonly #byHolder = new Map<number, Holding>();
  readonly #heap: Holding[] = [];
  #positions = 0;
  /** Of all issuers. */
  #subjects = 0;

  /** The largest holder, or its largest subject. Of equally large ones, that which would lose the oldest record, if positions are given. */
  get largest(): Readonly<Holding> | undefined {
    return this.#heap[0] && loserOf(this.#heap[0]);
  }

  get heldBytes(): number {
    const eachBytes = holderBytes + (this.#positions > 0 ? listBytes : 0);
    return (this.#heap.length + this.#subjects) * eachBytes + this.#positions * positionBytes;
  }

  /** Whether no holder has more records, and no other subject of that holder. It must have a record. */
  isLargest(holder: number, subject: number): boolean {
    const { count, subjects } = this.#byHolder.get(holder)!;
    return count === this.#heap[0]!.count && (subject === 0 || subjects!.isLargest(subject, 0));
  }

  /** `subject`: 0 for none. */
  add(holder: number, subject: number, position?: Position): void {
    let holding = this.#byHolder.get(holder);
    if (holding === undefined) {
      holding = { holder, count: 0, positions: null, subjects: null, at: this.#heap.length };
      this.#byHolder.set(holder, holding);
      this.#heap.push(holding);
    }
    holding.count++;
    if (position !== undefined) this.#positions++;
    if (subject !== 0) {
      const subjects = holding.subjects ??= new Holdings();
      if (!subjects.#byHolder.has(subject)) this.#subjects++;
      subjects.add(subject, 0, position);
    } else if (position !== undefined) {
      const { positions } = holding;
      if (positions === null) holding.positions = [position];
      else positions.splice(countBefore(positions, position), 0, position);
    }
    this.#sift(holding);
  }

  remove(holder: number, subject: number, position?: Position): void {
    const holding = this.#byHolder.get(holder)!;
    if (position !== undefined) this.#positions--;
    if (subject !== 0) {
      holding.subjects!.remove(subject, 0, position);
      if (!holding.subjects!.#byHolder.has(subject)) this.#subjects--;
    } else if (position !== undefined) {
      const at = countBefore(holding.positions!, position);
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

function countBefore(positions: readonly Position[], position: Position): number {
  let [low, high] = [0, positions.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (comparePositions(positions[middle]!, position) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

function loserOf(holding: Holding): Readonly<Holding> {
  return holding.subjects?.largest ?? holding;
}

function precedes(a: Holding, b: Holding): boolean {
  if (a.count !== b.count) return a.count > b.count;
  const { positions } = loserOf(a);
  return positions !== null && comparePositions(positions[0]!, loserOf(b).positions![0]!) < 0;
}
