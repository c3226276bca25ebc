/** Converts values and versionstamps. V8 values stay opaque. A `KvU64` is stored as machines/txn/u64.ts describes. */
import { formatPosition, parsePosition, start } from "../../../../core/position.ts";
import type { Entry, Version } from "../../../../services/api.ts";
import { u64Content, u64In } from "../../../../services/machines/txn/u64.ts";
import { headOf } from "../../../../services/machines/txn/updates.ts";
import type { Content } from "../../../../services/memory/content.ts";
import { toHex } from "../../../../services/memory/text.ts";
import { badRequest } from "../../../formats/problems.ts";
import { joined } from "../../../util/text.ts";
import type * as pb from "../protobuf.ts";
import { encodings, type KvEntry, type KvValue } from "./messages.ts";

const v8Type = "application/x-v8-serialized";
/** Bytes that the store could mistake for a number. A zero byte is appended to them. */
const paddedType = "application/x-padded-bytes";
const paddedBytesMax = 2_048;
const decoder = new TextDecoder();

/** Throws `bad-request`. */
export function contentOf({ data, encoding }: pb.Decoded<typeof KvValue>): Content {
  if (encoding === encodings.v8) return { type: v8Type, bytes: data };
  if (encoding === encodings.u64 && data.length === 8) {
    return u64Content(new DataView(data.buffer, data.byteOffset).getBigUint64(0, true));
  }
  if (encoding !== encodings.bytes) {
    throw badRequest(`Cannot read a value of ${data.length} bytes in encoding ${encoding}`);
  }
  const isNumeric = data.length <= paddedBytesMax && /^\s*-?\d[\d.eE+-]*\s*$/.test(decoder.decode(data));
  return isNumeric
    ? { type: paddedType, bytes: joined([data, Uint8Array.of(0)]) }
    : { type: "", bytes: data };
}

/** Null unless the value is a `KvU64`. */
export function u64Of(content: Content): bigint | null {
  return u64In(headOf(content));
}

/** What another API has written appears as bytes, except for integers. */
export function entryMessage(prefix: Uint8Array, entry: Entry): pb.Decoded<typeof KvEntry> {
  const [{ type }, bytes] = [entry, entry.bytes()];
  const common = { key: entry.keyBytes.subarray(prefix.length), versionstamp: stampOf(entry.version) };
  const number = u64Of({ type, bytes });
  if (number === null) {
    const value = type === paddedType ? bytes.subarray(0, -1) : bytes;
    return { ...common, value, encoding: type === v8Type ? encodings.v8 : encodings.bytes };
  }
  const value = new Uint8Array(8);
  new DataView(value.buffer).setBigUint64(0, number, true);
  return { ...common, value, encoding: encodings.u64 };
}

/** A versionstamp is the ten bytes of a position. */
export function stampOf(version: Version): Uint8Array {
  return Uint8Array.from({ length: 10 }, (_, at) => parseInt(version.slice(2 * at, 2 * at + 2), 16));
}

/** Null for an absent entry. Throws `bad-request`. */
export function versionOf(stamp: Uint8Array): Version | null {
  if (stamp.length === 0) return null;
  if (stamp.length !== 10) {
    throw badRequest(`Cannot check a versionstamp of ${stamp.length} bytes: it must have 10`);
  }
  const text = toHex(stamp);
  // No entry has a version that is no position, and none has the first position.
  return parsePosition(text) === null ? formatPosition(start) : text;
}
