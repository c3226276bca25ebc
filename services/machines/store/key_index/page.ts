/**
 * A page of the key index. New entries are appended to its bytes, and the list of their offsets holds the key order.
 *
 *   entry:  key length u16 · version 10 bytes · address 6 bytes · key · (expiry, if 2^15 is added to the length)
 *   expiry: deadline u53 · address of the deadline's item 6 bytes · millisecond of the last renewal 6 bytes
 */
import type { Micros } from "../../../../core/ids.ts";
import { binaryString, positionBytes, readU32, readU53, writeU32, writeU53 } from "../../../memory/bytes.ts";

export interface Page {
  bytes: Uint8Array;
  /** Where each entry begins, in the order of their keys. */
  starts: Uint16Array;
  count: number;
  /** The bytes in use, of which `dead` belong to removed entries. */
  used: number;
  dead: number;
  /**
   * Null for a leaf. Otherwise there is one more child than keys: each key is at or below everything in the child
   * after it, and above everything in the child before it. Its version and address are unused.
   */
  children: Page[] | null;
  /** The earliest deadline in or below this page; Infinity if there is none. That of an inner page may be `stale`. */
  earliest: Micros;
}

export const versionAt = 2;
export const addressAt: number = versionAt + positionBytes;
export const keyAt: number = addressAt + 6;
/** Counted from the end of the key. */
export const deadlineAddressAt = 7;
export const renewedAt = 13;
export const expiryBytes = 19;
/** In the second byte of an entry. */
const expiryFlag = 0x80;
export const stale = -1;

export const widthMax = 128;
/** A page with fewer keys tries to merge with a neighbour. The merged page must have room to grow. */
export const widthLow = 32;
const widthJoined = 96;
/** Entry offsets have 16 bits. */
export const pageBytesMax: number = 1 << 16;
const growthMin = 512;
const growthKeys = 32;
export const fewKeys = 16;

export function newPage(bytes: number | Uint8Array, entries: number): Page {
  return {
    bytes: typeof bytes === "number" ? new Uint8Array(bytes) : bytes,
    starts: new Uint16Array(entries),
    count: 0,
    used: 0,
    dead: 0,
    children: null,
    earliest: Infinity,
  };
}

/** An inner page without keys. */
export function parentOf(child: Page): Page {
  const page = newPage(0, fewKeys);
  page.children = [child];
  page.earliest = stale;
  return page;
}

/** After `Object.assign`, the compiler would have to check every access to a page. */
export function replace(page: Page, { bytes, starts, count, used, dead, children, earliest }: Page): void {
  page.bytes = bytes;
  page.starts = starts;
  page.count = count;
  page.used = used;
  page.dead = dead;
  page.children = children;
  page.earliest = earliest;
}

/** Length of the key of the entry at `start`. */
export function keyBytes(bytes: Uint8Array, start: number): number {
  return bytes[start]! | (bytes[start + 1]! & ~expiryFlag) << 8;
}

export function keyEnd(bytes: Uint8Array, start: number): number {
  return start + keyAt + keyBytes(bytes, start);
}

export function keyOf({ bytes, starts }: Page, at: number): string {
  const start = starts[at]!;
  return binaryString(bytes, start + keyAt, keyEnd(bytes, start));
}

export function hasExpiry(bytes: Uint8Array, start: number): boolean {
  return bytes[start + 1]! >= expiryFlag;
}

/** There must be room for it after the key. */
export function writeExpiry(bytes: Uint8Array, start: number, deadline: Micros, address: number): void {
  const at = keyEnd(bytes, start);
  bytes[start + 1]! |= expiryFlag;
  writeU53(bytes, at, deadline);
  writeU48(bytes, at + deadlineAddressAt, address);
  writeU48(bytes, at + renewedAt, 0);
}

export function dropExpiry(page: Page, at: number): void {
  page.bytes[page.starts[at]! + 1]! &= ~expiryFlag;
  page.dead += expiryBytes;
}

/** Infinity if the entry has none. */
export function deadlineOf({ bytes, starts }: Page, at: number): Micros {
  const start = starts[at]!;
  return hasExpiry(bytes, start) ? readU53(bytes, keyEnd(bytes, start)) : Infinity;
}

