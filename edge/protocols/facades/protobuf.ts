/**
 * Protocol Buffers (proto3), driven by tables of fields. It has only what the facades need: varints, bytes, text, lists
 * and nested messages. Unknown fields are skipped.
 */
import { CarillonError } from "../../../core/errors.ts";

/** The type of a field whose decoded value is `T`. */
export interface Type<T> {
  readonly kind: "bytes" | "string" | "bool" | "integer" | "int64" | "uint64" | "message";
  /** The value of an absent field. A list gets a new array instead. */
  readonly absent: T | undefined;
  readonly label?: "repeated" | "optional";
  /** The names of an enum's values, from 0. */
  readonly names?: readonly string[];
  /** A function, so that a message can contain itself. */
  readonly fields?: () => readonly Field[];
}

export interface Field extends Type<unknown> {
  readonly name: string;
  readonly number: number;
}

export type Decoded<M> = M extends Type<infer T> ? T : never;

/** A message to encode, in which any field may be left out. */
export type Encodable<T> = T extends Uint8Array | string | number | bigint | boolean | undefined ? T
  : T extends readonly (infer Item)[] ? readonly Encodable<Item>[]
  : { readonly [Name in keyof T]?: Encodable<T[Name]> | undefined };

type Table = Readonly<Record<string, readonly [number: number, type: Type<unknown>]>>;
type Values = Record<string, unknown>;

export const bytes: Type<Uint8Array> = { kind: "bytes", absent: new Uint8Array(0) };
export const string: Type<string> = { kind: "string", absent: "" };
export const bool: Type<boolean> = { kind: "bool", absent: false };
/** An int32 or int64 as a number, which is rounded beyond 2^53. */
export const integer: Type<number> = { kind: "integer", absent: 0 };
export const int64: Type<bigint> = { kind: "int64", absent: 0n };
export const uint64: Type<bigint> = { kind: "uint64", absent: 0n };

/** A decoded value may be any number: a newer peer may know more names. */
export function enumeration(...names: string[]): Type<number> {
  return { ...integer, names };
}

export function repeated<T>(type: Type<T>): Type<readonly T[]> {
  return { ...type, absent: undefined, label: "repeated" };
}

/** A nested message, or a member of a `oneof`: `undefined` if absent, and sent even if it is zero or empty. */
export function optional<T>(type: Type<T>): Type<T | undefined> {
  return { ...type, absent: undefined, label: "optional" };
}

/** `message({ key: [1, bytes], limit: [3, integer] })`. To nest one, wrap it in `optional` or `repeated`. */
export function message<const T extends Table>(
  table: T,
): Type<{ readonly [Name in keyof T]: Decoded<T[Name][1]> }> {
  const fields = Object.entries(table).map(([name, [number, type]]): Field => {
    const { kind, absent, label, names, fields } = type;
    return { name, number, kind, absent, label, names, fields } as Field;
  });
  return { kind: "message", absent: undefined, fields: () => fields };
}

/** Refers to a message that is defined later. */
export function deferred<T>(type: () => Type<T>): Type<T> {
  return { kind: "message", absent: undefined, fields: () => type().fields!() };
}

export const depthMax = 64;
/** Two bytes of input can make an object, so the length of the input alone does not bound memory well. */
export const defaultItemsMax = 100_000;

/**
 * Throws `bad-request` for malformed input, and `too-large` for lists with more than `itemsMax` items in all. Fields of
 * type `bytes` are views of the input.
 */
export function decode<T>(type: Type<T>, input: Uint8Array, itemsMax = defaultItemsMax): T {
  return new Decoder(input, itemsMax).message(type.fields!(), input.length, 0) as T;
}

/** `headroom`: bytes to leave in front of the message, for the caller's framing. */
export function encode<T>(type: Type<T>, value: Encodable<T>, headroom = 0): Uint8Array<ArrayBuffer> {
  const encoder = new Encoder();
  encoder.message(type.fields!(), value as Values);
  return encoder.finish(headroom);
}

