/**
 * Caches the numbers and the heads of the entries that transactions have computed, so that the next one can build on them
 * without reading the value, which may be on disk. The cache is part of the replicated state. For other entries, the
 * command carries what its proposer read.
 *
 *   number: key length u16 · key · version 10 bytes · value f64
 *   head:   0xffff u16 · length of the rest u16 · key length u16 · key · version 10 bytes · head
 *   ends with a key length of 0
 *
 * The command that trims it is a transaction without operations: 0 u16 · entries to keep u32
 */
import { comparePositions, type Position } from "../../../core/position.ts";
import { binaryBytes, positionBytes, Reader, Writer } from "../../memory/bytes.ts";
import type { Content } from "../../memory/content.ts";
import type { Hash } from "../../memory/hash.ts";
import { headerBytes } from "../command.ts";
import { keysPrefix } from "../kv/etcd_layout.ts";
import { corrupt } from "../restore.ts";
import { readNumber, writeNumber } from "./command.ts";
import type { Head } from "./rule.ts";
import { headBytes, headOf, readHead, writeHead } from "./updates.ts";

/** The most recently written entries are kept. */
const countMax = 65_536;
/** The memory of an entry, besides its key. */
const entryBytes = 200;
const iteratorSets = 4_096;
/** No key is this long. */
const headMark = 0xffff;

/** The result of a sum, or of an update. */
export type Computed = number | Head;

export type Counter = readonly [key: string, { readonly version: Position; readonly value: Computed }];

export class Counters {
  heldBytes = 0;
  #known: Map<string, Counter[1]>;
  /** Since the last `evict`. */
  #wasSet = false;
  /** Where `evict` continues. A new iterator would first pass the slots of all deleted entries. */
  #oldest: Iterator<Counter> | null = null;
  #sets = 0;

  constructor(known: Iterable<Counter> = []) {
    this.#known = new Map(known);
    for (const key of this.#known.keys()) this.heldBytes += entryBytes + key.length;
  }

  get size(): number {
    return this.#known.size;
  }

  /** Null unless the entry still has the version with which it was written. */
  at(key: string, version: Position): Computed | null {
    const known = this.#known.get(key);
    return known !== undefined && comparePositions(known.version, version) === 0 ? known.value : null;
  }

  set(key: string, version: Position, value: Computed): void {
    if (!this.#known.delete(key)) this.heldBytes += entryBytes + key.length;
    this.#known.set(key, { version, value });
    this.#wasSet = true;
    // An idle iterator retains every table that the map has outgrown.
    if (++this.#sets % iteratorSets === 0) this.#oldest = null;
  }

  /**
   * Call it after a transaction, whose later operations may have been validated with the oldest entries. `isHeld`: a
   * parked command touches the key. It is not evicted, since a commit vote may depend on it. A
   * surplus of such keys stays until the next transaction that computes something.
   */
  evict(isHeld: (key: string) => boolean): void {
    if (!this.#wasSet) return;
    this.#wasSet = false;
    this.trim(countMax, isHeld);
  }

  /** Evicts the oldest entries beyond `count`, except those that `evict` keeps. */
  trim(count: number, isHeld: (key: string) => boolean): void {
    let hasSkipped = false;
    while (this.#known.size > count) {
      const { done, value: oldest } = (this.#oldest ??= this.#known.entries()).next();
      if (done) break;
      if (mayDecideVote(oldest) && isHeld(oldest[0])) hasSkipped = true;
      else if (this.#known.delete(oldest[0])) this.heldBytes -= entryBytes + oldest[0].length;
    }
    if (hasSkipped) this.#oldest = null;
  }

  /** A copy of the current entries. */
  entries(): readonly Counter[] {
    return [...this.#known];
  }

  addTo(hash: Hash): void {
    for (const [key, { version, value }] of this.#known) {
      hash.text(key).number(version.major).number(version.group).number(version.minor)
        .text(typeof value === "number" ? String(value) : JSON.stringify([value.type, value.text]));
    }
  }
}

/** etcd's operations have no vote. One that is parked holds all of etcd's keys, so nothing would be evicted. */
function mayDecideVote([key, { value }]: Counter): boolean {
  return typeof value === "number" || !key.startsWith(keysPrefix);
}

export function encodeTrimCounters(count: number): Uint8Array {
  const writer = new Writer(headerBytes + 6);
  writer.at = headerBytes;
  return writer.u16(0).u32(count).out;
}

/** The number of entries to keep, or null. No valid transaction is this short. */
export function readTrimCounters(reader: Reader): number | null {
  return reader.left === 6 && reader.u16() === 0 ? reader.u32() : null;
}

export function numberContent(value: number): Content {
  return { type: "application/json", bytes: binaryBytes(JSON.stringify(value)) };
}

/** Sums and updates may take turns on one key. Null unless a head holds a safe integer. */
export function asNumber(computed: Computed | null): number | null {
  if (computed === null || typeof computed === "number") return computed;
  const value = Number(computed.text);
  return Number.isSafeInteger(value) && String(value) === computed.text ? value : null;
}

export function asHead(computed: Computed): Head {
  return typeof computed === "number" ? headOf(numberContent(computed)) : computed;
}

export function counterBytes([key, { value }]: Counter): number {
  return 2 + key.length + positionBytes + (typeof value === "number" ? 8 : 4 + headBytes(value));
}

/** See `Loader.measure`. The end mark has 2 bytes. */
export function measureCounter(bytes: Uint8Array, at: number, end: number): number {
  if (end - at < 2) return 2;
  const keyLength = bytes[at]! | bytes[at + 1]! << 8;
  if (keyLength !== headMark) return keyLength === 0 ? 2 : 2 + keyLength + positionBytes + 8;
  return end - at < 4 ? 4 : 4 + (bytes[at + 2]! | bytes[at + 3]! << 8);
}

export function writeCounter(writer: Writer, counter: Counter): void {
  const [key, { version, value }] = counter;
  if (typeof value !== "number") writer.u16(headMark).u16(counterBytes(counter) - 4);
  writer.u16(key.length).binary(key).position(version);
  if (typeof value === "number") writeNumber(writer, value);
  else writeHead(writer, value);
}

/** Throws CarillonError `corrupt`. */
export function readCounter(bytes: Uint8Array, at: number, end: number): Counter {
  const isHead = (bytes[at]! | bytes[at + 1]! << 8) === headMark;
  const reader = new Reader().reset(bytes, isHead ? at + 4 : at, end);
  const key = reader.binary(reader.u16());
  const known = { version: reader.position(), value: isHead ? readHead(reader) : readNumber(reader) };
  if (!reader.done || key === "") throw corrupt("a number is invalid");
  return [key, known];
}
