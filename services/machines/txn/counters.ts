/**
 * Caches the numbers that transactions have written, so that the next one can add to them without reading the value,
 * which may be on disk. The cache is part of the replicated state. For other numbers, the command carries the value
 * that its proposer read.
 *
 *   key length u16 · key · version 10 bytes · value f64; ends with a length of 0
 */
import { comparePositions, type Position } from "../../../core/position.ts";
import { positionBytes, Reader, type Writer } from "../../memory/bytes.ts";
import type { Hash } from "../../memory/hash.ts";
import { corrupt } from "../restore.ts";
import { type Known, readNumber, writeNumber } from "./command.ts";

/** The most recently written numbers are kept. */
const countMax = 65_536;

export class Counters {
  #known: Map<string, Known>;

  constructor(known: Iterable<readonly [string, Known]> = []) {
    this.#known = new Map(known);
  }

  get size(): number {
    return this.#known.size;
  }

  /** The number, if the entry still has the version with which it was written. */
  at(key: string, version: Position): number | null {
    const known = this.#known.get(key);
    return known !== undefined && comparePositions(known.version, version) === 0 ? known.value : null;
  }

  /** `isHeld`: a parked command touches the key. Its number is not evicted, since a commit vote may depend on it. */
  set(key: string, version: Position, value: number, isHeld: (key: string) => boolean = () => false): void {
    this.#known.delete(key);
    this.#known.set(key, { version, value });
    for (const oldest of this.#known.keys()) {
      if (this.#known.size <= countMax) return;
      if (!isHeld(oldest)) this.#known.delete(oldest);
    }
  }

  /** A copy of the current entries. */
  entries(): readonly (readonly [string, Known])[] {
    return [...this.#known];
  }

  addTo(hash: Hash): void {
    for (const [key, { version, value }] of this.#known) {
      hash.text(key).number(version.major).number(version.group).number(version.minor).text(String(value));
    }
  }
}

export function counterBytes(keyLength: number): number {
  return 2 + keyLength + positionBytes + 8;
}

export function writeCounter(writer: Writer, [key, { version, value }]: readonly [string, Known]): void {
  writeNumber(writer.u16(key.length).binary(key).position(version), value);
}

/** Throws CarillonError `corrupt`. */
export function readCounter(bytes: Uint8Array, at: number, end: number): readonly [string, Known] {
  const reader = new Reader().reset(bytes, at, end);
  const key = reader.binary(reader.u16());
  const known = { version: reader.position(), value: readNumber(reader) };
  if (!reader.done || key === "") throw corrupt("a number is invalid");
  return [key, known];
}
