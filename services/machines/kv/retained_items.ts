/**
 * The replaced entries that a restore has found in the data files, by key and version, until the records of the history
 * have claimed them. A transaction that writes a key several times leaves several items with one key and version.
 */
import { positionBytes, type Reader } from "../../memory/bytes.ts";
import { hashOf, noAddress } from "./run.ts";

const none = -1;

export class RetainedItems {
  /** Version and key of each item. */
  #heads = new Uint8Array(1 << 12);
  readonly #starts: number[] = [0];
  /** `noAddress` once an item is claimed. */
  readonly #addresses: number[] = [];
  /** Made by the first `find`: the first item for each hash, the next with the same hash, and see `setWriter`. */
  #buckets = new Int32Array(0);
  #next = new Int32Array(0);
  #writers = new Int32Array(0);

  /** `head` is at the item's version. */
  add(head: Reader, address: number): void {
    const at = this.#starts.at(-1)!;
    const end = at + head.left;
    if (end > this.#heads.length) {
      const heads = new Uint8Array(2 * end);
      heads.set(this.#heads);
      this.#heads = heads;
    }
    head.copy(head.left, this.#heads, at);
    this.#starts.push(end);
    this.#addresses.push(address);
  }

  /** The first item with the version and key at these offsets, claimed or not; negative if there is none. */
  find(bytes: Uint8Array, versionAt: number, keyAt: number, length: number): number {
    if (this.#addresses.length === 0) return none;
    if (this.#buckets.length === 0) this.#index();
    return this.#match(
      this.#buckets[this.#bucket(bytes, versionAt, keyAt, length)]!,
      bytes,
      versionAt,
      keyAt,
      length,
    );
  }

  /** Returns the address of an unclaimed item that has the key and version of `first`, and is wanted. */
  claim(first: number, isWanted: (address: number) => boolean): number {
    for (let item = first; item !== none;) {
      const address = this.#addresses[item]!;
      if (address !== noAddress && isWanted(address)) {
        this.#addresses[item] = noAddress;
        return address;
      }
      const [at, end] = [this.#starts[item]!, this.#starts[item + 1]!];
      item = this.#match(this.#next[item]!, this.#heads, at, at + positionBytes, end - at - positionBytes);
    }
    return noAddress;
  }

  /** Notes the record that wrote the item which the next `claim` for `first` returns. */
  setWriter(first: number, record: number): void {
    if (first !== none) this.#writers[first] = record;
  }

  /** Negative if there is none. */
  takeWriter(first: number): number {
    const record = this.#writers[first] ?? none;
    this.setWriter(first, none);
    return record;
  }

  unclaimed(): readonly number[] {
    return this.#addresses.filter((address) => address !== noAddress);
  }

  #index(): void {
    const count = this.#addresses.length;
    this.#buckets = new Int32Array(2 ** Math.ceil(Math.log2(count + 1))).fill(none);
    this.#next = new Int32Array(count);
    this.#writers = new Int32Array(count).fill(none);
    for (let item = count - 1; item >= 0; item--) {
      const at = this.#starts[item]!;
      const bucket = this.#bucket(
        this.#heads,
        at,
        at + positionBytes,
        this.#starts[item + 1]! - at - positionBytes,
      );
      this.#next[item] = this.#buckets[bucket]!;
      this.#buckets[bucket] = item;
    }
  }

  #bucket(bytes: Uint8Array, versionAt: number, keyAt: number, length: number): number {
    return (hashOf(bytes, versionAt, positionBytes) ^ hashOf(bytes, keyAt, length)) &
      this.#buckets.length - 1;
  }

  #match(item: number, bytes: Uint8Array, versionAt: number, keyAt: number, length: number): number {
    for (; item !== none; item = this.#next[item]!) {
      const at = this.#starts[item]!;
      if (
        this.#starts[item + 1]! - at === positionBytes + length &&
        areEqual(this.#heads, at, bytes, versionAt, positionBytes) &&
        areEqual(this.#heads, at + positionBytes, bytes, keyAt, length)
      ) break;
    }
    return item;
  }
}

function areEqual(a: Uint8Array, aAt: number, b: Uint8Array, bAt: number, length: number): boolean {
  for (let i = 0; i < length; i++) if (a[aAt + i] !== b[bAt + i]) return false;
  return true;
}
