/**
 * The positions of a group's duplicate and aborted messages, which listeners skip. A listener may start anywhere, and
 * would otherwise need the idempotency table as of that position to recognize a duplicate. The positions depend only
 * on the group's order, so every node skips the same messages.
 *
 *   forgotten 10 bytes · repetitions 10 bytes each, ascending · 10 bytes of 0
 */
import { comparePositions, type Position, start } from "../../../core/position.ts";
import { positionBytes, Reader, type Writer } from "../../memory/bytes.ts";
import type { Hash } from "../../memory/hash.ts";
import { corrupt, type Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";

/** An object and its slot in the list. */
const positionHeldBytes = 56;

export class RepeatedPositions {
  readonly #countMax: number;
  /** Ascending, starting at `#oldest`. A snapshot keeps the list and its bounds. */
  #positions: Position[] = [];
  #oldest = 0;
  #forgotten: Position = start;
  /** A snapshot may be reading the list, so it must be copied before any change but an append. */
  #isShared = false;

  /** Keeps the newest `countMax` positions, even after their idempotency keys have been evicted. */
  constructor(countMax: number) {
    this.#countMax = countMax;
  }

  get heldBytes(): number {
    return positionHeldBytes * this.#positions.length;
  }

  /** Up to this position, it is no longer known which messages were repetitions. */
  get forgotten(): Position {
    return this.#forgotten;
  }

  /** Whether this position is too old to tell if it was a duplicate. */
  isForgotten(position: Position): boolean {
    return this.#forgotten !== start && comparePositions(position, this.#forgotten) <= 0;
  }

  /** Positions ascend, except those of commands that were parked. */
  add(position: Position): void {
    const isLate = comparePositions(this.#positions.at(-1) ?? start, position) >= 0;
    if (isLate && this.has(position)) return;
    if (this.#positions.length - this.#oldest === this.#countMax) this.#forget();
    if (this.isForgotten(position)) return;
    if (!isLate) return void this.#positions.push(position);
    if (this.#isShared) [this.#positions, this.#isShared] = [[...this.#positions], false];
    this.#positions.splice(this.#firstFrom(position), 0, position);
  }

  remove(position: Position): void {
    if (!this.has(position)) return;
    if (this.#isShared) [this.#positions, this.#isShared] = [[...this.#positions], false];
    this.#positions.splice(this.#firstFrom(position), 1);
  }

  has(position: Position): boolean {
    const found = this.#positions[this.#firstFrom(position)];
    return found !== undefined && comparePositions(found, position) === 0;
  }

  /** The retained positions after the given one. */
  after(position: Position): readonly Position[] {
    const first = this.#firstFrom(position);
    return this.#positions.slice(this.has(position) ? first + 1 : first);
  }

  /** The index of the first position at or after `position`. */
  #firstFrom(position: Position): number {
    let [low, high] = [this.#oldest, this.#positions.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (comparePositions(this.#positions[middle]!, position) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** Captures the current positions. Later ones do not affect the snapshot. */
  snapshot(): Items {
    this.#isShared = true;
    return new RepeatItems(this.#forgotten, this.#positions, this.#oldest);
  }

  /** Loads a snapshot taken at `position`. */
  restore(position: Position): Loader {
    return new RepeatLoader(position, this.#countMax, (forgotten, positions) => {
      this.#forgotten = forgotten;
      this.#positions = positions;
      this.#oldest = 0;
    });
  }

  clear(): void {
    this.#forgotten = start;
    this.#positions = [];
    this.#oldest = 0;
  }

  addTo(hash: Hash): void {
    for (const { major, group, minor } of [this.#forgotten, ...this.#positions.slice(this.#oldest)]) {
      hash.number(major).number(group).number(minor);
    }
  }

  #forget(): void {
    this.#forgotten = this.#positions[this.#oldest++]!;
    if (this.#oldest * 2 <= this.#positions.length) return;
    this.#positions = this.#positions.slice(this.#oldest);
    this.#oldest = 0;
  }
}

class RepeatItems implements Items {
  readonly #positions: readonly Position[];
  readonly #to: number;
  #at: number;
  /** The position to write next; null after the end. */
  #next: Position | null;

  constructor(forgotten: Position, positions: readonly Position[], from: number) {
    this.#next = forgotten;
    this.#positions = positions;
    this.#at = from;
    this.#to = positions.length;
  }

  next(): number {
    return this.#next === null ? 0 : positionBytes;
  }

  write(writer: Writer): void {
    writer.position(this.#next!);
    this.#next = this.#at < this.#to ? this.#positions[this.#at]! : this.#at === this.#to ? start : null;
    this.#at++;
  }

  close(): void {
    this.#next = null;
  }
}

/** Accepts only positions up to `position`, and at most `countMax` of them. */
class RepeatLoader implements Loader {
  readonly #position: Position;
  readonly #countMax: number;
  readonly #put: (forgotten: Position, positions: Position[]) => void;
  readonly #reader = new Reader();
  readonly #positions: Position[] = [];
  #forgotten: Position | null = null;

  constructor(
    position: Position,
    countMax: number,
    put: (forgotten: Position, positions: Position[]) => void,
  ) {
    this.#position = position;
    this.#countMax = countMax;
    this.#put = put;
  }

  measure(): number {
    return positionBytes;
  }

  take(bytes: Uint8Array, at: number, end: number): boolean {
    const position = this.#reader.reset(bytes, at, end).position();
    const last = this.#positions.at(-1) ?? this.#forgotten;
    if (last !== null && comparePositions(position, start) === 0) return false;
    const inOrder = last === null || comparePositions(position, last) > 0;
    if (
      !inOrder || comparePositions(position, this.#position) > 0 || this.#positions.length === this.#countMax
    ) {
      throw corrupt("a repeated message is invalid");
    }
    if (last === null) this.#forgotten = position;
    else this.#positions.push(position);
    return true;
  }

  finish(): void {
    this.#put(this.#forgotten!, this.#positions);
  }
}