/** Recomputes a leaf's earliest deadline. */
export function refresh(leaf: Page): void {
  let earliest = Infinity;
  for (let at = 0; at < leaf.count; at++) {
    const deadline = deadlineOf(leaf, at);
    if (deadline < earliest) earliest = deadline;
  }
  leaf.earliest = earliest;
}

export function readU48(bytes: Uint8Array, at: number): number {
  return (bytes[at + 4]! | bytes[at + 5]! << 8) * 2 ** 32 + readU32(bytes, at);
}

export function writeU48(bytes: Uint8Array, at: number, value: number): void {
  const high = Math.floor(value / 2 ** 32);
  writeU32(bytes, at, value >>> 0);
  bytes[at + 4] = high;
  bytes[at + 5] = high >>> 8;
}

/** The size of the entry at `start`. */
export function sizeAt(bytes: Uint8Array, start: number): number {
  return keyAt + keyBytes(bytes, start) + (hasExpiry(bytes, start) ? expiryBytes : 0);
}

function entryBytes({ bytes, starts }: Page, at: number): number {
  return sizeAt(bytes, starts[at]!);
}

/** The entries or children that may have keys `from ≤ key < to` (null: no end). `end` is exclusive. */
export function spanOf(
  page: Page,
  from: Uint8Array,
  to: Uint8Array | null,
): { readonly first: number; readonly end: number } {
  const isLeaf = page.children === null;
  const first = (isLeaf ? search : childFor)(page, from, 0, from.byteLength);
  const last = to === null ? page.count : search(page, to, 0, to.byteLength);
  // All keys of the child after a key that is not below `to` are out of the range.
  return { first: first < 0 ? ~first : first, end: (last < 0 ? ~last : last) + (isLeaf ? 0 : 1) };
}

/** Which child has the key. */
export function childFor(page: Page, key: Uint8Array, from: number, length: number): number {
  const at = search(page, key, from, length);
  return at < 0 ? ~at : at + 1;
}

/** The index of the key, from `low` on; if it is not there, `~` the index that it would have. */
export function search(
  { bytes, starts, count }: Page,
  key: Uint8Array,
  from: number,
  length: number,
  low = 0,
): number {
  // The executable would otherwise compute the offsets in floating point.
  from |= 0;
  length |= 0;
  let high = count | 0;
  // A prefix that the key shares with both bounds is also shared with every entry between them.
  let sharedLow = 0;
  let sharedHigh = 0;
  while (low < high) {
    const middle = (low + high) >>> 1;
    const start = starts[middle]!;
    const other = keyBytes(bytes, start);
    const both = Math.min(other, length);
    const at = start + keyAt;
    let shared = Math.min(sharedLow, sharedHigh);
    while (shared < both && bytes[at + shared] === key[from + shared]) shared++;
    if (shared === both && other === length) return middle;
    if (shared === both ? other < length : bytes[at + shared]! < key[from + shared]!) {
      low = middle + 1;
      sharedLow = shared;
    } else {
      high = middle;
      sharedHigh = shared;
    }
  }
  return ~low;
}

export function isFull({ count, used, dead }: Page, keyLength: number): boolean {
  return count >= widthMax || used - dead + keyAt + keyLength + expiryBytes > pageBytesMax;
}

/** Adds a key, without version and address. It leaves room for an expiry. */
export function addKey(page: Page, at: number, key: Uint8Array, from: number, length: number): void {
  const size = keyAt + length;
  if (page.used + size + expiryBytes > page.bytes.byteLength || page.count === page.starts.length) {
    grow(page, Math.max(size, roomFor(page, Math.min(growthKeys, widthMax - page.count))) + expiryBytes);
  }
  const { bytes, starts, used } = page;
  if (at < page.count) starts.copyWithin(at + 1, at, page.count);
  starts[at] = used;
  bytes[used] = length;
  bytes[used + 1] = length >>> 8;
  for (let i = 0; i < length; i++) bytes[used + keyAt + i] = key[from + i]!;
  page.used += size;
  page.count++;
}

