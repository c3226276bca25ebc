/**
 * The binary form of every command, and the loop over the commands of a delivery.
 *
 *   service u8 · request 6 bytes · body
 *   service u8 + 128 · request 6 bytes · fingerprint 16 · key length u8 · key · body
 *   service u8 + 128 · request 6 bytes · fingerprint 16 · 0 u8 · is first u8 · since u53 · key length u8 · key · body
 *
 * The request number is meaningful only to the proposing process. Its highest bit is `preparesBit`. The second form carries the client's idempotency
 * key and a fingerprint of the request, so that replicas need not compute it. The third also has a bound.
 */
import type { Delivery } from "../../core/effects.ts";
import type { Origin } from "../../core/ids.ts";
import { commandPosition, type Order, type Position } from "../../core/position.ts";
import { type Reader, readU32, Writer, writeU32 } from "../memory/bytes.ts";
import { Hash } from "../memory/hash.ts";
import { shortLived } from "../memory/slab.ts";

export const kvService = 0;
export const logService = 1;
export const multicastService = 2;
export const catalogService = 3;
export const txnService = 4;
export const queueService = 5;
export const parkingService = 6;
export const retentionService = 7;
export const logMoveService = 8;
export const arbiterService = 9;

export const headerBytes = 7;
/** Set in the service number of a command that has an idempotency key. */
export const keyedBit = 128;
/** Added to the request number of a multi-group command whose groups prepare it. Otherwise its votes alone decide. */
export const preparesBit: number = 2 ** 47;
export const fingerprintBytes = 16;
/** What the third form adds. */
export const boundBytes = 9;

export interface Bound {
  /** No other attempt has been applied before this major of a position. */
  readonly since?: number | undefined;
  /** No attempt was sent before this one, so only a resend can have been applied. */
  readonly isFirst?: boolean;
}

/** A request with an idempotency key. */
export interface Keyed extends Bound {
  readonly key: string;
  /** A different request with the same key has another fingerprint. */
  readonly fingerprint: string;
}

/** Writes the header into the first bytes of a command, in front of its body. */
export function stamp(command: Uint8Array, service: number, request: number): Uint8Array {
  command[0] = service;
  writeU32(command, 1, request >>> 0);
  const high = Math.floor(request / 2 ** 32);
  command[5] = high;
  command[6] = high >>> 8;
  return command;
}

/** The request number of a command that starts at `at` and is at least a header long. */
export function requestOf(bytes: Uint8Array, at: number): number {
  return (bytes[at + 5]! | bytes[at + 6]! << 8) * 2 ** 32 + readU32(bytes, at + 1);
}

/** Where the body of the command that starts at `at` begins. Unlike `readKey`, it allocates and validates nothing. */
export function bodyOf(bytes: Uint8Array, at: number): number {
  if (bytes[at]! < keyedBit) return at + headerBytes;
  let key = at + headerBytes + fingerprintBytes;
  if (bytes[key] === 0) key += boundBytes;
  return key + 1 + bytes[key]!;
}

/** The same command with a key (1 to 255 bytes of ASCII), ready for `stamp` with `service + keyedBit`. */
export function withKey(
  command: Uint8Array,
  service: number,
  key: string,
  identity: Uint8Array = command,
  bound?: Bound,
): Uint8Array {
  return withFingerprint(command, key, fingerprintOf(service, identity), bound);
}

export function fingerprintOf(service: number, identity: Uint8Array): string {
  return new Hash().number(service).bytes(identity.subarray(headerBytes)).digest();
}

/** Like `withKey`, for a request of which only the fingerprint is known. */
export function withFingerprint(
  command: Uint8Array,
  key: string,
  fingerprint: string,
  { since, isFirst }: Bound = {},
): Uint8Array {
  const body = command.subarray(headerBytes);
  const keyBytes = fingerprintBytes + (since === undefined ? 0 : boundBytes) + 1 + key.length;
  const writer = new Writer(shortLived(headerBytes + keyBytes + body.byteLength));
  writer.at = headerBytes;
  writer.binary(fingerprint);
  if (since !== undefined) writer.u8(0).u8(isFirst ? 1 : 0).u53(since);
  return writer.u8(key.length).binary(key).bytes(body).out;
}

/**
 * Reads the idempotency key that follows a command's header, and leaves the reader at the body. Null if it is
 * malformed.
 */
export function readKey(reader: Reader): Keyed | null {
  const fingerprint = reader.binary(fingerprintBytes);
  const length = reader.u8();
  const keyed = length > 0
    ? { key: reader.binary(length), fingerprint }
    : { isFirst: reader.u8() === 1, since: reader.u53(), key: reader.binary(reader.u8()), fingerprint };
  return reader.ok && keyed.key !== "" ? keyed : null;
}

/** One command: the bytes from `at` up to, but not including, `end`. They are valid only during the call. */
export type Visit = (position: Position, bytes: Uint8Array, at: number, end: number, origin: Origin) => void;

/** The next command of a multi-group batch. Its commands may be delivered one by one, and this avoids rescanning it. */
export interface BatchCursor {
  bytes: Uint8Array | null;
  index: number;
  at: number;
}

/** Calls `visit` for each command of a delivery. After an invalid length, every node skips the rest of that batch. */
export function eachDelivered(delivery: Delivery, order: Order, visit: Visit, cursor?: BatchCursor): void {
  const { group, entry, from, to, repeated } = delivery;
  let first = 0;
  for (let i = 0; i < entry.batches.length && first < to; i++) {
    const batch = entry.batches[i]!;
    const end = Math.min(first + batch.count, to);
    if (end > from && !(repeated !== null && repeated.has(i))) {
      const { bytes } = batch;
      // In a multi-group batch, the commands follow the proposed timestamp.
      let at = batch.isMultiGroup ? 4 + readU32(bytes, 0) : 0;
      let index = first;
      if (cursor?.bytes === bytes && cursor.index <= from) ({ index, at } = cursor);
      for (; index < end && at + 4 <= bytes.byteLength; index++) {
        const length = readU32(bytes, at);
        at += 4;
        if (length > bytes.byteLength - at) break;
        if (index >= from) {
          visit(commandPosition(order, group, entry, index), bytes, at, at + length, batch.origin);
        }
        at += length;
      }
      if (batch.isMultiGroup && cursor !== undefined) {
        Object.assign(cursor, { bytes: index === end && end < entry.count ? bytes : null, index, at });
      }
    }
    first += batch.count;
  }
}
