/**
 * What a replica needs in memory to recognize a retry: the same few words for each idempotency record, whatever its size. They are
 * in one block for each run. A record's id is `block * blockRecords + its number in the run`.
 */
import type { Position } from "../../../core/position.ts";
import { blake2s } from "../../memory/blake2s.ts";
import type { Hash } from "../../memory/hash.ts";
import type { RecordKey } from "./run.ts";
import { holderNumber, plainKey, subjectNumber, tenantNumber } from "./tenant.ts";

export const blockRecords = 256;

// The words of a record. The first three are the digest of its plain key.
/** The tenant if it is odd, and otherwise the subject. No key has both. */
const tenantAt = 3;
const fingerprintAt = 4;
const majorAt = 6;
/** The position's group and minor. */
const restAt = 8;
const checksumAt = 9;
/** The next record in its bucket, `none`, or `removed`. */
const nextAt = 10;
const holderAt = 11;
const words = 12;

const none = -1;
const removed = -2;
const fewRecords = 16;
const noIds: readonly number[] = [];

export class RecordIndex {
  readonly #blocks: (Int32Array | null)[] = [];
  #blockBytes = 0;
  #buckets = new Int32Array(fewRecords).fill(none);
  /** The ids by position, from `#oldest` to `#end`. Equal positions are in the order of arrival, until `sortTies`. */
  #order = new Int32Array(fewRecords);
  #oldest = 0;
  #end = 0;
  #sortsTies = false;
  /** The rank that the last added record got. */
  addedAt = 0;

  get size(): number {
    return this.#end - this.#oldest;
  }

  get heldBytes(): number {
    return this.#blockBytes + this.#buckets.byteLength + this.#order.byteLength;
  }

  /** By position. Valid until the next change. */
  get ids(): Int32Array {
    return this.#order.subarray(this.#oldest, this.#end);
  }

  /** The index must not be empty. */
  get oldest(): number {
    return this.#order[this.#oldest]!;
  }

  addBlock(records: number): number {
    const vacant = this.#blocks.indexOf(null);
    const block = vacant < 0 ? this.#blocks.length : vacant;
    this.#setBlock(block, new Int32Array(records * words).fill(removed));
    return block;
  }

  /** Releases the room beyond these records, and with 0 the block itself. */
  trimBlock(block: number, records: number): void {
    this.#setBlock(block, records === 0 ? null : this.#blocks[block]!.slice(0, records * words));
  }

  /** Writes the words of a record, which is not in the index before `add`. */
  set(id: number, { key, fingerprint, position, checksum }: RecordKey): void {
    const block = this.#blockOf(id);
    const at = offsetOf(id);
    const digest = digestOf(key);
    for (let word = 0; word < tenantAt; word++) block[at + word] = digest[word]!;
    block[at + tenantAt] = tenantNumber(key) || subjectNumber(key);
    block[at + fingerprintAt] = hexWord(fingerprint, 0);
    block[at + fingerprintAt + 1] = hexWord(fingerprint, 8);
    block[at + majorAt] = position.major >>> 0;
    block[at + majorAt + 1] = Math.floor(position.major / 2 ** 32);
    block[at + restAt] = position.group << 8 | position.minor;
    block[at + checksumAt] = checksum;
    block[at + holderAt] = holderNumber(key);
  }

