/**
 * The entries of one group: an in-memory index of all keys, the values in data files, and their deadlines. An
 * entry's version is the position of its last write.
 *
 *   item: head length u16 · service u8 · version 10 bytes · key · type · value
 */
import type { Micros } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import { positionBytes, Reader, writePosition } from "../../memory/bytes.ts";
import { readType } from "../../memory/content.ts";
import type { Hash } from "../../memory/hash.ts";
import { kvService } from "../command.ts";
import type { DataFiles } from "../store/data_files.ts";
import { KeyIndex } from "../store/key_index.ts";
import { Deadlines } from "./deadlines.ts";
import { Footprints } from "./footprint.ts";
import type { KeyRange } from "../keys.ts";
import type { CurrentEntry, Stored } from "./outcome.ts";
import { RangeDigests } from "./range_digests.ts";

export interface KvRange extends KeyRange {
  readonly reverse: boolean;
  readonly keysOnly: boolean;
  readonly limit: number;
  /** Stops after the entry with which the returned keys and values reach this many bytes. */
  readonly bytes: number;
}

export interface KvPage {
  readonly entries: readonly Stored[];
  /** There are further entries in the range. */
  readonly more: boolean;
  /** For a historical read, whose page may be short or empty: the range still to read. Null at the end. */
  readonly rest?: KeyRange | null;
}

export const noBytes: Uint8Array = new Uint8Array(0);
/** Several keys must fit into a page of the index; see `checkServiceLimits`. */
export const longestKey = 16_384;
export const versionAt = 3;
export const keyAt = versionAt + positionBytes;

export class Entries {
  readonly index = new KeyIndex();
  readonly deadlines: Deadlines;
  readonly files: DataFiles;
  readonly footprints: Footprints;
  readonly digests: RangeDigests = new RangeDigests(this);
  /** Total size of all keys and values. */
  bytes = 0;
  /** No entry is larger. Deletions do not lower it. */
  largestBytes = 0;
  readonly #content = new Reader();

  constructor(files: DataFiles) {
    this.files = files;
    this.footprints = new Footprints(this.index, files, keyAt);
    this.deadlines = new Deadlines(this.index, files);
    this.deadlines.onSet = (key) => this.digests.touch(key);
  }

  /**
   * Writes the entry last looked up in the index, copying key, type and value from the reader, and returns its address.
   * A null deadline removes any previous TTL. Here and in `delete`, the history must have taken over the old item.
   */
  put(
    exists: boolean,
    position: Position,
    entry: Reader,
    keyLength: number,
    deadline: Micros | null,
  ): number {
    const { files } = this;
    const { left } = entry;
    if (this.footprints.observer !== null) {
      this.footprints.beforePut(exists, entry, keyLength, deadline !== null);
    }
    if (exists) this.#subtract();
    const address = files.add(keyAt + left);
    this.bytes += left;
    if (left > this.largestBytes) this.largestBytes = left;
    const { bytes, at } = files;
    const head = 1 + positionBytes + keyLength;
    bytes[at] = head;
    bytes[at + 1] = head >>> 8;
    bytes[at + 2] = kvService;
    writePosition(bytes, at + versionAt, position);
    entry.copy(left, bytes, at + keyAt);
    this.index.set(position, address);
    if (!this.digests.isEmpty) this.digests.touch(this.index.key);
    if (deadline !== null) this.deadlines.setFound(deadline, bytes, at + keyAt, keyLength);
    else if (exists) this.deadlines.deleteFound();
    return address;
  }

  /** Deletes the entry that the index has found. */
  delete(): void {
    this.release();
    this.index.remove();
  }

  /** Like `delete`, if the caller removes it from the index. */
  release(): void {
    if (!this.digests.isEmpty) this.digests.touch(this.index.key);
    if (this.footprints.observer !== null) this.footprints.beforeDelete();
    this.deadlines.releaseFound();
    this.#subtract();
  }

  /** Counts a restored item of this size. */
  adopt(size: number): void {
    this.bytes += size - keyAt;
    this.largestBytes = Math.max(this.largestBytes, size - keyAt);
  }

  /** See `State.moved`. */
  moved(head: Reader, from: number, to: number): boolean {
    const { index } = this;
    head.skip(positionBytes);
    if (!index.findBytes(head.bytes, head.at, head.left) || index.address !== from) return false;
    index.move(to);
    return true;
  }

  get(key: string): Stored | Promise<Stored> | null {
    return this.index.find(key) ? this.read(key, this.index.version, this.index.address) : null;
  }

  /** The entry that the index has found. */
  current(): CurrentEntry {
    const { key, version, address } = this.index;
    return { version, stored: this.read(key, version, address) };
  }

