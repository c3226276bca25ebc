/**
 * KV commands as bytes, after the header that every command has:
 *
 *   op u8 · condition u8 · (condition 3: version 10 bytes) · key length u16 · key · (put: type · value)
 *
 * The times of the ops from 8 on are in microseconds:
 *
 *   put with a time to live, and add: the same as a put · time to live u53 (add: 0 for none)
 *   add with bounds: condition 4 · prefix · from length u16 · from · to length u16 · to · the rest of an add
 *   renew: condition 3 · … · key · time to live u53
 *   erase, purge, and read lock: ranges u16 · each: from length u16 · from · has end u8 · to length u16 · to
 *   purge through, and purge entries: position 10 bytes · ranges, as for purge
 *   expire: until u53, a timestamp; absent: the command's own timestamp
 */
import type { Micros } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import { positionBytes, type Reader, Writer } from "../../memory/bytes.ts";
import { typeBytes, writeType } from "../../memory/content.ts";
import { shortLived } from "../../memory/slab.ts";
import { headerBytes } from "../command.ts";
import type { KeyRange } from "../keys.ts";

export const opPut = 1;
export const opDelete = 2;
// 3 to 7 move keys: see moves.ts.
/** A put with a TTL. */
export const opPutFor = 8;
/** A put under a new, unique key: the command's key followed by its position. */
export const opAdd = 9;
/** Extends an entry's TTL. */
export const opRenew = 10;
/** Deletes all entries of some ranges. */
export const opErase = 11;
/** Deletes expired entries. */
export const opExpire = 12;
// 13 to 18 move keys too.
/** A multi-group command that changes nothing. While it is parked, writes to its ranges wait. */
export const opReadLock = 19;
// 20 announces lost history: see losses.ts.
/** Erases the old values of one range from the history. */
export const opPurge = 30;
/** A purge that leaves the history after a position alone. */
export const opPurgeThrough = 31;
/** Deletes the entries of one range up to a version, and ends the history of that range. */
export const opPurgeEntries = 32;
export const ttlBytes = 7;

/** The values of a module's `op…` constants. */
export type OpsOf<Module> = Module[Extract<keyof Module, `op${Capitalize<string>}`>];
/** Every op above. Switches over it are exhaustive, so the compiler names each place that must handle a new one. */
export type KvOp = OpsOf<typeof import("./command.ts")>;

export const always = 0;
export const ifAbsent = 1;
export const ifPresent = 2;
export const ifAtVersion = 3;
/** Only for an add: its key must be within the bounds that follow the prefix. */
export const ifWithin = 4;

/** The precondition of a write. A position is the version that the entry must have. */
export type Condition = "always" | "absent" | "present" | Position;

function begin(op: number, condition: Condition, key: string, more: number): Writer {
  const versioned = typeof condition === "object";
  const writer = new Writer(
    shortLived(headerBytes + 4 + (versioned ? positionBytes : 0) + key.length + more),
  );
  writer.at = headerBytes;
  writer.u8(op);
  if (versioned) writer.u8(ifAtVersion).position(condition);
  else writer.u8(condition === "always" ? always : condition === "absent" ? ifAbsent : ifPresent);
  return writer.u16(key.length).binary(key);
}

/** Room for the header is left in front. `key` is a binary string. */
export function encodePut(key: string, type: string, value: Uint8Array, condition: Condition): Uint8Array {
  const writer = begin(opPut, condition, key, typeBytes(type) + value.byteLength);
  writeType(writer, type);
  return writer.bytes(value).out;
}

/** A put with a time to live. */
export function encodePutFor(
  key: string,
  type: string,
  value: Uint8Array,
  condition: Condition,
  micros: Micros,
): Uint8Array {
  const writer = begin(opPutFor, condition, key, typeBytes(type) + value.byteLength + ttlBytes);
  writeType(writer, type);
  return writer.bytes(value).u53(micros).out;
}

/** `micros` is the TTL, or null for none. `bounds` must have an end. */
export function encodeAdd(
  prefix: string,
  type: string,
  value: Uint8Array,
  micros: Micros | null,
  bounds?: KeyRange,
): Uint8Array {
  const more = typeBytes(type) + value.byteLength + ttlBytes;
  const writer = begin(opAdd, "always", prefix, more + (bounds === undefined ? 0 : boundsBytes(bounds)));
  if (bounds !== undefined) writeBounds(writer, bounds).out[headerBytes + 1] = ifWithin;
  writeType(writer, type);
  return writer.bytes(value).u53(micros ?? 0).out;
}

export function boundsBytes({ from, to }: KeyRange): number {
  return 4 + from.length + to!.length;
}

export function writeBounds(writer: Writer, { from, to }: KeyRange): Writer {
  return writer.u16(from.length).binary(from).u16(to!.length).binary(to!);
}

export function readBounds(reader: Reader): KeyRange {
  return { from: reader.binary(reader.u16()), to: reader.binary(reader.u16()) };
}

export function encodeRenew(key: string, version: Position, micros: Micros): Uint8Array {
  return begin(opRenew, version, key, ttlBytes).u53(micros).out;
}

export function encodeErase(ranges: readonly KeyRange[]): Uint8Array {
  return encodeRanges(opErase, ranges);
}

export function encodePurge(range: KeyRange, through?: Position): Uint8Array {
  return encodeRanges(through === undefined ? opPurge : opPurgeThrough, [range], through);
}

export function encodePurgeEntries(range: KeyRange, through: Position): Uint8Array {
  return encodeRanges(opPurgeEntries, [range], through);
}

export function encodeReadLock(ranges: readonly KeyRange[]): Uint8Array {
  return encodeRanges(opReadLock, ranges);
}

function encodeRanges(op: number, ranges: readonly KeyRange[], through?: Position): Uint8Array {
  const sizes = ranges.map(({ from, to }) => 5 + from.length + (to ?? "").length);
  const writer = new Writer(
    headerBytes + 4 + sizes.reduce((sum, size) => sum + size, through ? positionBytes : 0),
  );
  writer.at = headerBytes;
  writer.u8(op).u8(always);
  if (through) writer.position(through);
  writer.u16(ranges.length);
  for (const { from, to } of ranges) {
    writer.u16(from.length).binary(from).u8(to === null ? 0 : 1).u16((to ?? "").length).binary(to ?? "");
  }
  return writer.out;
}

/** Null if the ranges are malformed. */
export function readRanges(reader: Reader): readonly KeyRange[] | null {
  const ranges: KeyRange[] = [];
  for (let left = reader.u16(); left > 0 && reader.ok; left--) {
    const from = reader.binary(reader.u16());
    const hasEnd = reader.u8() === 1;
    const to = reader.binary(reader.u16());
    ranges.push({ from, to: hasEnd ? to : null });
  }
  return reader.done ? ranges : null;
}

export function encodeExpire(until: Micros): Uint8Array {
  const writer = new Writer(headerBytes + 2 + ttlBytes);
  writer.at = headerBytes;
  return writer.u8(opExpire).u8(always).u53(until).out;
}

export function encodeDelete(key: string, condition: Condition): Uint8Array {
  return begin(opDelete, condition, key, 0).out;
}
