/**
 * Log commands as bytes, after the header that every command has:
 *
 *   append:       1 · logs · expect u8 · (expect 1: offset 7 bytes) · records
 *   trim:         2 · logs (one) · offset 7 bytes
 *   begin:        3 · logs (one) · offset 7 bytes
 *   delete:       4 · logs (one)
 *   dated append: 5 · as append, but a record may have a date (see time.ts) before its type
 *   exempt:       6 · logs
 *   sweep:        7 · logs · floor 7 bytes
 *   logs:         count u8 · each: home group u16 · name length u8 · name
 *   records:      count u16 · each: payload length u32 · type · payload
 *
 * An append to several logs is one command; the replicas of each home group apply their part. If the groups vote,
 * each gets the other groups' logs with home 0 and no name. `begin` moves the start
 * of an empty log to a later offset.
 */
import type { GroupId } from "../../../core/ids.ts";
import { Writer } from "../../memory/bytes.ts";
import { type Content, typeBytes, writeType } from "../../memory/content.ts";
import { shortLived } from "../../memory/slab.ts";
import { headerBytes } from "../command.ts";
import { dateBytes, writeDate } from "./time.ts";

export const opAppend = 1;
export const opTrim = 2;
export const opBegin = 3;
export const opDelete = 4;
export const opAppendDated = 5;
/** See floor.ts. */
export const opExempt = 6;
export const opSweep = 7;

/** A log and the group that orders it. */
export interface Homed {
  /** The stored name; see `storedName`. */
  readonly name: string;
  readonly home: GroupId;
  /** Absent if the log has never moved. */
  readonly moved?: Relocation | undefined;
}

export interface Relocation {
  /** The group in which the log was created. */
  readonly origin: GroupId;
  readonly count: number;
}

/** The log as it was created. Commands are fingerprinted in this form, so that a retry matches after a move. */
export function asCreated(log: Homed): Homed {
  return log.moved === undefined ? log : { name: log.name, home: log.moved.origin };
}

/** An offset, or how many records before the tail. */
export type OffsetSpec = { readonly offset: number } | { readonly last: number };

export { consumerName, logName } from "./names.ts";
const namedByGroup = /^[\w./-]{1,128}(~[1-9][0-9]{0,15})?$/;

/**
 * The name of a log within its group. Each generation has its own, so that a command for a deleted log can never
 * change a recreated one. `generation`: how often a log of this name has been deleted before.
 */
export function storedName(name: string, generation: number): string {
  return generation === 0 ? name : `${name}~${generation}`;
}

export function isStoredName(name: string): boolean {
  return namedByGroup.test(name);
}

/** The generation in a stored name. */
export function generationOf(stored: string): number {
  const end = stored.indexOf("~");
  return end < 0 ? 0 : Number(stored.slice(end + 1));
}

/** The user-visible part of a stored name. */
export function plainName(stored: string): string {
  const end = stored.indexOf("~");
  return end < 0 ? stored : stored.slice(0, end);
}

function begin(op: number, logs: readonly Homed[], more: number): Writer {
  const names = logs.reduce((sum, { name }) => sum + 3 + name.length, 0);
  const writer = new Writer(shortLived(headerBytes + 2 + names + more));
  writer.at = headerBytes;
  writer.u8(op).u8(logs.length);
  for (const { name, home } of logs) writer.u16(home).u8(name.length).binary(name);
  return writer;
}

/**
 * Room for the header is left in front. `expect`: the offset the first record must get, null for any. `times`: when
 * copied records were first appended.
 */
export function encodeAppend(
  logs: readonly Homed[],
  records: readonly Content[],
  expect: number | null,
  times?: readonly (number | undefined)[],
): Uint8Array {
  const size = records.reduce((sum, { type, bytes }) => sum + typeBytes(type) + 4 + bytes.byteLength, 0);
  const dates = times === undefined ? 0 : dateBytes * times.filter((ms) => ms !== undefined).length;
  const op = times === undefined ? opAppend : opAppendDated;
  const writer = begin(op, logs, 1 + (expect === null ? 0 : 7) + 2 + size + dates);
  if (expect === null) writer.u8(0);
  else writer.u8(1).u53(expect);
  writer.u16(records.length);
  for (let index = 0; index < records.length; index++) {
    const { type, bytes } = records[index]!;
    const timeMs = times?.[index];
    writer.u32(bytes.byteLength);
    if (timeMs !== undefined) writeDate(writer, timeMs);
    writeType(writer, type);
    writer.bytes(bytes);
  }
  return writer.out;
}

/** One group's part of a multi-group append. Each log keeps its index. */
export function encodeAppendPart(
  logs: readonly Homed[],
  records: readonly Content[],
  group: GroupId,
): Uint8Array {
  return encodeAppend(logs.map((log) => log.home === group ? log : { name: "", home: 0 }), records, null);
}

export function encodeTrim(log: Homed, offset: number): Uint8Array {
  return begin(opTrim, [log], 7).u53(offset).out;
}

export function encodeBegin(log: Homed, offset: number): Uint8Array {
  return begin(opBegin, [log], 7).u53(offset).out;
}

export function encodeExempt(logs: readonly Homed[]): Uint8Array {
  return begin(opExempt, logs, 0).out;
}

/** Raises the group's floor, and frees those of these tombstones that are below it. */
export function encodeSweep(logs: readonly Homed[], floor: number): Uint8Array {
  return begin(opSweep, logs, 7).u53(floor).out;
}

export function encodeDeleteLog(log: Homed): Uint8Array {
  return begin(opDelete, [log], 0).out;
}
