/**
 * A CBOR decoder for batches and their results: maps with text keys, arrays, strings, byte strings, numbers, booleans and
 * null. It is several times faster than `decodeCbor`, and can read a sequence that arrives in pieces.
 */
import { binaryString, compareBinary } from "../../services/memory/bytes.ts";
import { utf8OrNull } from "../../services/memory/text.ts";
import { DecodeError } from "./bytes.ts";

const depthMax = 16;
const itemsMax = 100_000;
/** Longer text is decoded by the runtime, which is slower for short ones. */
const shortText = 48;
const indefinite = -1;
const breakCode = 0xff;
const undefinedCode = 0xf7;
/** Tags that do not change the meaning of their content: a Uint8Array, and self-described CBOR. */
const transparentTags: readonly number[] = [64, 55_799];

/** Map keys repeat, so they are decoded once. By a hash of their bytes. */
const names: string[] = new Array<string>(256).fill("");
const truncated = new DecodeError("the CBOR ends inside an item");

export class CborReader {
  /** Where the next item begins. */
  at = 0;
  /** After `next` has returned undefined: the least length that the input needs for a further item. */
  needed = 0;
  readonly #bytes: Uint8Array;
  readonly #omitsUndefined: boolean;
  #items = 0;

  /** `omitsUndefined`: a field that is undefined is left out, as in JSON. Otherwise it is null. */
  constructor(bytes: Uint8Array, omitsUndefined: boolean = false) {
    this.#omitsUndefined = omitsUndefined;
    this.#bytes = new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  }

  /** The next item; undefined if the input ends before it does. Byte strings are views of the input. Throws DecodeError. */
  next(): unknown {
    const begin = this.at;
    this.needed = begin + 1;
    if (begin === this.#bytes.length) return undefined;
    this.#items = 0;
    try {
      return this.#item(0);
    } catch (error) {
      if (error !== truncated) throw error;
      this.at = begin;
      return undefined;
    }
  }

  #item(depth: number): unknown {
    if (depth > depthMax) throw new DecodeError(`the CBOR is nested deeper than ${depthMax}`);
    if (++this.#items > itemsMax) throw new DecodeError(`the CBOR has more than ${itemsMax} items`);
    const first = this.#bytes[this.#take(1)]!;
    const major = first >> 5;
    if (major === 7) return this.#simple(first & 31);
    const size = this.#argument(first);
    switch (major) {
      case 0:
        return size;
      case 1:
        return -1 - size;
      case 2:
        return this.#bytes.subarray(this.#take(size), this.at);
      case 3:
        return this.#text(this.#take(size), this.at);
      case 4: {
        const list: unknown[] = [];
        while (this.#hasMore(list.length, size)) list.push(this.#item(depth + 1));
        return list;
      }
      case 5:
        return this.#map(size, depth);
      default:
        if (transparentTags.includes(size)) return this.#item(depth + 1);
        throw new DecodeError(`the CBOR has tag ${size}, which is refused here`);
    }
  }

  #map(size: number, depth: number): Record<string, unknown> {
    const map: Record<string, unknown> = {};
    for (let count = 0; this.#hasMore(count, size); count++) {
      const name = this.#name();
      if (name === "__proto__") throw new DecodeError('the CBOR has the map key "__proto__"');
      if (Object.hasOwn(map, name)) throw new DecodeError("the CBOR has the same map key twice");
      if (this.#omitsUndefined && this.#bytes[this.at] === undefinedCode) this.at++;
      else map[name] = this.#item(depth + 1);
    }
    return map;
  }

  #hasMore(count: number, size: number): boolean {
    if (size !== indefinite) return count < size;
    if (this.#bytes[this.at] !== breakCode) return true;
    this.at++;
    return false;
  }

  #name(): string {
    const bytes = this.#bytes;
    const first = bytes[this.#take(1)]!;
    if (first >> 5 !== 3) throw new DecodeError("the CBOR has a map key that is not text");
    const length = this.#argument(first);
    const from = this.#take(length);
    if (length === 0 || length > shortText) return this.#text(from, this.at);
    const slot = (bytes[from]! * 31 + bytes[this.at - 1]! * 7 + length * 13) & 0xff;
    if (compareBinary(bytes, from, length, names[slot]!) === 0) return names[slot]!;
    const name = this.#text(from, this.at);
    // Only ASCII has one character for each byte.
    if (name.length === length) names[slot] = name;
    return name;
  }

  #text(from: number, to: number): string {
    const bytes = this.#bytes;
    if (to - from <= shortText) {
      let bits = 0;
      for (let at = from; at < to; at++) bits |= bytes[at]!;
      if (bits < 0x80) return binaryString(bytes, from, to);
    }
    const text = utf8OrNull(bytes.subarray(from, to));
    if (text === null) throw new DecodeError("the CBOR has text that is not UTF-8");
    return text;
  }

  /** The number in the first byte, or in the bytes after it. */
  #argument(first: number): number {
    const info = first & 31;
    if (info < 24) return info;
    if (first === 0x9f || first === 0xbf) return indefinite;
    if (info > 27) throw new DecodeError("the CBOR has a string of indefinite length, or a reserved length");
    let value = 0;
    for (let at = this.#take(1 << info - 24); at < this.at; at++) value = value * 256 + this.#bytes[at]!;
    if (value > Number.MAX_SAFE_INTEGER) throw new DecodeError("the CBOR has an integer beyond 2^53");
    return value;
  }

  #simple(info: number): boolean | number | null {
    if (info === 20 || info === 21) return info === 21;
    if (info === 22 || info === 23) return null;
    if (info < 25 || info > 27) throw new DecodeError("the CBOR has an unknown simple value");
    const view = new DataView(this.#bytes.buffer, this.#bytes.byteOffset + this.#take(1 << info - 24));
    return info === 27 ? view.getFloat64(0) : info === 26 ? view.getFloat32(0) : view.getFloat16(0);
  }

  #take(count: number): number {
    const { at } = this;
    if (count > this.#bytes.length - at) {
      this.needed = at + count;
      throw truncated;
    }
    this.at = at + count;
    return at;
  }
}
