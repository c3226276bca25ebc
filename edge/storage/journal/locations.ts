/** The locations of one group's consecutive instances: a deque that grows at the top and is trimmed at the bottom. */
import type { Instance } from "../../../core/ids.ts";

/** The unit and offset at which a record starts, packed into one number. */
export type Location = number;

const locationsPerUnit = 2 ** 28;

/** `unit` is the segment or slab number. `offset` must be below 2^28. */
export function location(unit: number, offset: number): Location {
  return unit * locationsPerUnit + offset;
}

export function unitOf(location: Location): number {
  return Math.floor(location / locationsPerUnit);
}

export function offsetOf(location: Location): number {
  return location % locationsPerUnit;
}

const capacityMin = 64;

export class Locations {
  /** The instance of the first location. */
  first: Instance = 1;
  length = 0;
  /** Instances up to this one have been trimmed. Invariant: trimmedTo < first, or length = 0. */
  trimmedTo: Instance = 0;
  /** The locations are `#at[#head … #head + length)`. */
  #at = new Float64Array(capacityMin);
  #head = 0;

  get(instance: Instance): Location {
    return this.#at[this.#head + instance - this.first]!;
  }

  /** If this would leave a gap, the older locations are dropped and the log starts at `instance`. */
  set(instance: Instance, at: Location): void {
    if (instance < this.first || instance > this.first + this.length) this.#begin(instance);
    const index = instance - this.first;
    if (this.#head + index === this.#at.length) this.#move(this.length * 2);
    this.#at[this.#head + index] = at;
    this.length = Math.max(this.length, index + 1);
  }

  dropAbove(above: Instance): void {
    if (above < this.first) return this.#begin(Math.max(above, this.trimmedTo) + 1);
    this.length = Math.min(this.length, Math.max(above + 1 - this.first, 0));
  }

  /** Drops all locations if they end before `upTo`, because a gap would follow them. */
  reach(upTo: Instance): void {
    if (this.first + this.length <= upTo) this.#begin(upTo + 1);
  }

  trim(upTo: Instance): void {
    if (upTo <= this.trimmedTo) return;
    this.trimmedTo = upTo;
    const given = Math.min(Math.max(upTo + 1 - this.first, 0), this.length);
    this.#head += given;
    this.first += given;
    this.length -= given;
    if (this.length === 0) this.#begin(Math.max(this.first, upTo + 1));
    if (this.length < this.#at.length / 8) this.#move(this.length * 2);
  }

  clear(): void {
    this.#begin(this.first + this.length);
  }

  find(at: Location): Instance | null {
    const index = this.#at.subarray(this.#head, this.#head + this.length).indexOf(at);
    return index < 0 ? null : this.first + index;
  }

  #begin(first: Instance): void {
    this.first = first;
    this.length = 0;
    this.#head = 0;
  }

  /** Moves the locations to the front of a new array of at least `capacity` elements. */
  #move(capacity: number): void {
    const moved = new Float64Array(Math.max(capacity, capacityMin));
    moved.set(this.#at.subarray(this.#head, this.#head + this.length));
    this.#at = moved;
    this.#head = 0;
  }
}