/** A message in which every field is absent. */
export function emptyMessage(fields: readonly Field[]): Values {
  const values: Values = {};
  for (const { name, label, absent } of fields) values[name] = label === "repeated" ? [] : absent;
  return values;
}

/** Whether the field is left out of an encoded message. */
export function isOmitted({ label, kind, absent }: Field, value: unknown): boolean {
  if (value === undefined) return true;
  if (label === "optional") return false;
  return label === "repeated" || kind === "bytes" ? (value as Uint8Array).length === 0 : value === absent;
}

const wire = { varint: 0, fixed64: 1, delimited: 2, fixed32: 5 } as const;
const utf8Encoder = new TextEncoder();
const utf8Decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

function isDelimited({ kind }: Field): boolean {
  return kind === "bytes" || kind === "string" || kind === "message";
}

function malformed(why: string): CarillonError {
  return new CarillonError("bad-request", `Cannot decode the protobuf message: ${why}`);
}

class Decoder {
  readonly #input: Uint8Array;
  readonly #itemsMax: number;
  #items = 0;
  #at = 0;
  /** The upper 32 bits of the last varint. */
  #high = 0;

  constructor(input: Uint8Array, itemsMax: number) {
    // Views of a Buffer would be Buffers, which are slower to make and whose `slice` does not copy.
    this.#input = new Uint8Array(input.buffer, input.byteOffset, input.length);
    this.#itemsMax = itemsMax;
  }

  message(fields: readonly Field[], end: number, depth: number, values = emptyMessage(fields)): Values {
    if (depth > depthMax) throw malformed(`it is nested more than ${depthMax} levels deep`);
    while (this.#at < end) {
      const tag = this.#varint(end), number = tag >>> 3, type = tag & 7;
      if (number === 0 || this.#high !== 0) throw malformed("a field number is out of range");
      const field = fields.find((field) => field.number === number);
      if (field === undefined) this.#skip(type, end);
      else if (type === (isDelimited(field) ? wire.delimited : wire.varint)) {
        this.#field(field, values, end, depth);
      } else if (type === wire.delimited && field.label === "repeated") {
        const packedEnd = this.#endOfDelimited(end);
        while (this.#at < packedEnd) this.#field(field, values, packedEnd, depth);
      } else throw malformed(`field ${field.name} has wire type ${type}`);
    }
    return values;
  }

  #field(field: Field, values: Values, end: number, depth: number): void {
    if (field.label !== "repeated") values[field.name] = this.#value(field, end, depth, values[field.name]);
    else if (++this.#items <= this.#itemsMax) {
      (values[field.name] as unknown[]).push(this.#value(field, end, depth, undefined));
    } else {
      const limit = this.#itemsMax;
      const text = `Cannot decode the protobuf message: its lists have more than ${limit} items`;
      throw new CarillonError("too-large", text, { facts: { limit } });
    }
  }

  /** A message that occurs twice is merged into the `earlier` one, as the format specifies. */
  #value(field: Field, end: number, depth: number, earlier: unknown): unknown {
    const { kind } = field;
    if (isDelimited(field)) {
      const to = this.#endOfDelimited(end);
      if (kind === "message") return this.message(field.fields!(), to, depth + 1, earlier as Values);
      const view = this.#input.subarray(this.#at, this.#at = to);
      try {
        return kind === "bytes" ? view : utf8Decoder.decode(view);
      } catch {
        throw malformed(`field ${field.name} is not UTF-8`);
      }
    }
    const low = this.#varint(end), high = this.#high;
    if (kind === "bool") return low !== 0 || high !== 0;
    if (kind === "integer") return (high | 0) * 2 ** 32 + low;
    return BigInt(kind === "int64" ? high | 0 : high) << 32n | BigInt(low);
  }

  #skip(type: number, end: number): void {
    if (type === wire.varint) this.#varint(end);
    else if (type === wire.delimited) this.#at = this.#endOfDelimited(end);
    else if (type === wire.fixed64 || type === wire.fixed32) this.#at += type === wire.fixed64 ? 8 : 4;
    else throw malformed(`wire type ${type} is not supported`);
    if (this.#at > end) throw malformed("it ends within a field");
  }

  #endOfDelimited(end: number): number {
    const length = this.#varint(end);
    if (this.#high !== 0 || length > end - this.#at) throw malformed("it ends within a field");
    return this.#at + length;
  }

  /** Returns the lower 32 bits. */
  #varint(end: number): number {
    let low = 0, high = 0;
    for (let shift = 0; shift < 70; shift += 7) {
      if (this.#at >= end) throw malformed("it ends within a number");
      const byte = this.#input[this.#at++]!, bits = byte & 0x7f;
      if (shift < 32) low |= bits << shift;
      if (shift >= 28) high |= shift === 28 ? bits >>> 4 : bits << shift - 32;
      if (byte < 0x80) {
        this.#high = high >>> 0;
        return low >>> 0;
      }
    }
    throw malformed("a number has more than ten bytes");
  }
}

/** Shared, because encoding is synchronous. A larger message gets a buffer of its own. */
const scratch = new Uint8Array(64 << 10);

/** Writes from the end to the start, so that the length of a nested message is known when it is needed. */
class Encoder {
  #buffer = scratch;
  #at = scratch.length;

