/**
 * Maps each key to its version and the address of its value. It is a B+ tree whose nodes are byte pages, so that a
 * key costs little more than its own bytes and the garbage collector has nothing to trace.
 *
 *   in a page: key length u16 · version 10 bytes · address 6 bytes · key
 *
 * New keys are appended to their page. The list of entry offsets holds the key order.
 */
import type { Position } from "../../../core/position.ts";
import {
  binaryBytes,
  binaryString,
  positionBytes,
  readU32,
  readU53,
  Writer,
  writeU32,
  writeU53,
} from "../../memory/bytes.ts";

interface Page {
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
}

/** Where an entry was. Another one may be there now. */
interface Place {
  leaf: Page;
  at: number;
}

const versionAt = 2;
const addressAt = versionAt + positionBytes;
const keyAt = addressAt + 6;

const widthMax = 128;
/** A page with fewer keys tries to merge with a neighbour. The merged page must have room to grow. */
const widthLow = 32;
const widthJoined = 96;
/** Entry offsets have 16 bits. */
const pageBytesMax = 1 << 16;
const growthMin = 512;
const fewKeys = 16;
/** A search for a key up to this length allocates nothing. */
const scratchBytes = 256;
/** For each key: its offset, its share of the page's objects, and its item's end and checksum in the data file. */
const overheadBytes = 18;

/** What a key of this length adds to `heldBytes`. */
export function indexBytesOf(keyLength: number): number {
  return 1.5 * (keyLength + keyAt) + overheadBytes;
}

export class KeyIndex {
  #root: Page = newPage(0, fewKeys);
  #size = 0;
  /** The total length of the keys. */
  #keyBytes = 0;
  /** The path from the root to the leaf that was searched last, and the child index taken at each page. */
  readonly #path: Page[] = [];
  readonly #childIndexes: number[] = [];
  /** False if the leaf was found without them. */
  #hasPath = true;
  #leaf: Page = this.#root;
  /** No page has larger keys than the leaf. */
  #isLast = true;
  /** Where in the leaf the entry is, or would be. */
  #at = 0;
  #found = false;
  /** The key that was searched last: `#length` bytes of `#key` from `#from` on. */
  #key: Uint8Array = new Uint8Array(0);
  #from = 0;
  #length = 0;
  readonly #scratch = new Writer(scratchBytes);
  /** The places of the last two keys. A transaction looks up a key several times, and etcd's counter in between. */
  #recent: Place = { leaf: this.#root, at: 0 };
  #earlier: Place = { leaf: this.#root, at: 0 };

  get size(): number {
    return this.#size;
  }

