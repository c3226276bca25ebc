/**
 * Consecutive records of a history. A record has no value: it refers to the items of the data files. A full run is
 * stored there too, as the head of an item. It is stored without addresses, which differ between processes: a restore
 * finds the items by key and version.
 *
 *   record: kind and flags u8 · position 10 bytes · key length u16 · key · (previous version 10 bytes) ·
 *           (previous deadline u53) · (deadline u53) · (checksum of the previous item u32)
 */
import type { Micros } from "../../../core/ids.ts";
import { type Position, start } from "../../../core/position.ts";
import {
  binaryString,
  compareBinary,
  isAfter,
  positionBytes,
  readPosition,
  readU32,
  readU53,
} from "../../memory/bytes.ts";
import type { KeyRange } from "../keys.ts";
import { ttlBytes } from "./command.ts";

/** A parked command, which has no key. */
export const placeholderKind = 0;
export const putKind = 1;
export const deleteKind = 2;
/** The two kinds of renewals.ts. */
export const deadlineKind = 3;
export const keepAliveKind = 4;
const kindMask = 7;

export const hasPrevious = 8;
export const hadDeadline = 16;
export const hasDeadline = 32;
/** The previous item was written at the same position, so key and version may not identify it. */
export const hasChecksum = 64;
/** A change of a parked command, which was executed after later ones. */
export const isLate = 128;

export const positionAt = 1;
export const keyAt = positionAt + positionBytes + 2;
export const noAddress = -1;
/** The memory of a record beyond its bytes: two addresses, its offset, its sorted rank, and its share of the filter. */
export const overheadBytes = 22;

export const recordsMax = 1_024;
/** The head of an item has less than 64 KiB. */
const bytesMax = 60 << 10;
const filterWords = 512;

export function recordBytes(flags: number, keyLength: number): number {
  return keyAt + keyLength + (flags & hasPrevious ? positionBytes : 0) +
    (flags & hadDeadline ? ttlBytes : 0) + (flags & hasDeadline ? ttlBytes : 0) +
    (flags & hasChecksum ? 4 : 0);
}

export function hashOf(bytes: Uint8Array, at: number, length: number): number {
  let hash = 0;
  for (const end = at + length; at < end; at++) hash = Math.imul(hash ^ bytes[at]!, 0x2c1b3c6d);
  hash = Math.imul(hash ^ hash >>> 15, 0x297a2d39);
  return hash ^ hash >>> 15;
}

/** Names a stored run. It depends only on the commands, so that replicas write equal files. */
export interface RunName {
  /** The latest position in this run and all earlier ones. */
  readonly last: Position;
  /** The number of earlier runs with the same `last`. */
  readonly ordinal: number;
}

export class Run implements RunName {
  /** The number of its first record in the log. */
  readonly first: number;
  last: Position = start;
  ordinal = 0;
  /** The item that stores this run. */
  address: number = noAddress;
  bytes: Uint8Array;
  used = 0;
  count = 0;
  /** Two for each record: the item that it wrote, and the item that it replaced. For lower values than `noAddress`, see `Lates`. */
  addresses: Float64Array;
  hasPlaceholders = false;
  hasLateRecords = false;
  #starts: Uint16Array;
  /** A Bloom filter of the keys. */
  readonly #filter = new Int32Array(filterWords);
  /** The records by key and then by age. Made by the first reads of a range. */
  #sorted: Uint16Array | null = null;
  /** A bitmap: see `ownsWritten`. */
  #owners: Uint8Array | null = null;

  /** Starts with room for this much, and grows. */
  constructor(first: number, bytes: number, records: number) {
    this.first = first;
    this.bytes = new Uint8Array(bytes);
    this.#starts = new Uint16Array(records);
    this.addresses = new Float64Array(2 * records);
  }

  fits(size: number): boolean {
    return this.count < recordsMax && this.used + size <= bytesMax;
  }

