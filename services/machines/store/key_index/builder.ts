/**
 * Builds a key index from entries and deadlines in any order. Inserting a random key into a large tree misses the CPU's cache
 * dozens of times. So batches that fit into the cache are sorted into runs, and one merge of all runs fills the leaves. The blocks
 * that the merge has read become the next leaves, so the keys are in memory only once.
 */
import { assert } from "../../../../core/assert.ts";
import type { Micros } from "../../../../core/ids.ts";
import { positionBytes } from "../../../memory/bytes.ts";
import { copyPart } from "../../../memory/copy.ts";
import { corrupt } from "../../restore.ts";
import { eachInOrder, recordsEnd } from "./batch_order.ts";
import { Block, slackBytes } from "./block.ts";
import {
  addKey,
  addressAt,
  fewKeys,
  hasExpiry,
  keyAt,
  keyBytes,
  newPage,
  type Page,
  pageBytesMax,
  parentOf,
  readU48,
  refresh,
  sizeAt,
  versionAt,
  widthMax,
  writeU48,
} from "./page.ts";
import { Tournament } from "./tournament.ts";

/** Batches start small, since most groups are. The first has room for the longest key. */
const batchBytesMin = 32 << 10;
const batchBytesMax = 512 << 10;
assert(batchBytesMax / keyAt < recordsEnd, "Cannot start: a batch has too many records to sort");
/** The bytes of records that are merged between two yields. */
export const mergedBytesPerStep: number = 512 << 10;
/** About a hundred usual entries. */
const blockBytes = 6 << 10;
/** Leaves have some room. Otherwise the first random writes would copy or split all of them, and double their memory until a collection. */
const roomBytes = 640;
const widthBuilt = widthMax - 8;

/** Its methods throw CarillonError `corrupt` if a key has two entries, two deadlines, or only a deadline. */
export class IndexBuilder {
  size = 0;
  expiring = 0;
  keyBytes = 0;
  /** The array of the last key, which is usually a whole table, for reading four bytes at a time. */
  #source: Uint8Array | null = null;
  #sourceView: DataView = new DataView(new ArrayBuffer(0));
  #batch = new Block(0);
  /** The first block of each run. */
  readonly #runs: Block[] = [];
  readonly #spare: Block[] = [];
  /** The block that takes sorted records. */
  #output: Block | null = null;
  /** The last page of each level, from the leaves up. */
  readonly #spine: Page[] = [];

