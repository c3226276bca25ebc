/** Parses entries from JSON lines or CBOR items in the form that scans return, so that an export can be imported. */
import { CarillonError } from "../../core/errors.ts";
import { partsOf, reworded } from "../../core/reasons.ts";
import { checkTtl } from "../../services/kv/ttl.ts";
import type { ServiceLimits } from "../../services/limits.ts";
import { parseKey } from "../../services/machines/keys.ts";
import { isTime } from "../../services/machines/log/time.ts";
import { encodeText } from "../../services/call/arguments/values.ts";
import { fromBase64, utf8OrNull } from "../../services/memory/text.ts";
import { decodeCbor } from "../codec/cbor.ts";
import { notText } from "../util/text.ts";
import { checkedType } from "./content_type.ts";
import { NotJson, textAt, wholeOf } from "./json.ts";
import { JsonObject } from "./json_object.ts";
import { badRequest } from "./problems.ts";

export interface NewEntry {
  readonly key: Uint8Array;
  readonly type: string;
  readonly bytes: Uint8Array;
  /** Absent if the entry does not expire. */
  readonly expiresAtMs?: number;
  /** The version that an export has recorded. The import gives the entry a new one. */
  readonly exported?: string;
}

/** The entry's remaining TTL; null if it has expired. */
export function remainingTtl({ expiresAtMs }: NewEntry, nowMs: number): { readonly ttlMs?: number } | null {
  if (expiresAtMs === undefined) return {};
  return expiresAtMs > nowMs ? { ttlMs: expiresAtMs - nowMs } : null;
}

/** Throws the error that writing the item would throw, with `what` in the message. */
export function checkItem(
  item: NewEntry | NumberedRecord,
  what: string,
  limits: Pick<ServiceLimits, "keyBytesMax" | "valueBytesMax">,
  nowMs: number,
): void {
  const { byteLength } = item.bytes;
  const limit = limits.valueBytesMax;
  if (byteLength > limit) {
    throw new CarillonError(
      "too-large",
      `Cannot import ${what}: its value has ${byteLength} bytes, and at most ${limit} are allowed`,
      { facts: { limit } },
    );
  }
  if (!("key" in item)) return;
  naming(what, () => {
    parseKey(item.key, limits.keyBytesMax);
    const ttlMs = remainingTtl(item, nowMs)?.ttlMs;
    if (ttlMs !== undefined) checkTtl(ttlMs);
  });
}

/** The same error, naming the line or item that caused it. */
export function causedBy(what: string, error: CarillonError): CarillonError {
  const { action, text } = partsOf(error);
  return reworded(error, {
    action: `import ${what}`,
    text: action === undefined ? text[0]!.toLowerCase() + text.slice(1) : `cannot ${action}: ${text}`,
  });
}

function naming<T>(what: string, check: () => T): T {
  try {
    return check();
  } catch (error) {
    throw error instanceof CarillonError ? causedBy(what, error) : error;
  }
}

const utf8 = new TextEncoder();
/** `version` and `position` refer to the source cluster, and are not stored. */
const entryFields = ["key", "key64", "version", "type", "text", "base64", "expiresAtMs"];
const recordFields = ["offset", "position", "appendedAtMs", "type", "text", "base64"];

/** `what`: the line's name in messages. Throws `bad-request`. */
export function entryOfLine(line: Uint8Array, what: string): NewEntry {
  const object = objectIn(line, entryFields, what);
  const key64 = textIn(object, "key64", what);
  const key = textIn(object, "key", what);
  // Encoding would replace an unpaired surrogate, and so make different keys equal.
  if (key64 === undefined && key?.isWellFormed() === false) {
    throw badRequest(`Cannot read ${what}: "key" is not well-formed Unicode`);
  }
  const exact = key64 === undefined ? utf8.encode(key ?? "") : fromBase64(key64);
  if (exact === null) throw badRequest(`Cannot read ${what}: "key64" is not base64`);
  if (exact.byteLength === 0) throw badRequest(`Cannot read ${what}: it has no key`);
  const part = object.part("expiresAtMs");
  const ending = part === undefined ? undefined : utf8OrNull(line.subarray(part.from, part.to));
  const version = object.part("version");
  const exported = version &&
    utf8OrNull(line.subarray(version.from, version.to))?.match(/^"([0-9a-f]{20})"$/)?.[1];
  return {
    key: exact,
    ...exported && { exported },
    ...valueIn(object, what, "a list of keys without values cannot be imported"),
    ...expiryIn(ending === undefined ? undefined : Number(ending), what),
  };
}

function expiryIn(value: unknown, what: string): { readonly expiresAtMs?: number } {
  if (value === undefined) return {};
  if (typeof value === "number" && Number.isFinite(value)) return { expiresAtMs: value };
  throw badRequest(`Cannot read ${what}: "expiresAtMs" is not a number of milliseconds`);
}

