/**
 * Maps each key to its version and the address of its value. It is a B+ tree whose nodes are byte pages, so that a
 * key costs little more than its own bytes and the garbage collector has nothing to trace. An entry may also have a deadline.
 * Each page knows the earliest one below it, so the same tree finds the keys that expire next.
 */
import type { Micros, Millis } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import { binaryBytes, isAfter, positionBytes, readU53, Writer, writeU53 } from "../../memory/bytes.ts";
import type { IndexBuilder } from "./key_index/builder.ts";
import { DeadlineOrder, walkExpiring } from "./key_index/expiring.ts";
import {
  addKey,
  addressAt,
  childFor,
  deadlineAddressAt,
  deadlineOf,
  dropExpiry,
  expiryBytes,
  fewKeys,
  hasExpiry,
  isEarliest,
  isFull,
  join,
  joins,
  keyAt,
  keyBytes,
  keyEnd,
  keyOf,
  middleOf,
  newPage,
  type Page,
  pageBytesMax,
  parentOf,
  part,
  readU48,
  refresh,
  removeAt,
  renewedAt,
  replace,
  roomFor,
  search,
  sizeAt,
  spanOf,
  stale,
  versionAt,
  widthLow,
  widthMax,
  writeExpiry,
  writeU48,
} from "./key_index/page.ts";