  /** Makes room for a record at `used`. The caller writes it, and then calls `commit`. */
  reserve(size: number): void {
    if (this.used + size <= this.bytes.length && this.count < this.#starts.length) return;
    const grown = (has: number, needs: number, max: number): number =>
      needs <= has ? has : Math.min(Math.max(2 * has, needs), max);
    this.#resize(
      grown(this.bytes.length, this.used + size, bytesMax),
      grown(this.#starts.length, this.count + 1, recordsMax),
    );
  }

  commit(size: number, previous: number): void {
    const { bytes, used } = this;
    const record = this.count++;
    this.#starts[record] = used;
    this.addresses[2 * record] = noAddress;
    this.addresses[2 * record + 1] = previous;
    this.used = used + size;
    const hash = hashOf(bytes, used + keyAt, bytes[used + keyAt - 2]! | bytes[used + keyAt - 1]! << 8);
    this.#filter[hash & filterWords - 1]! |= bitsOf(hash);
    if ((bytes[used]! & kindMask) === placeholderKind) this.hasPlaceholders = true;
    if (bytes[used]! >= isLate) this.hasLateRecords = true;
  }

  /** Releases unused memory. No record may be added afterwards. */
  trim(): void {
    if (this.used * 17 < this.bytes.length * 16 || this.count < this.#starts.length) {
      this.#resize(this.used, this.count);
    }
  }

  #resize(byteCount: number, records: number): void {
    if (byteCount !== this.bytes.length) {
      const bytes = new Uint8Array(byteCount);
      bytes.set(this.bytes.subarray(0, this.used));
      this.bytes = bytes;
    }
    if (records === this.#starts.length) return;
    const [starts, addresses] = [new Uint16Array(records), new Float64Array(2 * records)];
    starts.set(this.#starts.subarray(0, this.count));
    addresses.set(this.addresses.subarray(0, 2 * this.count));
    [this.#starts, this.addresses] = [starts, addresses];
  }

  /** False if no record has a key with this hash. */
  mayHave(hash: number): boolean {
    const bits = bitsOf(hash);
    return (this.#filter[hash & filterWords - 1]! & bits) === bits;
  }

  start(record: number): number {
    return this.#starts[record]!;
  }

  size(record: number): number {
    return (record + 1 === this.count ? this.used : this.#starts[record + 1]!) - this.#starts[record]!;
  }

  kind(record: number): number {
    return this.bytes[this.#starts[record]!]! & kindMask;
  }

  has(record: number, flag: number): boolean {
    return (this.bytes[this.#starts[record]!]! & flag) !== 0;
  }

  position(record: number): Position {
    return readPosition(this.bytes, this.#starts[record]! + positionAt);
  }

  isAfter(record: number, position: Position): boolean {
    return isAfter(this.bytes, this.#starts[record]! + positionAt, position);
  }

  keyLength(record: number): number {
    const at = this.#starts[record]! + keyAt;
    return this.bytes[at - 2]! | this.bytes[at - 1]! << 8;
  }

  key(record: number): string {
    const at = this.#starts[record]! + keyAt;
    return binaryString(this.bytes, at, at + this.keyLength(record));
  }

  compareKey(record: number, key: string): number {
    return compareBinary(this.bytes, this.#starts[record]! + keyAt, this.keyLength(record), key);
  }

  /** Whether the record has this key. Keys often differ only at their end, so that is compared first. */
  changes(record: number, key: string): boolean {
    const { length } = key;
    return this.keyLength(record) === length &&
      this.bytes[this.#starts[record]! + keyAt + length - 1] === key.charCodeAt(length - 1) &&
      this.compareKey(record, key) === 0;
  }

  isIn(record: number, { from, to }: KeyRange): boolean {
    return this.compareKey(record, from) >= 0 && (to === null || this.compareKey(record, to) < 0);
  }

  /** Where the previous version begins. */
  keyEnd(record: number): number {
    return this.#starts[record]! + keyAt + this.keyLength(record);
  }

  /** Null if the record creates its key. */
  previousVersion(record: number): Position | null {
    return this.has(record, hasPrevious) ? readPosition(this.bytes, this.keyEnd(record)) : null;
  }

  previousDeadline(record: number): Micros | null {
    return this.has(record, hadDeadline) ? readU53(this.bytes, this.#field(record, hadDeadline)) : null;
  }

  deadline(record: number): Micros | null {
    return this.has(record, hasDeadline) ? readU53(this.bytes, this.#field(record, hasDeadline)) : null;
  }

  checksum(record: number): number | null {
    return this.has(record, hasChecksum) ? readU32(this.bytes, this.#field(record, hasChecksum)) : null;
  }

  /** The optional fields are in the order of their flags. */
  #field(record: number, flag: number): number {
    const at = this.#starts[record]!;
    return at + recordBytes(this.bytes[at]! & flag - 1, this.keyLength(record));
  }

  written(record: number): number {
    return Math.max(this.addresses[2 * record]!, noAddress);
  }

  previous(record: number): number {
    return Math.max(this.addresses[2 * record + 1]!, noAddress);
  }

  /** Whether the item that the record wrote has left the state without a record that replaced it. This is not stored. */
  ownsWritten(record: number): boolean {
    return this.#owners !== null && (this.#owners[record >>> 3]! & 1 << (record & 7)) !== 0;
  }

  ownWritten(record: number): void {
    (this.#owners ??= new Uint8Array(recordsMax / 8))[record >>> 3]! |= 1 << (record & 7);
  }

  /** Forgets the item that the record wrote. */
  dropWritten(record: number): void {
    this.addresses[2 * record] = noAddress;
    if (this.#owners !== null) this.#owners[record >>> 3]! &= ~(1 << (record & 7));
  }

  get isSorted(): boolean {
    return this.#sorted !== null;
  }

  /** No record may be added afterwards. */
  sort(): void {
    const keys = Array.from({ length: this.count }, (_, record) => this.key(record));
    const records = keys.map((_, record) => record);
    this.#sorted = Uint16Array.from(
      records.sort((a, b) => keys[a]! < keys[b]! ? -1 : keys[a]! > keys[b]! ? 1 : a - b),
    );
  }

  /** Visits the records in a range from `from` on, for each key the oldest first. The range may shrink meanwhile. */
  each(from: number, range: KeyRange, visit: (record: number) => void): void {
    const sorted = this.#sorted;
    if (sorted === null) {
      for (let record = from; record < this.count; record++) if (this.isIn(record, range)) visit(record);
      return;
    }
    let [low, high] = [0, sorted.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.compareKey(sorted[middle]!, range.from) < 0) low = middle + 1;
      else high = middle;
    }
    for (; low < sorted.length; low++) {
      const record = sorted[low]!;
      if (range.to !== null && this.compareKey(record, range.to) >= 0) break;
      if (record >= from && this.compareKey(record, range.from) >= 0) visit(record);
    }
  }
}

function bitsOf(hash: number): number {
  return 1 << (hash >>> 9) | 1 << (hash >>> 14) | 1 << (hash >>> 19) | 1 << (hash >>> 24);
}