  /** The key is in the `length` bytes at `from`, and a valid version directly precedes it. */
  add(source: Uint8Array, from: number, length: number, address: number): void {
    const at = this.#stage(source, from, length, address) + versionAt;
    copyPart(source, from - positionBytes, from, this.#batch.bytes, at);
    this.size++;
    this.keyBytes += length;
  }

  addDeadline(source: Uint8Array, from: number, length: number, deadline: Micros, address: number): void {
    this.expiring++;
    // A deadline that was never renewed directly follows its entry, and need not be sorted.
    if (awaitsExpiry(this.#batch) && endsWith(this.#batch, this.#viewOf(source), from, length)) {
      return this.#batch.addExpiry(deadline, address);
    }
    const start = this.#stage(source, from, length, address);
    this.#batch.writeDeadline(start, deadline);
  }

  /** Returns the root. Call it once. */
  *build(): Generator<void, Page> {
    this.#sortBatch();
    const merge = new Tournament(this.#runs.length);
    this.#runs.splice(0).forEach((block, run) => merge.enter(run, block, 0));
    while (this.#mergeSome(merge)) yield;
    if (this.#output !== null) this.#addLeaf(this.#output);
    return this.#spine.at(-1) ?? newPage(0, fewKeys);
  }

  #stage(source: Uint8Array, from: number, length: number, address: number): number {
    if (!this.#batch.fits(keyAt + length)) this.#nextBatch();
    const start = this.#batch.add(keyAt + length);
    const { bytes } = this.#batch;
    bytes[start] = length;
    bytes[start + 1] = length >>> 8;
    writeU48(bytes, start + addressAt, address);
    copyPart(source, from, from + length, bytes, start + keyAt);
    return start;
  }

  #viewOf(source: Uint8Array): DataView {
    if (source !== this.#source) {
      this.#source = source;
      this.#sourceView = new DataView(source.buffer, source.byteOffset, source.byteLength);
    }
    return this.#sourceView;
  }

  #nextBatch(): void {
    this.#sortBatch();
    const size = Math.max(2 * this.#batch.bytes.length, batchBytesMin);
    if (size <= batchBytesMax) this.#batch = new Block(size);
  }

  #sortBatch(): void {
    const batch = this.#batch;
    eachInOrder(batch, (start, isRepeat) => this.#emit(batch, start, isRepeat, false));
    this.#output = null;
    batch.clear();
  }

  /** Returns whether there is more. A separate function, because runtimes optimize a loop with a `yield` less well. */
  #mergeSome(merge: Tournament): boolean {
    for (let merged = 0; merged < mergedBytesPerStep && !merge.isOver;) {
      const { block, start } = merge;
      const size = this.#emit(block, start, merge.isRepeat, true);
      merged += size;
      if (start !== block.last) {
        merge.advance(block, start + size);
        continue;
      }
      if (block.next === null) merge.retire();
      else merge.advance(block.next, 0);
      this.#spare.push(block.clear());
    }
    return !merge.isOver;
  }

  /** Appends a record to the current run, or to the leaves. Returns its size. */
  #emit(block: Block, start: number, isRepeat: boolean, isFinal: boolean): number {
    const size = sizeAt(block.bytes, start);
    let output = this.#output;
    if (isRepeat) {
      if (!block.isDeadline(start)) throw corrupt("it has two entries for one key");
      if (!awaitsExpiry(output!)) throw corrupt("it has two deadlines for one key");
      output!.addExpiry(block.readDeadline(start), readU48(block.bytes, start + addressAt));
      return size;
    }
    if (isFinal && block.isDeadline(start)) throw corrupt("it has a deadline without an entry");
    if (
      output === null || !output.fits(isFinal ? size + roomBytes : size) ||
      isFinal && output.count === widthBuilt
    ) {
      output = this.#nextOutput(size, isFinal);
    }
    output.addCopy(block, start, size);
    return size;
  }

  #nextOutput(size: number, isFinal: boolean): Block {
    const full = this.#output;
    if (isFinal && full !== null) this.#addLeaf(full);
    const spare = this.#spare.pop();
    const block = spare?.fits(size)
      ? spare
      : new Block(Math.min(Math.max(blockBytes, 8 * size + slackBytes), pageBytesMax));
    if (!isFinal) {
      if (full === null) this.#runs.push(block);
      else full.next = block;
    }
    return this.#output = block;
  }

  #addLeaf(block: Block): void {
    const { bytes, used, count } = block;
    const isSparse = used < 0.7 * bytes.length;
    const leaf = newPage(isSparse ? used + roomBytes / 2 : bytes, widthMax + 1);
    if (isSparse) {
      leaf.bytes.set(bytes.subarray(0, used));
      this.#spare.push(block.clear());
    }
    for (let at = 0, start = 0; at < count; at++, start += sizeAt(bytes, start)) leaf.starts[at] = start;
    leaf.count = count;
    leaf.used = used;
    if (this.expiring > 0) refresh(leaf);
    this.#append(leaf, 0, leaf.bytes);
  }

  /** Makes the page the last of its level. `first` begins with the first entry below it. */
  #append(page: Page, level: number, first: Uint8Array): void {
    const previous = this.#spine[level];
    this.#spine[level] = page;
    if (previous === undefined) return;
    const parent = this.#spine[level + 1] ??= parentOf(previous);
    const length = keyBytes(first, 0);
    if (parent.count === widthBuilt || parent.used + keyAt + length >= pageBytesMax / 2) {
      return this.#append(parentOf(page), level + 1, first);
    }
    addKey(parent, parent.count, first, keyAt, length);
    parent.children!.push(page);
  }
}

/** Whether the last record is an entry without an expiry. */
function awaitsExpiry(block: Block): boolean {
  return block.count > 0 && !block.isDeadline(block.last) && !hasExpiry(block.bytes, block.last);
}

/** Whether the last record has this key. */
function endsWith({ bytes, view, last }: Block, key: DataView, from: number, length: number): boolean {
  if (keyBytes(bytes, last) !== length) return false;
  let i = 0;
  for (; i + 4 <= length; i += 4) {
    if (view.getInt32(last + keyAt + i | 0) !== key.getInt32(from + i | 0)) return false;
  }
  for (; i < length; i++) if (bytes[last + keyAt + i] !== key.getUint8(from + i)) return false;
  return true;
}