/** Where an entry was. Another one may be there now. */
interface Place {
  leaf: Page;
  at: number;
}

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
  #expiring = 0;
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

  /** The number of entries with a deadline. */
  get expiring(): number {
    return this.#expiring;
  }

  /** Takes the builder's entries, yielding between short steps. The index must be empty. */
  *load(builder: IndexBuilder): Generator<void, void> {
    this.#root = yield* builder.build();
    this.#size = builder.size;
    this.#expiring = builder.expiring;
    this.#keyBytes = builder.keyBytes;
  }

  /**
   * An estimate from the keys alone, so that it is equal on all replicas and falls with each removal. It allows for pages
   * that are two thirds full, and excludes the deadlines.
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
      // Fast path for a key after all others, whose path is unchanged.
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
    return readU48(bytes, starts[this.#at]! + addressAt);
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

  isAfter(position: Position): boolean {
    return isAfter(this.#leaf.bytes, this.#leaf.starts[this.#at]! + versionAt, position);
  }

  get key(): string {
    return keyOf(this.#leaf, this.#at);
  }

  get keyLength(): number {
    return keyBytes(this.#leaf.bytes, this.#leaf.starts[this.#at]!);
  }

  /** Null for an entry without a TTL. */
  get deadline(): Micros | null {
    const { bytes, starts } = this.#leaf;
    return hasExpiry(bytes, starts[this.#at]!) ? readU53(bytes, this.#expiryAt) : null;
  }

  /** This and `renewedAtMs` require a deadline. */
  get deadlineAddress(): number {
    return readU48(this.#leaf.bytes, this.#expiryAt + deadlineAddressAt);
  }

  set deadlineAddress(address: number) {
    writeU48(this.#leaf.bytes, this.#expiryAt + deadlineAddressAt, address);
  }

  /** `setDeadline` resets it to 0. */
  get renewedAtMs(): Millis {
    return readU48(this.#leaf.bytes, this.#expiryAt + renewedAt);
  }

  set renewedAtMs(ms: Millis) {
    writeU48(this.#leaf.bytes, this.#expiryAt + renewedAt, ms);
  }

  get #expiryAt(): number {
    return keyEnd(this.#leaf.bytes, this.#leaf.starts[this.#at]!);
  }

  /** Gives the entry found a deadline, which is stored at `address`. */
  setDeadline(deadline: Micros, address: number): void {
    if (deadlineOf(this.#leaf, this.#at) === Infinity) this.#extend();
    const leaf = this.#leaf;
    const wasEarliest = isEarliest(leaf, this.#at);
    writeExpiry(leaf.bytes, leaf.starts[this.#at]!, deadline, address);
    if (deadline < leaf.earliest) leaf.earliest = deadline;
    else if (wasEarliest) refresh(leaf);
    else return;
    this.#markPathStale();
  }

  /** The entry found must have a deadline. */
  clearDeadline(): void {
    const wasEarliest = isEarliest(this.#leaf, this.#at);
    dropExpiry(this.#leaf, this.#at);
    this.#expiring--;
    if (!wasEarliest) return;
    refresh(this.#leaf);
    this.#markPathStale();
  }

  /** Makes room for an expiry. Only the newest entry of a page can grow, so any other is inserted again. */
  #extend(): void {
    const { bytes, starts, used } = this.#leaf;
    if (this.#expiryAt !== used || used + expiryBytes > bytes.byteLength) {
      const entry = bytes.slice(starts[this.#at]!, this.#expiryAt);
      const { version, address } = this;
      this.remove();
      this.findBytes(entry, keyAt, entry.byteLength - keyAt);
      this.set(version, address);
    }
    this.#leaf.used += expiryBytes;
    this.#expiring++;
  }

  #markPathStale(): void {
    this.#findPath();
    for (const page of this.#path) page.earliest = stale;
  }

  #findPath(): void {
    if (this.#hasPath) return;
    const { bytes, starts } = this.#leaf;
    this.#descend(bytes, starts[this.#at]! + keyAt, keyBytes(bytes, starts[this.#at]!));
  }

  /** Valid until the next change. Like `walkExpiring`, it does not affect the entry found. */
  byDeadline(): DeadlineOrder {
    return new DeadlineOrder(this.#root);
  }

  /** Visits the keys of a range with a deadline up to `until`, in order, while `visit` returns true. */
  walkExpiring(
    from: string,
    to: string | null,
    visit: (key: string, deadline: Micros) => boolean,
    until: Micros = Number.MAX_SAFE_INTEGER,
  ): void {
    walkExpiring(this.#root, binaryBytes(from), to === null ? null : binaryBytes(to), visit, until);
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

  /** Updates the address of the entry found. */
  move(address: number): void {
    const { bytes, starts } = this.#leaf;
    writeU48(bytes, starts[this.#at]! + addressAt, address);
  }

  /** Removes the entry found. */
  remove(): void {
    let page = this.#leaf;
    const start = page.starts[this.#at]!;
    const length = keyBytes(page.bytes, start);
    if (hasExpiry(page.bytes, start)) this.clearDeadline();
    // Only a join needs the path.
    if (page.count <= widthLow) this.#findPath();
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
   * Removes the first `limit` entries `from ≤ key < to`, a leaf at a time, and returns their number. `visit` first gets the key
   * of each, as if it had just been found. It may use only the accessors of that entry.
   */
  removeRange(
    from: string,
    to: string | null,
    limit: number,
    visit: (key: Uint8Array, from: number, length: number) => void,
  ): number {
    const [first, bound] = [binaryBytes(from), to === null ? null : binaryBytes(to)];
    let count = 0;
    while (count < limit && !this.#walk(this.#root, first, bound, false, () => false)) {
      const [leaf, begin] = [this.#leaf, this.#at];
      const { bytes, starts } = leaf;
      const last = Math.min(spanOf(leaf, first, bound).end, begin + limit - count) - 1;
      for (let at = begin;; at++) {
        const start = starts[this.#at = at]!;
        const length = keyBytes(bytes, start);
        visit(bytes, start + keyAt, length);
        if (at === last) break;
        if (hasExpiry(bytes, start)) this.#expiring--;
        this.#keyBytes -= length;
        leaf.dead += sizeAt(bytes, start);
      }
      starts.copyWithin(begin, last, leaf.count);
      leaf.count -= last - begin;
      this.#size -= last - begin;
      count += last - begin + 1;
      // The last one leaves as usual, which joins the pages.
      this.#at = begin;
      this.#hasPath = this.#isLast = false;
      if (leaf.earliest !== Infinity) {
        refresh(leaf);
        this.#markPathStale();
      }
      this.remove();
    }
    return count;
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
    const visit = (page: Page): void => {
      if (page.children !== null) return page.children.forEach(visit);
      for (; next < page.count; next += step) keys.push(keyOf(page, next));
      next -= page.count;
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
    const { children } = page;
    const { first, end } = spanOf(page, from, to);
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
      const middle = ascending ? page.count - 1 : middleOf(page);
      // The key between the two parts goes up.
      const { bytes } = page;
      const up = page.starts[middle]!;
      const length = keyBytes(bytes, up);
      // Both halves get room to grow. With ascending keys, the left page stays full and the right one gets its size.
      const room = ascending ? roomFor(page, widthMax) : roomFor(page);
      const right = part(page, page.children === null ? middle : middle + 1, page.count, room);
      if (ascending && page.children === null) removeAt(page, middle);
      else replace(page, part(page, 0, middle, ascending ? 0 : room));
      if (depth === 0) {
        this.#root = parentOf(page);
        this.#root.children!.push(right);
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

/** Compares from the end, where neighbouring keys differ. */
function holds({ leaf, at }: Place, key: Uint8Array, from: number, length: number): boolean {
  if (at >= leaf.count) return false;
  const { bytes } = leaf;
  const start = leaf.starts[at]!;
  if (keyBytes(bytes, start) !== length) return false;
  for (let i = length - 1; i >= 0; i--) if (bytes[start + keyAt + i] !== key[from + i]) return false;
  return true;
}
