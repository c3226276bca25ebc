/**
 * The newest records of one log, in memory. When they reach `runBytes`, or the data file is full, they are written to
 * the file as one item, called a run.
 *
 *   record: payload length u32 · position 10 bytes · (a copied record: date, see time.ts) · type · payload
 */
import { type Position, start } from "../../../core/position.ts";
import { positionBytes, Reader, readU32, readU53, writeU32, writeU53 } from "../../memory/bytes.ts";
import { readType, skipType } from "../../memory/content.ts";
import type { Piece } from "./retention.ts";
import { readDate, timeOfMajor } from "./time.ts";

/** An immutable copy. */
export interface StoredRecord {
  readonly offset: number;
  readonly position: Position;
  readonly appendedAtMs?: number | undefined;
  readonly type: string;
  readonly bytes: Uint8Array;
}

/** A run is complete with this many bytes. */
export const runBytes: number = 64 << 10;
export const recordHeaderBytes: number = 4 + positionBytes;
const smallestBytes = 256;
const fewStarts = 4;
const noBytes = new Uint8Array(0);
const noStarts = new Uint32Array(0);
const reusedBytesMax = 2 * runBytes;

export class TailRun {
  /** Offset of its first record. */
  readonly first: number;
  /** Position of the last record. */
  last: Position = start;
  /** Payload bytes of its records. */
  payload = 0;
  count = 0;
  used = 0;
  /** Replaced when it grows; written bytes never change. */
  data: Uint8Array = noBytes;
  /** A snapshot or view may read `data` later. */
  isShared = false;
  /** Where each record starts. */
  #starts = noStarts;

  constructor(first: number) {
    this.first = first;
  }

  get next(): number {
    return this.first + this.count;
  }

  get heldBytes(): number {
    return this.data.byteLength + this.#starts.byteLength;
  }

  /** The next `size` bytes of `content` are type and payload, the last `payloadBytes` of them the payload. */
  append(position: Position, content: Reader, size: number, payloadBytes: number): void {
    const needed = this.used + recordHeaderBytes + size;
    if (needed > this.data.byteLength) {
      const data = new Uint8Array(Math.max(needed, smallestBytes, this.data.byteLength * 2));
      data.set(this.data.subarray(0, this.used));
      this.data = data;
    }
    if (this.count === this.#starts.length) {
      const starts = new Uint32Array(Math.max(fewStarts, this.count * 2));
      starts.set(this.#starts);
      this.#starts = starts;
    }
    const { data, used } = this;
    writeU32(data, used, payloadBytes);
    writeU53(data, used + 4, position.major);
    data[used + 11] = position.group;
    data[used + 12] = position.group >>> 8;
    data[used + 13] = position.minor;
    content.copy(size, data, used + recordHeaderBytes);
    this.#starts[this.count++] = used;
    this.used = needed;
    this.payload += payloadBytes;
    this.last = position;
  }

  /**
   * The next run. It may reuse the memory of a complete run, so that a busy log need not grow each run from scratch.
   * An idle log releases the memory when the data file is full.
   */
  successor(): TailRun {
    const next = new TailRun(this.next);
    if (!this.isShared && this.used >= runBytes && this.data.byteLength <= reusedBytesMax) {
      next.data = this.data;
      next.#starts = this.#starts;
    }
    return next;
  }

  /** Where the record with this offset starts, or where the next one will. */
  start(offset: number): number {
    return offset === this.next ? this.used : this.#starts[offset - this.first]!;
  }

  /** Major of the position of the record with this offset. */
  major(offset: number): number {
    return majorAt(this.data, this.start(offset));
  }

  /** Payload bytes of the records before `offset`. */
  payloadBefore(offset: number): number {
    return pass(this.data, 0, offset - this.first).payload;
  }

  /** Its records from `offset` on, or all. */
  *pieces(offset: number): Generator<Piece> {
    for (let first = Math.max(offset, this.first); first < this.next; first++) {
      yield { first, count: 1, payload: readU32(this.data, this.start(first)), major: this.major(first) };
    }
  }
}

/** Payload bytes of `count` records that begin at `at`, and where the next one begins. */
export function pass(
  bytes: Uint8Array,
  at: number,
  count: number,
): { readonly payload: number; readonly at: number } {
  let payload = 0;
  for (; count > 0; count--) {
    payload += readU32(bytes, at);
    at = endOfRecord(bytes, at);
  }
  return { payload, at };
}

/** A copy in which the payloads of `count` records from `at` on are zeros. Null if they are already. */
export function blanked(bytes: Uint8Array, at: number, count: number): Uint8Array | null {
  let copy: Uint8Array | null = null;
  for (; count > 0; count--) {
    const end = endOfRecord(bytes, at);
    const payload = end - readU32(bytes, at);
    if (bytes.subarray(payload, end).some((byte) => byte !== 0)) {
      (copy ??= new Uint8Array(bytes)).fill(0, payload, end);
    }
    at = end;
  }
  return copy;
}

/** Major of the position of the record at `at`. */
export function majorAt(bytes: Uint8Array, at: number): number {
  return readU53(bytes, at + 4);
}

const reader = new Reader();

/** Where the record at `at` ends. */
export function endOfRecord(bytes: Uint8Array, at: number): number {
  readDate(reader.reset(bytes, at + recordHeaderBytes));
  skipType(reader);
  return reader.at + readU32(bytes, at);
}

/** A copy of the record at `at`. `isTimed`: positions contain timestamps. */
export function readRecord(bytes: Uint8Array, at: number, offset: number, isTimed: boolean): StoredRecord {
  reader.reset(bytes, at + 4);
  const position = reader.position();
  const appendedAtMs = readDate(reader) ?? (isTimed ? timeOfMajor(position.major) : undefined);
  const type = readType(reader);
  return { offset, position, appendedAtMs, type, bytes: reader.slice(readU32(bytes, at)) };
}