export interface NumberedRecord {
  readonly offset: number;
  readonly appendedAtMs?: number | undefined;
  readonly type: string;
  readonly bytes: Uint8Array;
}

/** As `entryOfLine`, for a record of a log. */
export function recordOfLine(line: Uint8Array, what: string): NumberedRecord {
  const object = objectIn(line, recordFields, what);
  const part = object.part("offset");
  const offset = part === undefined ? NaN : Number(utf8OrNull(line.subarray(part.from, part.to)));
  if (!Number.isSafeInteger(offset) || offset < 0) {
    const why = part === undefined ? 'it has no "offset"' : '"offset" is not a whole number from 0';
    throw badRequest(`Cannot read ${what}: ${why}`);
  }
  const time = object.part("appendedAtMs");
  const appendedAtMs = time === undefined ? undefined : Number(utf8OrNull(line.subarray(time.from, time.to)));
  if (appendedAtMs !== undefined && !isTime(appendedAtMs)) {
    throw badRequest(`Cannot read ${what}: "appendedAtMs" is not a whole number of milliseconds since 1970`);
  }
  return { offset, appendedAtMs, ...valueIn(object, what, "a record has one") };
}

function objectIn(line: Uint8Array, fields: readonly string[], what: string): JsonObject {
  // A decoder would silently substitute replacement characters.
  if (utf8OrNull(line) === null) throw badRequest(`Cannot read ${what}: ${notText}`);
  try {
    return new JsonObject(line, wholeOf(line), fields, what);
  } catch (error) {
    const told = errorIn(line);
    if (told !== null) {
      throw badRequest(`Cannot read ${what}: the export failed at this line: ${told}`);
    }
    if (!(error instanceof NotJson)) throw error;
    const why = line.includes(13)
      ? "lines end with CR alone; end them with LF"
      : `not JSON (${error.message})`;
    throw badRequest(`Cannot read ${what}: ${why}`);
  }
}

function textIn(object: JsonObject, field: string, what: string): string | undefined {
  const part = object.part(field);
  if (part === undefined) return undefined;
  const text = textAt(object.json, part);
  if (text === null) throw badRequest(`Cannot read ${what}: "${field}" is not a string`);
  return text;
}

/** An export that fails ends with a line that contains the error. */
function errorIn(line: Uint8Array): string | null {
  if (line.byteLength > 64 << 10) return null;
  try {
    const document = JSON.parse(utf8OrNull(line) ?? "") as Record<string, unknown>;
    const error = (document["error"] ?? document) as Record<string, unknown>;
    const told = error["code"] === undefined ? undefined : error["message"] ?? error["detail"];
    return typeof told === "string" ? told : null;
  } catch {
    return null;
  }
}

function valueIn(
  object: JsonObject,
  what: string,
  why: string,
): { readonly type: string; readonly bytes: Uint8Array } {
  const type = textIn(object, "type", what) ?? "";
  naming(what, () => checkedType(type));
  const text = textIn(object, "text", what);
  const base64 = textIn(object, "base64", what);
  if (text === undefined && base64 === undefined) {
    throw badRequest(`Cannot read ${what}: it has no value; ${why}`);
  }
  if (text !== undefined && base64 !== undefined) {
    throw badRequest(`Cannot read ${what}: it has both "text" and "base64"`);
  }
  const bytes = text === undefined ? fromBase64(base64!) : encodeText(text);
  if (bytes === null) throw badRequest(`Cannot read ${what}: "base64" is not base64`);
  return { type, bytes };
}

/** An item has `key`, as text or bytes, `type` and `bytes`. */
export function entryOfItem(item: Uint8Array, what: string): NewEntry {
  let value: unknown;
  try {
    value = decodeCbor(item);
  } catch (error) {
    throw badRequest(`Cannot read ${what}: ${(error as Error).message}`);
  }
  const { key, key64, type = "", bytes, expiresAtMs } =
    (typeof value === "object" ? value ?? {} : {}) as Record<
      string,
      unknown
    >;
  const exact = typeof key64 === "string"
    ? fromBase64(key64)
    : typeof key === "string"
    ? utf8.encode(key)
    : key;
  if (!(exact instanceof Uint8Array) || exact.byteLength === 0) {
    throw badRequest(`Cannot read ${what}: it has no key`);
  }
  if (!(bytes instanceof Uint8Array) || typeof type !== "string") {
    throw badRequest(`Cannot read ${what}: it has no value in "bytes"`);
  }
  return { key: exact, type: naming(what, () => checkedType(type)), bytes, ...expiryIn(expiresAtMs, what) };
}
