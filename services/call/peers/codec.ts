/**
 * Encodes the requests and replies between services. The structure is JSON, and byte strings follow it unescaped. The CBOR
 * codec for users' values is not used, because its limits on size and depth do not fit pages.
 *
 *   message: version u8 · length of the JSON u32 · JSON · byte strings
 *
 * Every JSON array begins with a tag: 0 list, 1 byte string (its length), 2 bigint, 3 non-finite number, 4 undefined, or
 * the name of a `Kind`.
 */
import { CarillonError } from "../../../core/errors.ts";
import { readU32, writeU32 } from "../../memory/bytes.ts";
import { protocolVersion } from "./transport.ts";

/** A class whose instances may be sent. */
export interface Kind<T = never> {
  readonly name: string;
  readonly type: abstract new (...args: never[]) => unknown;
  readonly pack: (value: T) => unknown;
  readonly unpack: (packed: never) => unknown;
}

/** A value that is ready to be encoded, alone or inside another. It refers to the byte strings of the original. */
export class Packed {
  json: unknown = null;
  readonly strings: Uint8Array[] = [];
  /** About the size of its encoding. */
  bytes = 0;

  /** Copies the byte strings, which their owner may change before this is encoded. */
  detach(): this {
    for (let at = 0; at < this.strings.length; at++) this.strings[at] = new Uint8Array(this.strings[at]!);
    return this;
  }
}

/** What `Packed.bytes` counts for each value, besides its text or byte string. */
const valueBytes = 12;
const tags = { list: 0, bytes: 1, bigint: 2, number: 3, undefined: 4 } as const;
const headBytes = 5;
const encoder = new TextEncoder();
const decoder = new TextDecoder();

export class PeerCodec {
  readonly #byType: ReadonlyMap<unknown, Kind>;
  readonly #byName: ReadonlyMap<unknown, Kind>;

  constructor(kinds: readonly Kind[]) {
    this.#byType = new Map(kinds.map((kind) => [kind.type, kind]));
    this.#byName = new Map(kinds.map((kind) => [kind.name, kind]));
  }

  /** Functions and fields that are undefined are omitted. */
  encode(value: unknown): Uint8Array {
    const packed = this.pack(value);
    const { strings } = packed;
    const json = encoder.encode(JSON.stringify(packed.json));
    let at = headBytes + json.byteLength;
    const bytes = new Uint8Array(strings.reduce((sum, { byteLength }) => sum + byteLength, at));
    bytes[0] = protocolVersion;
    writeU32(bytes, 1, json.byteLength);
    bytes.set(json, headBytes);
    for (const string of strings) {
      bytes.set(string, at);
      at += string.byteLength;
    }
    return bytes;
  }

  pack(value: unknown): Packed {
    const packed = new Packed();
    packed.json = this.#pack(value, packed);
    return packed;
  }

  /** The result shares no memory with `bytes`. Throws `internal`. */
  decode(bytes: Uint8Array): unknown {
    try {
      if (bytes[0] !== protocolVersion) throw new Error(`it has version ${bytes[0]}`);
      let at = headBytes + readU32(bytes, 1);
      // `slice` of a Buffer would not copy.
      const source = bytes.constructor === Uint8Array ? bytes : new Uint8Array(bytes);
      const take = (length: number): Uint8Array => {
        if (at + length > bytes.byteLength) throw new Error("it is truncated");
        return source.slice(at, at += length);
      };
      return this.#unpack(JSON.parse(decoder.decode(bytes.subarray(headBytes, at))), take);
    } catch (cause) {
      throw new CarillonError(
        "internal",
        `Cannot read a message of another node: ${(cause as Error).message}`,
        {
          cause,
        },
      );
    }
  }

  #pack(value: unknown, into: Packed): unknown {
    into.bytes += valueBytes;
    switch (typeof value) {
      case "string":
        into.bytes += value.length;
        return value;
      case "boolean":
        return value;
      case "number":
        return Number.isFinite(value) ? value : [tags.number, String(value)];
      case "bigint":
        return [tags.bigint, String(value)];
      case "object":
        break;
      default:
        return [tags.undefined];
    }
    if (value === null) return null;
    if (Array.isArray(value)) {
      const list: unknown[] = [tags.list];
      for (const item of value) list.push(this.#pack(item, into));
      return list;
    }
    if (value.constructor === Object) return this.#packFields(value, into);
    if (value instanceof Uint8Array) {
      into.strings.push(value);
      into.bytes += value.byteLength;
      return [tags.bytes, value.byteLength];
    }
    if (value instanceof Packed) {
      for (const string of value.strings) into.strings.push(string);
      into.bytes += value.bytes;
      return value.json;
    }
    const kind = this.#byType.get(value.constructor);
    if (kind !== undefined) return [kind.name, this.#pack(kind.pack(value as never), into)];
    return this.#packFields(value, into);
  }

  #packFields(value: object, into: Packed): object {
    const packed: Record<string, unknown> = {};
    for (const name of Object.keys(value)) {
      const field = (value as Record<string, unknown>)[name];
      if (field === undefined || typeof field === "function" || name === "__proto__") continue;
      packed[name] = this.#pack(field, into);
    }
    return packed;
  }

  #unpack(packed: unknown, take: (length: number) => Uint8Array): unknown {
    if (typeof packed !== "object" || packed === null) return packed;
    if (!Array.isArray(packed)) {
      const fields = packed as Record<string, unknown>;
      for (const name in fields) {
        const field = fields[name];
        if (typeof field === "object") fields[name] = this.#unpack(field, take);
      }
      return fields;
    }
    const tag = packed[0], content = packed[1];
    switch (tag) {
      case tags.list: {
        const list: unknown[] = [];
        for (let at = 1; at < packed.length; at++) list.push(this.#unpack(packed[at], take));
        return list;
      }
      case tags.bytes:
        return take(content);
      case tags.bigint:
        return BigInt(content);
      case tags.number:
        return Number(content);
      case tags.undefined:
        return undefined;
    }
    const kind = this.#byName.get(tag);
    if (kind === undefined) throw new Error(`it has the unknown tag ${tag}`);
    return kind.unpack(this.#unpack(content, take) as never);
  }
}