  message(fields: readonly Field[], values: Values): void {
    for (let index = fields.length - 1; index >= 0; index--) {
      const field = fields[index]!, value = values[field.name];
      if (isOmitted(field, value)) continue;
      if (field.label !== "repeated") this.#field(field, value);
      else {
        const items = value as readonly unknown[];
        for (let item = items.length - 1; item >= 0; item--) this.#field(field, items[item]);
      }
    }
  }

  finish(headroom: number): Uint8Array<ArrayBuffer> {
    this.#reserve(headroom);
    this.#buffer.fill(0, this.#at, this.#at + headroom);
    return this.#buffer === scratch ? scratch.slice(this.#at) : this.#buffer.subarray(this.#at);
  }

  #field(field: Field, value: unknown): void {
    if (!isDelimited(field)) {
      if (typeof value === "bigint") this.#varint(Number(value & 0xffffffffn), Number(value >> 32n) >>> 0);
      else this.#varint(Number(value) >>> 0, Math.floor(Number(value) / 2 ** 32) >>> 0);
      return this.#varint(field.number * 8 + wire.varint, 0);
    }
    const before = this.#buffer.length - this.#at;
    if (field.kind === "message") this.message(field.fields!(), value as Values);
    else {
      const data = typeof value === "string" ? utf8Encoder.encode(value) : value as Uint8Array;
      this.#reserve(data.length);
      this.#buffer.set(data, this.#at);
    }
    this.#varint(this.#buffer.length - this.#at - before, 0);
    this.#varint(field.number * 8 + wire.delimited, 0);
  }

  #varint(low: number, high: number): void {
    const length = Math.ceil((high === 0 ? 32 - Math.clz32(low | 1) : 64 - Math.clz32(high)) / 7);
    this.#reserve(length);
    for (let index = 0; index < length; index++) {
      this.#buffer[this.#at + index] = low & 0x7f | (index + 1 < length ? 0x80 : 0);
      low = low >>> 7 | high << 25;
      high >>>= 7;
    }
  }

  #reserve(length: number): void {
    if (length > this.#at) {
      const written = this.#buffer.subarray(this.#at);
      this.#buffer = new Uint8Array(Math.max(2 * this.#buffer.length, written.length + length + 1_024));
      this.#at = this.#buffer.length - written.length;
      this.#buffer.set(written, this.#at);
    }
    this.#at -= length;
  }
}