function grow(page: Page, roomBytes: number): void {
  const { bytes, used, children } = page;
  if (page.dead === 0 && page.count < page.starts.length) {
    page.bytes = new Uint8Array(Math.min(used + roomBytes, pageBytesMax));
    page.bytes.set(bytes);
  } else {
    replace(page, part(page, 0, page.count, roomBytes));
    page.children = children;
  }
}

/** The bytes for this many further keys. A small page grows only a little. */
export function roomFor({ count, used, dead }: Page, keys: number = growthKeys): number {
  return count < fewKeys ? growthMin : Math.ceil((used - dead) / count * keys) + expiryBytes;
}

export function removeAt(page: Page, at: number): void {
  const wasEarliest = isEarliest(page, at);
  page.dead += entryBytes(page, at);
  page.starts.copyWithin(at, at + 1, page.count);
  page.count--;
  if (wasEarliest) refresh(page);
}

/** Whether the entry has a deadline, and no other of its page has an earlier one. */
export function isEarliest(page: Page, at: number): boolean {
  return page.earliest !== Infinity && deadlineOf(page, at) === page.earliest;
}

/** A new page with the entries `from ≤ at < to`, the children around them, and room for more. */
export function part(page: Page, from: number, to: number, roomBytes = 0): Page {
  let size = 0;
  for (let at = from; at < to; at++) size += entryBytes(page, at);
  const copy = newPage(
    Math.min(size + roomBytes, pageBytesMax),
    to - from < fewKeys && roomBytes < 2 * growthMin ? 2 * fewKeys : Math.max(to - from, widthMax) + 1,
  );
  for (let at = from; at < to; at++) addEntry(copy, page, at);
  copy.children = page.children?.slice(from, to + 1) ?? null;
  if (page.children !== null) copy.earliest = stale;
  else if (page.earliest !== Infinity) refresh(copy);
  return copy;
}

function addEntry(to: Page, from: Page, at: number): void {
  const start = from.starts[at]!;
  const end = start + entryBytes(from, at);
  const { bytes: target, used } = to;
  const source = from.bytes;
  for (let i = start; i < end; i++) target[used + i - start] = source[i]!;
  to.starts[to.count++] = used;
  to.used = used + end - start;
}

/** Where to split a page. An inner one is split by size, since both parts need room for the longest key. */
export function middleOf(page: Page): number {
  if (page.children === null) return page.count >>> 1;
  let at = 0;
  for (let left = (page.used - page.dead) / 2; (left -= entryBytes(page, at)) > 0;) at++;
  return at;
}

/** An empty leaf always joins. */
export function joins(left: Page, right: Page): boolean {
  const isEmpty = left.count === 0 || right.count === 0;
  if (isEmpty && left.children === null) return true;
  // Inner pages also get the key between them, and must have room for another one.
  return left.count + right.count <= (isEmpty ? widthMax - 2 : widthJoined) &&
    left.used - left.dead + right.used - right.dead <= pageBytesMax / 2 - 2 * keyAt;
}

/** Moves the child after the key at `at` into the one before it. */
export function join(parent: Page, at: number): void {
  const left = parent.children![at]!;
  const right = parent.children![at + 1]!;
  if (left.children !== null || left.count > 0 && right.count > 0) replace(left, joinedAt(parent, at));
  else if (left.count === 0) replace(left, right);
  // A `Place` may still refer to it.
  right.count = 0;
  removeAt(parent, at);
  parent.children!.splice(at + 1, 1);
}

function joinedAt(parent: Page, at: number): Page {
  const left = parent.children![at]!;
  const right = parent.children![at + 1]!;
  const joined = part(left, 0, left.count, right.used - right.dead + entryBytes(parent, at));
  const starts = new Uint16Array(Math.max(left.count + right.count, widthMax) + 1);
  starts.set(joined.starts.subarray(0, joined.count));
  joined.starts = starts;
  if (left.children !== null) {
    addEntry(joined, parent, at);
    joined.children!.push(...right.children!);
  }
  for (let i = 0; i < right.count; i++) addEntry(joined, right, i);
  if (left.children === null) joined.earliest = Math.min(left.earliest, right.earliest);
  return joined;
}