  /** Adds a record that has been set. */
  add(id: number): void {
    if (this.#end === this.#order.length) this.#resize();
    const major = this.major(id);
    const rest = this.#word(id, restAt) + 1;
    const isLast = this.size === 0 || this.#isBefore(this.#order[this.#end - 1]!, major, rest);
    const at = isLast ? this.#end : this.#search(major, rest);
    if (!isLast) this.#order.copyWithin(at + 1, at, this.#end);
    this.#order[at] = id;
    this.#end++;
    this.#link(id);
    this.addedAt = (this.#sortsTies ? this.#sortTie(at) : at) - this.#oldest;
  }

  /** From now on, the order depends only on the records. Repacked runs do not show in which order theirs have arrived. */
  sortTies(): void {
    this.#sortsTies = true;
    for (let at = this.#oldest; at < this.#end; at++) this.#sortTie(at);
  }

  /** The record that has `rank` records before it. */
  at(rank: number): number {
    return this.#order[this.#oldest + rank]!;
  }

  /** The cost grows with the rank. */
  removeAt(rank: number): void {
    this.#unlink(this.at(rank));
    if (rank > 0) this.#order.copyWithin(this.#oldest + 1, this.#oldest, this.#oldest + rank);
    this.#oldest++;
    if (this.#order.length > 8 * this.size + fewRecords) this.#resize();
  }

  /** Puts a copy, which has been set, in the place of a record. */
  replace(id: number, copy: number): void {
    this.#order[this.#order.indexOf(id, this.#search(this.major(id), this.#word(id, restAt)))] = copy;
    this.#unlink(id);
    this.#link(copy);
  }

  removeBlocks(blocks: ReadonlySet<number>): void {
    const { ids } = this;
    this.#end = this.#oldest;
    for (const id of ids) {
      if (blocks.has(Math.floor(id / blockRecords))) this.#unlink(id);
      else this.#order[this.#end++] = id;
    }
  }

  /** The records with this plain key, of all tenants. Their order depends only on the records. */
  find(key: string): readonly number[] {
    if (this.size === 0) return noIds;
    const digest = digestOf(key);
    let found: number[] | undefined;
    for (
      let id = this.#buckets[digest[0]! & this.#buckets.length - 1]!;
      id !== none;
      id = this.#word(id, nextAt)
    ) {
      if (
        this.#word(id, 0) === digest[0] && this.#word(id, 1) === digest[1] && this.#word(id, 2) === digest[2]
      ) {
        (found ??= []).push(id);
      }
    }
    return found?.sort((a, b) =>
      this.major(a) - this.major(b) || this.#word(a, restAt) - this.#word(b, restAt) ||
      this.checksum(a) - this.checksum(b)
    ) ?? noIds;
  }

  /** The number of records before the position. */
  countBefore({ major, group, minor }: Position): number {
    return this.#search(major, group << 8 | minor) - this.#oldest;
  }

  has(id: number): boolean {
    return this.#word(id, nextAt) !== removed;
  }

  major(id: number): number {
    return this.#word(id, majorAt + 1) * 2 ** 32 + (this.#word(id, majorAt) >>> 0);
  }

  position(id: number): Position {
    const rest = this.#word(id, restAt);
    return { major: this.major(id), group: rest >>> 8, minor: rest & 0xff };
  }

  fingerprint(id: number): string {
    return hex(this.#word(id, fingerprintAt)) + hex(this.#word(id, fingerprintAt + 1));
  }

  /** See `tenantNumber`. */
  tenant(id: number): number {
    const word = this.#word(id, tenantAt);
    return word & 1 ? word : 0;
  }

  /** See `subjectNumber`. */
  subject(id: number): number {
    return this.#word(id, tenantAt) - this.tenant(id);
  }

  /** See `holderNumber`. */
  holder(id: number): number {
    return this.#word(id, holderAt);
  }

  checksum(id: number): number {
    return this.#word(id, checksumAt) >>> 0;
  }

  addTo(hash: Hash): void {
    for (const id of this.ids) {
      for (let word = 0; word < nextAt; word++) hash.number(this.#word(id, word) >>> 0);
    }
  }

  #blockOf(id: number): Int32Array {
    return this.#blocks[id / blockRecords | 0]!;
  }

  #setBlock(number: number, block: Int32Array | null): void {
    this.#blockBytes += (block?.byteLength ?? 0) - (this.#blocks[number]?.byteLength ?? 0);
    this.#blocks[number] = block;
  }

  #word(id: number, word: number): number {
    return this.#blockOf(id)[offsetOf(id) + word]!;
  }

  #setNext(id: number, next: number): void {
    this.#blockOf(id)[offsetOf(id) + nextAt] = next;
  }

  #isBefore(id: number, major: number, rest: number): boolean {
    return (this.major(id) - major || this.#word(id, restAt) - rest) < 0;
  }

  /** Moves a record before the greater ones at its position, and returns its new place. */
  #sortTie(at: number): number {
    const [order, id] = [this.#order, this.#order[at]!];
    for (; at > this.#oldest && this.#compare(id, order[at - 1]!) < 0; at--) order[at] = order[at - 1]!;
    order[at] = id;
    return at;
  }

  #compare(a: number, b: number): number {
    let order = this.major(a) - this.major(b) || this.#word(a, restAt) - this.#word(b, restAt);
    for (let word = 0; order === 0 && word < nextAt; word++) {
      order = this.#word(a, word) - this.#word(b, word);
    }
    return order;
  }

  #search(major: number, rest: number): number {
    let [low, high] = [this.#oldest, this.#end];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#isBefore(this.#order[middle]!, major, rest)) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  #link(id: number): void {
    const bucket = this.#word(id, 0) & this.#buckets.length - 1;
    this.#setNext(id, this.#buckets[bucket]!);
    this.#buckets[bucket] = id;
  }

  #unlink(id: number): void {
    const bucket = this.#word(id, 0) & this.#buckets.length - 1;
    let before = this.#buckets[bucket]!;
    if (before === id) this.#buckets[bucket] = this.#word(id, nextAt);
    else {
      while (this.#word(before, nextAt) !== id) before = this.#word(before, nextAt);
      this.#setNext(before, this.#word(id, nextAt));
    }
    this.#setNext(id, removed);
  }

  #resize(): void {
    const { ids } = this;
    this.#order = new Int32Array(ids.length + (ids.length >>> 2) + fewRecords);
    this.#order.set(ids);
    [this.#oldest, this.#end] = [0, ids.length];
    const buckets = 2 ** (32 - Math.clz32(this.#order.length - 1));
    if (buckets === this.#buckets.length) return;
    this.#buckets = new Int32Array(buckets).fill(none);
    for (const id of ids) this.#link(id);
  }
}

function offsetOf(id: number): number {
  return id % blockRecords * words;
}

/** Faster than `parseInt` of a slice. */
function hexWord(text: string, from: number): number {
  let word = 0;
  for (let at = from; at < from + 8; at++) {
    const code = text.charCodeAt(at);
    word = word << 4 | (code & 15) + 9 * (code >>> 6);
  }
  return word;
}

function hex(word: number): string {
  return (word >>> 0).toString(16).padStart(8, "0");
}

/** A command looks its key up several times. */
const last = { key: "", digest: new Int32Array(tenantAt) };

/** Valid until the next call. */
export function digestOf(key: string): Int32Array {
  if (key !== last.key) {
    const digest = blake2s(plainKey(last.key = key));
    for (let word = 0; word < tenantAt; word++) last.digest[word] = digest[word]!;
  }
  return last.digest;
}
