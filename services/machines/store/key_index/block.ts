/**
 * Records on their way into the key index. They have the layout of a page's entries, so that a block can become a leaf.
 *
 * A deadline that has not met its entry yet is a record of its own: it is stored in place of the version, with a flag that no
 * valid version has.
 */
import type { Micros } from "../../../../core/ids.ts";
import { readU32, writeU53 } from "../../../memory/bytes.ts";
import { copyPart } from "../../../memory/copy.ts";
import { expiryBytes, keyAt, keyBytes, versionAt, writeExpiry } from "./page.ts";

/** Free after the last record, for its expiry, and for reads of whole words. */
export const slackBytes: number = expiryBytes + 4;
const flagAt = versionAt + 6;
const deadlineFlag = 0x80;

export class Block {
  readonly bytes: Uint8Array;
  readonly view: DataView;
  used = 0;
  count = 0;
  /** Where the last record begins. */
  last = 0;
  /** The next block of a sorted run. */
  next: Block | null = null;

  constructor(size: number) {
    this.bytes = new Uint8Array(size);
    this.view = new DataView(this.bytes.buffer);
  }

  clear(): this {
    this.used = this.count = 0;
    this.next = null;
    return this;
  }

  fits(size: number): boolean {
    return this.used + size + slackBytes <= this.bytes.length;
  }

  /** Adds a record, which the caller writes at the returned offset. */
  add(size: number): number {
    this.last = this.used;
    this.used += size;
    this.count++;
    return this.last;
  }

  addCopy({ bytes }: Block, start: number, size: number): void {
    copyPart(bytes, start, start + size, this.bytes, this.add(size));
  }

  /** Gives the last record, which must be an entry without one, its expiry. */
  addExpiry(deadline: Micros, address: number): void {
    writeExpiry(this.bytes, this.last, deadline, address);
    this.used += expiryBytes;
  }

  isDeadline(start: number): boolean {
    return this.bytes[start + flagAt]! >= deadlineFlag;
  }

  writeDeadline(start: number, deadline: Micros): void {
    writeU53(this.bytes, start + versionAt, deadline);
    this.bytes[start + flagAt]! |= deadlineFlag;
  }

  readDeadline(start: number): Micros {
    const high = this.view.getUint16(start + versionAt + 4, true) |
      (this.bytes[start + flagAt]! & ~deadlineFlag) << 16;
    return high * 2 ** 32 + readU32(this.bytes, start + versionAt);
  }
}

/** Four bytes of a record's key times 8, plus how many of them the key has. Words sort like the keys. */
export function wordAt({ bytes, view }: Block, start: number, offset: number): number {
  const left = keyBytes(bytes, start | 0) - offset | 0;
  const word = view.getInt32(start + keyAt + offset | 0);
  return left >= 4 ? (word >>> 0) * 8 + 4 : ((word & ~(-1 >>> 8 * left)) >>> 0) * 8 + left;
}