  /**
   * An estimate from the keys alone, so that it is equal on all replicas and falls with each removal. Pages are two
   * thirds full on average.
   */
  get heldBytes(): number {
    return Math.ceil(1.5 * (this.#keyBytes + keyAt * this.#size)) + overheadBytes * this.#size;
  }

  /**
   * Looks up a key, and returns whether it exists. The other accessors refer to this entry until the next lookup or
   * change.
   */
  find(key: string): boolean {
    const bytes = key.length <= scratchBytes
      ? this.#scratch.reset(this.#scratch.out, 0).binary(key).out
      : binaryBytes(key);
    return this.findBytes(bytes, 0, key.length);
  }

  /** Like `find`, for the key in the `length` bytes at `from`. They must not change before `set`. */
  findBytes(key: Uint8Array, from: number, length: number): boolean {
    this.#key = key;
    this.#from = from;
    this.#length = length;
    let place = this.#recent;
    if (!holds(place, key, from, length)) {
      place = this.#earlier;
      this.#earlier = this.#recent;
      this.#recent = place;
      if (!holds(place, key, from, length)) {
        const found = this.#descend(key, from, length);
        place.leaf = this.#leaf;
        place.at = this.#at;
        return found;
      }
    }
    this.#leaf = place.leaf;
    this.#at = place.at;
    this.#hasPath = this.#isLast = false;
    return this.#found = true;
  }

  #descend(key: Uint8Array, from: number, length: number): boolean {
    const { count } = this.#leaf;
    if (this.#isLast && count > 0 && search(this.#leaf, key, from, length, count - 1) === ~count) {
      // Fast path for a key after all others, whose path is unchanged. Startup often loads ascending keys.
      this.#at = count;
      return this.#found = false;
    }
    let page = this.#root;
    let depth = 0;
    this.#hasPath = this.#isLast = true;
    for (; page.children !== null; depth++) {
      const child = childFor(page, key, from, length);
      this.#path[depth] = page;
      this.#childIndexes[depth] = child;
      this.#isLast &&= child === page.count;
      page = page.children[child]!;
    }
    // Setting a length is slow, even if it does not change.
    if (this.#path.length !== depth) this.#path.length = depth;
    this.#leaf = page;
    const at = search(page, key, from, length);
    this.#found = at >= 0;
    this.#at = at < 0 ? ~at : at;
    return this.#found;
  }

  /** The address of the entry's value. */
  get address(): number {
    const { bytes, starts } = this.#leaf;
    const at = starts[this.#at]! + addressAt;
    return (bytes[at + 4]! | bytes[at + 5]! << 8) * 2 ** 32 + readU32(bytes, at);
  }

  get version(): Position {
    const { bytes, starts } = this.#leaf;
    const at = starts[this.#at]! + versionAt;
    const group = bytes[at + 7]! | bytes[at + 8]! << 8;
    return { major: readU53(bytes, at), group, minor: bytes[at + 9]! };
  }

  /** Copies the serialized version to `at` in `target`. */
  writeVersion(target: Uint8Array, at: number): void {
    const { bytes, starts } = this.#leaf;
    const from = starts[this.#at]! + versionAt;
    for (let i = 0; i < positionBytes; i++) target[at + i] = bytes[from + i]!;
  }

  isAt({ major, group, minor }: Position): boolean {
    const { bytes, starts } = this.#leaf;
    const at = starts[this.#at]! + versionAt;
    return readU53(bytes, at) === major && (bytes[at + 7]! | bytes[at + 8]! << 8) === group &&
      bytes[at + 9] === minor;
  }

  get key(): string {
    const { bytes, starts } = this.#leaf;
    const start = starts[this.#at]!;
    return binaryString(bytes, start + keyAt, start + keyAt + keyBytes(bytes, start));
  }

  /** Writes the entry that was searched, whether it was there or not. */
  set(version: Position, address: number): void {
    if (!this.#found) this.#insert();
    const { bytes, starts } = this.#leaf;
    const at = starts[this.#at]! + versionAt;
    writeU53(bytes, at, version.major);
    bytes[at + 7] = version.group;
    bytes[at + 8] = version.group >>> 8;
    bytes[at + 9] = version.minor;
    this.move(address);
  }

  /** Like `set`, with the serialized version at `at` in `bytes`. */
  copy(bytes: Uint8Array, at: number, address: number): void {
    if (!this.#found) this.#insert();
    const { bytes: to, starts } = this.#leaf;
    const toAt = starts[this.#at]! + versionAt;
    for (let i = 0; i < positionBytes; i++) to[toAt + i] = bytes[at + i]!;
    this.move(address);
  }

  /** Updates the address of the entry found. */
  move(address: number): void {
    const { bytes, starts } = this.#leaf;
    const at = starts[this.#at]! + addressAt;
    const high = Math.floor(address / 2 ** 32);
    writeU32(bytes, at, address >>> 0);
    bytes[at + 4] = high;
    bytes[at + 5] = high >>> 8;
  }

  /** Removes the entry found. */
  remove(): void {
    let page = this.#leaf;
    const start = page.starts[this.#at]!;
    const length = keyBytes(page.bytes, start);
    // Only a join needs the path.
    if (!this.#hasPath && page.count <= widthLow) this.#descend(page.bytes, start + keyAt, length);
    this.#isLast = false;
    this.#keyBytes -= length;
    removeAt(page, this.#at);
    this.#size--;
    this.#found = false;
    for (let depth = this.#path.length - 1; depth >= 0 && page.count < widthLow; depth--) {
      const parent = this.#path[depth]!;
      const child = this.#childIndexes[depth]!;
      if (child > 0 && joins(parent.children![child - 1]!, page)) join(parent, child - 1);
      else if (child < parent.count && joins(page, parent.children![child + 1]!)) join(parent, child);
      page = parent;
    }
    if (this.#root.children?.length === 1) this.#root = this.#root.children[0]!;
  }

  /**
   * Calls `visit` for the entries `from ≤ key < to` (null: no end) in order, or in reverse, each as if it had just
   * been found, until that returns false. It must not change the index.
   */
  walk(from: string, to: string | null, reverse: boolean, visit: () => boolean): void {
    this.#isLast = false;
    this.#walk(this.#root, binaryBytes(from), to === null ? null : binaryBytes(to), reverse, visit);
  }

  /** The number of entries `from ≤ key < to`. It visits pages, not entries. */
  count(from: string, to: string | null): number {
    return countIn(this.#root, binaryBytes(from), to === null ? null : binaryBytes(to));
  }

  /** At most `max` evenly spaced keys, in order. It visits pages, not entries. */
  spread(max: number): string[] {
    const step = Math.ceil(this.#size / max);
    const keys: string[] = [];
    let next = step >>> 1;
    const visit = ({ bytes, starts, count, children }: Page): void => {
      if (children !== null) return children.forEach(visit);
      for (; next < count; next += step) {
        const start = starts[next]!;
        keys.push(binaryString(bytes, start + keyAt, start + keyAt + keyBytes(bytes, start)));
      }
      next -= count;
    };
    visit(this.#root);
    return keys;
  }

  /** Returns whether to continue after this page. */
  #walk(
    page: Page,
    from: Uint8Array,
    to: Uint8Array | null,
    reverse: boolean,
    visit: () => boolean,
  ): boolean {
    const { children, count } = page;
    let first = (children === null ? search : childFor)(page, from, 0, from.byteLength);
    if (first < 0) first = ~first;
    let end = count;
    if (to !== null) end = search(page, to, 0, to.byteLength);
    if (end < 0) end = ~end;
    // All keys of the child after a key that is not below `to` are out of the range.
    if (children !== null) end++;
    for (let step = 0; step < end - first; step++) {
      const at = reverse ? end - 1 - step : first + step;
      if (children === null) {
        this.#leaf = page;
        this.#at = at;
        if (!visit()) return false;
      } else if (!this.#walk(children[at]!, from, to, reverse, visit)) return false;
    }
    return true;
  }

  #insert(): void {
    while (isFull(this.#leaf, this.#length)) {
      this.#split();
      this.findBytes(this.#key, this.#from, this.#length);
    }
    addKey(this.#leaf, this.#at, this.#key, this.#from, this.#length);
    this.#size++;
    this.#keyBytes += this.#length;
    this.#found = true;
  }

  /** Splits the leaf, and the pages above it as far as they are full. */
  #split(): void {
    // Ascending keys leave full pages behind instead of half-full ones.
    const ascending = this.#at === this.#leaf.count &&
      this.#path.every(({ count }, depth) => this.#childIndexes[depth] === count);
    this.#isLast = false;
    let page = this.#leaf;
    for (let depth = this.#path.length;; depth--) {
      const middle = ascending ? page.count - 1 : page.count >>> 1;
      // The key between the two parts goes up.
      const { bytes } = page;
      const up = page.starts[middle]!;
      const length = keyBytes(bytes, up);
      // Both halves get room to grow. With ascending keys, the left page stays full and the right one gets its size.
      const room = ascending ? 2 * roomFor(page) : roomFor(page);
      const right = part(page, page.children === null ? middle : middle + 1, page.count, room);
      if (ascending && page.children === null) removeAt(page, middle);
      else replace(page, part(page, 0, middle, ascending ? 0 : room));
      if (depth === 0) {
        this.#root = newPage(0, fewKeys);
        this.#root.children = [page, right];
        addKey(this.#root, 0, bytes, up + keyAt, length);
        return;
      }
      const parent = this.#path[depth - 1]!;
      const child = this.#childIndexes[depth - 1]!;
      addKey(parent, child, bytes, up + keyAt, length);
      parent.children!.splice(child + 1, 0, right);
      if (parent.count < widthMax && parent.used - parent.dead < pageBytesMax / 2) return;
      page = parent;
    }
  }
}

/** A null bound is known to exclude nothing in this page. */
function countIn(page: Page, from: Uint8Array | null, to: Uint8Array | null): number {
  const { children } = page;
  const indexOf = (found: number): number => found < 0 ? ~found : found;
  const first = from === null
    ? 0
    : indexOf((children === null ? search : childFor)(page, from, 0, from.byteLength));
  const last = to === null ? page.count : indexOf(search(page, to, 0, to.byteLength));
  if (children === null) return Math.max(last - first, 0);
  let count = 0;
  for (let at = first; at <= last; at++) {
    count += countIn(children[at]!, at === first ? from : null, at === last ? to : null);
  }
  return count;
}

function newPage(bytes: number, entries: number): Page {
  return {
    bytes: new Uint8Array(bytes),
    starts: new Uint16Array(entries),
    count: 0,
    used: 0,
    dead: 0,
    children: null,
  };
}

/** After `Object.assign`, the compiler would have to check every access to a page. */
function replace(page: Page, { bytes, starts, count, used, dead, children }: Page): void {
  page.bytes = bytes;
  page.starts = starts;
  page.count = count;
  page.used = used;
  page.dead = dead;
  page.children = children;
}

/** Length of the key of the entry at `start`. */
function keyBytes(bytes: Uint8Array, start: number): number {
  return bytes[start]! | bytes[start + 1]! << 8;
}

function entryBytes({ bytes, starts }: Page, at: number): number {
  return keyAt + keyBytes(bytes, starts[at]!);
}

/** Compares from the end, where neighbouring keys differ. */
function holds({ leaf, at }: Place, key: Uint8Array, from: number, length: number): boolean {
  if (at >= leaf.count) return false;
  const { bytes } = leaf;
  const start = leaf.starts[at]!;
  if (keyBytes(bytes, start) !== length) return false;
  for (let i = length - 1; i >= 0; i--) if (bytes[start + keyAt + i] !== key[from + i]) return false;
  return true;
}

/** Which child has the key. */
function childFor(page: Page, key: Uint8Array, from: number, length: number): number {
  const at = search(page, key, from, length);
  return at < 0 ? ~at : at + 1;
}

/** The index of the key, from `low` on; if it is not there, `~` the index that it would have. */
function search(
  { bytes, starts, count }: Page,
  key: Uint8Array,
  from: number,
  length: number,
  low = 0,
): number {
  let high = count;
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

function isFull({ count, used, dead }: Page, keyLength: number): boolean {
  return count >= widthMax || used - dead + keyAt + keyLength > pageBytesMax;
}

/** Adds a key, without version and address. */
function addKey(page: Page, at: number, key: Uint8Array, from: number, length: number): void {
  const size = keyAt + length;
  if (page.used + size > page.bytes.byteLength || page.count === page.starts.length) {
    const { children } = page;
    replace(page, part(page, 0, page.count, Math.max(size, roomFor(page))));
    page.children = children;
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

/** How much a page should grow: a little at first, then directly to its expected full size. */
function roomFor({ count, used, dead }: Page): number {
  if (count < fewKeys) return growthMin;
  return Math.ceil((used - dead) / count * (count < widthMax ? widthMax - count : widthMax / 2));
}

function removeAt(page: Page, at: number): void {
  page.dead += entryBytes(page, at);
  page.starts.copyWithin(at, at + 1, page.count);
  page.count--;
}

/** A new page with the entries `from ≤ at < to`, the children around them, and room for more. */
function part(page: Page, from: number, to: number, roomBytes = 0): Page {
  let size = 0;
  for (let at = from; at < to; at++) size += entryBytes(page, at);
  const copy = newPage(
    Math.min(size + roomBytes, pageBytesMax),
    to - from < fewKeys && roomBytes <= growthMin ? 2 * fewKeys : Math.max(to - from, widthMax) + 1,
  );
  for (let at = from; at < to; at++) addEntry(copy, page, at);
  copy.children = page.children?.slice(from, to + 1) ?? null;
  return copy;
}

function addEntry(to: Page, from: Page, at: number): void {
  const start = from.starts[at]!;
  const end = start + entryBytes(from, at);
  to.starts[to.count++] = to.used;
  for (let i = start; i < end; i++) to.bytes[to.used++] = from.bytes[i]!;
}

/** An empty page always joins: its neighbour has room for one more key. */
function joins(left: Page, right: Page): boolean {
  // Inner pages also get the key between them, and must have room for another one.
  if (left.count === 0 || right.count === 0) {
    return left.children === null || left.count + right.count + 1 < widthMax;
  }
  return left.count + right.count <= widthJoined &&
    left.used - left.dead + right.used - right.dead <= pageBytesMax / 2;
}

/** Moves the child after the key at `at` into the one before it. */
function join(parent: Page, at: number): void {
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
  replace(left, joined);
  // A `Place` may still refer to it.
  right.count = 0;
  removeAt(parent, at);
  parent.children!.splice(at + 1, 1);
}
