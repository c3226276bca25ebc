/**
 * An ordered map from short binary strings to rows of whole numbers. The entries are packed into pages, so the garbage
 * collector has little to trace. A view costs nothing at first: a page is copied when it next changes.
 *
 *   entry: key length u16 · key · numbers, 7 bits in each byte, the lowest first
 */
import { binaryString, compareBinary } from "./bytes.ts";

/** Safe integers from 0. */
export type Row = readonly number[];
export type PackedView = Pick<PackedMap, "size" | "get" | "first" | "entries" | "keys">;

interface Page {
  readonly bytes: Uint8Array;
  /** Where each entry begins, and where the last one ends. */
  readonly starts: Uint16Array;
  count: number;
  /** A page of an earlier epoch is shared with a view. */
  readonly epoch: number;
}

const pageBytes = 4_096;
const widthMax = 127;
const scratch = new Uint8Array(pageBytes / 4);
const noPage: Page = { bytes: new Uint8Array(0), starts: new Uint16Array(1), count: 0, epoch: -1 };

/** The memory of entries with this total size. Pages are two thirds full on average. */
export function packedBytes(entries: number, bytes: number): number {
  return Math.ceil(1.6 * bytes) + 8 * entries;
}

export class PackedMap {
  #pages: Page[] = [noPage];
  /** Each is at or below the keys of its page, and above those of the page before. */
  #bounds: string[] = [""];
  /** A view has the same two arrays. */
  #isShared = false;
  #epoch = 0;
  #changes = 0;
  #size = 0;
  #bytes = 0;
  /** The page and index at which the last key that was sought is, or would be. */
  #page = 0;
  #at = 0;
  /** Whether the last two keys were in the same page, so that the next is probably there too. */
  #isNear = false;
  /** The last key, while the map has not changed and `#page` and `#at` still refer to it. */
  #sought: string | null = null;
  #isFound = false;

  get size(): number {
    return this.#size;
  }