  scan(range: KvRange): KvPage | Promise<KvPage> {
    const entries: (Stored | Promise<Stored>)[] = [];
    const { index } = this;
    let bytes = 0;
    let more = false;
    let allHere = true;
    index.walk(range.from, range.to, range.reverse, () => {
      if (entries.length >= range.limit || bytes >= range.bytes) {
        more = true;
        return false;
      }
      const { key, version, address } = index;
      const entry = range.keysOnly
        ? { key, version, type: "", bytes: noBytes, ...expiryOf(index.deadline) }
        : this.read(key, version, address);
      bytes += range.keysOnly ? key.length : this.files.size(address) - keyAt;
      if (entry instanceof Promise) allHere = false;
      entries.push(entry);
      return true;
    });
    if (allHere) return { entries: entries as Stored[], more };
    return optional(Promise.all(entries).then((entries) => ({ entries, more })));
  }

  /** The number of entries in the range, and the total size of their keys and values. */
  measure({ from, to }: KeyRange): { readonly entries: number; readonly bytes: number } {
    let [entries, bytes] = [0, 0];
    this.index.walk(from, to, false, () => {
      entries++;
      bytes += this.files.size(this.index.address) - keyAt;
      return true;
    });
    return { entries, bytes };
  }

  /** The latest version in a range; null if it is empty. */
  newestIn({ from, to }: KeyRange): Position | null {
    const { index } = this;
    let newest: Position | null = null;
    index.walk(from, to, false, () => {
      if (newest === null || index.isAfter(newest)) newest = index.version;
      return true;
    });
    return newest;
  }

  /** Up to `limit` keys of a range, in order, each with the bytes of its stored type and value. Loads nothing. */
  sizes({ from, to }: KeyRange, limit: number): readonly (readonly [string, number])[] {
    const sizes: [string, number][] = [];
    const { index, files } = this;
    index.walk(from, to, false, () => {
      const { key } = index;
      return sizes.push([key, files.size(index.address) - keyAt - key.length]) < limit;
    });
    return sizes;
  }

  /** Up to `limit` keys of a range, in order. */
  keys({ from, to }: KeyRange, limit: number): readonly string[] {
    const keys: string[] = [];
    if (limit > 0) this.index.walk(from, to, false, () => keys.push(this.index.key) < limit);
    return keys;
  }

  addTo(hash: Hash): Hash {
    const { index } = this;
    index.walk("", null, false, () => {
      hash.text(index.key).number(this.files.checksum(index.address));
      const at = index.deadline;
      if (at !== null) hash.number(at);
      return true;
    });
    return hash;
  }

  #subtract(): void {
    this.bytes -= this.files.size(this.index.address) - keyAt;
  }

  /** Reads the entry stored at `address`. By default, it has the expiry of the entry that the index has found. */
  read(
    key: string,
    version: Position,
    address: number,
    expiry: Expiry = expiryOf(this.index.deadline),
  ): Stored | Promise<Stored> {
    const { files } = this;
    if (files.locate(address)) {
      return this.#stored(key, version, expiry, files.bytes, files.at, files.size(address));
    }
    const item = files.read(address);
    return item instanceof Promise
      ? optional(item.then((bytes) => this.#stored(key, version, expiry, bytes, 0, bytes.byteLength)))
      : this.#stored(key, version, expiry, item, 0, item.byteLength);
  }

  #stored(
    key: string,
    version: Position,
    expiry: Expiry,
    item: Uint8Array,
    at: number,
    size: number,
  ): Stored {
    const reader = this.#content.reset(item, at + keyAt + key.length, at + size);
    const type = readType(reader);
    const stored = { key, version, type, bytes: reader.slice(reader.left) };
    // Even an empty spread is a measurable part of a scan.
    return expiry === none ? stored : { ...stored, ...expiry };
  }
}

export type Expiry = Pick<Stored, "deadline">;

const none = {};

/** A null deadline means no TTL. */
export function expiryOf(deadline: Micros | null): Expiry {
  return deadline === null ? none : { deadline };
}

/** Decodes a data file item. Items do not contain deadlines. */
export function entryOfItem(item: Uint8Array): Stored {
  const reader = new Reader().reset(item);
  const keyLength = reader.u16() - 1 - positionBytes;
  reader.skip(1);
  const version = reader.position();
  const key = reader.binary(keyLength);
  const type = readType(reader);
  return { key, version, type, bytes: reader.slice(reader.left) };
}

/** The caller may have failed or timed out and never await the read. An unhandled rejection would end the process. */
export function optional<T>(read: Promise<T>): Promise<T> {
  read.catch(() => {});
  return read;
}

/** `head` is after the item's service number. */
export function keyOfItem(head: Reader): string {
  head.skip(positionBytes);
  return head.binary(head.left);
}