  /** An estimate from the entries alone, so that it falls with each removal. */
  get heldBytes(): number {
    return packedBytes(this.#size, this.#bytes);
  }

  /** "" if the map is empty. */
  get lastKey(): string {
    const page = this.#pages.at(-1)!;
    return page.count === 0 ? "" : keyAt(page, page.count - 1);
  }

  get(key: string): Row | undefined {
    return this.#size > 0 && this.#seek(key) ? rowAt(this.#pages[this.#page]!, this.#at) : undefined;
  }

  /** The row of the first key with `from ≤ key < to`. */
  first(from: string, to: string): Row | undefined {
    const page = this.#seekFrom(from);
    return page !== undefined && compareAt(page, this.#at, to) < 0 ? rowAt(page, this.#at) : undefined;
  }

  /** The number of keys with `from ≤ key < to`. It visits their pages, but not the keys. */
  count(from: string, to: string): number {
    this.#seek(from);
    let [page, count] = [this.#page, -this.#at];
    for (this.#seek(to); page < this.#page; page++) count += this.#pages[page]!.count;
    return from < to ? count + this.#at : 0;
  }

  /** Returns the row that it replaces. */
  set(key: string, row: Row): Row | undefined {
    const size = pack(key, row);
    for (;;) {
      const isFound = this.#seek(key);
      const page = this.#own();
      const at = this.#at;
      const start = page.starts[at]!;
      const growth = size - (isFound ? page.starts[at + 1]! - start : 0);
      if (used(page) + growth > pageBytes || !isFound && page.count === widthMax) {
        this.#split(page);
        continue;
      }
      const before = isFound ? rowAt(page, at) : undefined;
      if (!isFound) {
        page.starts.copyWithin(at + 1, at, ++page.count);
        this.#size++;
      }
      this.#shift(page, at + 1, growth);
      for (let i = 0; i < size; i++) page.bytes[start + i] = scratch[i]!;
      return before;
    }
  }

  /** Returns the row that it removes. */
  delete(key: string): Row | undefined {
    const row = this.get(key);
    if (row !== undefined) this.#remove(this.#at + 1);
    return row;
  }

  /** Removes the keys with `from ≤ key < to`. `removed` must not use the map. */
  deleteRange(from: string, to: string, removed: (row: Row) => void): void {
    for (let page; (page = this.#seekFrom(from)) !== undefined;) {
      let end = this.#at;
      while (end < page.count && compareAt(page, end, to) < 0) removed(rowAt(page, end++));
      if (end === this.#at) return;
      this.#remove(end);
    }
  }

  /** The entries with `from ≤ key < to`, in order. After a change of the map, it continues with the next key. */
  *entries(from = "", to: string | null = null): Generator<readonly [string, Row], void> {
    for (let page; (page = this.#seekFrom(from)) !== undefined; from += "\0") {
      for (let at = this.#at, changes = this.#changes; changes === this.#changes && at < page.count; at++) {
        if (to !== null && compareAt(page, at, to) >= 0) return;
        yield [from = keyAt(page, at), rowAt(page, at)];
      }
    }
  }

  *keys(from = ""): Generator<string, void> {
    for (const entry of this.entries(from)) yield entry[0];
  }

  /** The map as it is now. */
  view(): PackedView {
    const view = new PackedMap();
    view.#pages = this.#pages;
    view.#bounds = this.#bounds;
    view.#size = this.#size;
    this.#isShared = true;
    this.#epoch++;
    return view;
  }

  #seek(key: string): boolean {
    if (key === this.#sought) return this.#isFound;
    const page = this.#pageOf(key);
    this.#isNear = page === this.#page;
    this.#sought = key;
    return this.#isFound = this.#search(this.#pages[this.#page = page]!, key);
  }

  #pageOf(key: string): number {
    const bounds = this.#bounds;
    const next = this.#page + 1;
    if (this.#isNear && bounds[next - 1]! <= key && (next === bounds.length || key < bounds[next]!)) {
      return next - 1;
    }
    let low = 0;
    for (let high = bounds.length - 1; low < high;) {
      const middle = (low + high + 1) >>> 1;
      if (bounds[middle]! <= key) low = middle;
      else high = middle - 1;
    }
    return low;
  }

  #search(page: Page, key: string): boolean {
    let low = 0;
    for (let high = page.count; low < high;) {
      const middle = this.#at = (low + high) >>> 1;
      const order = compareAt(page, middle, key);
      if (order === 0) return true;
      if (order < 0) low = middle + 1;
      else high = middle;
    }
    this.#at = low;
    return false;
  }

  /** Finds the first entry at or after the key. */
  #seekFrom(key: string): Page | undefined {
    this.#seek(key);
    if (this.#at === this.#pages[this.#page]!.count) {
      if (this.#page === this.#pages.length - 1) return undefined;
      this.#sought = null;
      this.#page++;
      this.#at = 0;
    }
    return this.#pages[this.#page];
  }

  /** The page that was found, ready to be changed. */
  #own(): Page {
    this.#changes++;
    this.#sought = null;
    if (this.#isShared) {
      this.#pages = this.#pages.slice();
      this.#bounds = this.#bounds.slice();
      this.#isShared = false;
    }
    const page = this.#pages[this.#page]!;
    return page.epoch === this.#epoch ? page : this.#pages[this.#page] = this.#copy(page, 0);
  }

  #copy(page: Page, from: number): Page {
    const starts = new Uint16Array(widthMax + 1);
    return extend({ bytes: new Uint8Array(pageBytes), starts, count: 0, epoch: this.#epoch }, page, from);
  }

  #split(page: Page): void {
    // Ascending keys leave full pages behind instead of half-full ones.
    const isAscending = this.#at === page.count && this.#page === this.#pages.length - 1;
    const middle = isAscending ? page.count - 1 : page.count >>> 1;
    this.#pages.splice(this.#page + 1, 0, this.#copy(page, middle));
    this.#bounds.splice(this.#page + 1, 0, keyAt(page, middle));
    page.count = middle;
  }

  /** Moves the entries from an index on. */
  #shift({ bytes, starts, count }: Page, from: number, by: number): void {
    if (by === 0) return;
    if (from < count) bytes.copyWithin(starts[from]! + by, starts[from]!, starts[count]);
    for (let at = from; at <= count; at++) starts[at]! += by;
    this.#bytes += by;
  }

  /** Removes the entries from the one that was found up to the index `end`. */
  #remove(end: number): void {
    const page = this.#own();
    const at = this.#at;
    this.#shift(page, end, page.starts[at]! - page.starts[end]!);
    page.starts.copyWithin(at, end, page.count + 1);
    page.count -= end - at;
    this.#size -= end - at;
    if (joins(this.#pages[this.#page - 1], page)) this.#page--;
    else if (!joins(this.#pages[this.#page + 1], page)) return;
    extend(this.#own(), this.#pages.splice(this.#page + 1, 1)[0]!, 0);
    this.#bounds.splice(this.#page + 1, 1);
  }
}

/** A part of a key that sorts like the number. */
export function orderedKey(value: number): string {
  if (value > 0 && value < 0x100) return String.fromCharCode(1, value);
  const digits: number[] = [];
  for (; value > 0; value = Math.floor(value / 256)) digits.push(value & 255);
  digits.push(digits.length);
  return String.fromCharCode.apply(null, digits.reverse());
}

/** Only a sole page may be empty. */
function joins(neighbour: Page | undefined, page: Page): boolean {
  return neighbour !== undefined && (page.count === 0 ||
    used(page) + used(neighbour) <= 0.85 * pageBytes && page.count + neighbour.count <= 0.85 * widthMax);
}

function used({ starts, count }: Page): number {
  return starts[count]!;
}

/** Appends the entries of `source` from an index on. */
function extend(target: Page, source: Page, from: number): Page {
  const shift = used(target) - source.starts[from]!;
  target.bytes.set(source.bytes.subarray(source.starts[from], used(source)), used(target));
  for (let at = from + 1; at <= source.count; at++) {
    target.starts[++target.count] = source.starts[at]! + shift;
  }
  return target;
}

/** Writes an entry into `scratch`, and returns its size. */
function pack(key: string, row: Row): number {
  let at = 0;
  scratch[at++] = key.length;
  scratch[at++] = key.length >>> 8;
  for (let i = 0; i < key.length; i++) scratch[at++] = key.charCodeAt(i);
  for (let i = 0; i < row.length; i++) {
    let value = row[i]!;
    for (; value > 127; value = Math.floor(value / 128)) scratch[at++] = value & 127 | 128;
    scratch[at++] = value;
  }
  return at;
}

function keyLength(bytes: Uint8Array, start: number): number {
  return bytes[start]! | bytes[start + 1]! << 8;
}

function compareAt({ bytes, starts }: Page, at: number, key: string): number {
  return compareBinary(bytes, starts[at]! + 2, keyLength(bytes, starts[at]!), key);
}

function keyAt({ bytes, starts }: Page, at: number): string {
  return binaryString(bytes, starts[at]! + 2, starts[at]! + 2 + keyLength(bytes, starts[at]!));
}

function rowAt({ bytes, starts }: Page, index: number): Row {
  const row: number[] = [];
  const end = starts[index + 1]!;
  for (let at = starts[index]! + 2 + keyLength(bytes, starts[index]!); at < end; at++) {
    let value = bytes[at]! & 127;
    for (let scale = 128; bytes[at]! > 127; scale *= 128) value += (bytes[++at]! & 127) * scale;
    row.push(value);
  }
  return row;
}
