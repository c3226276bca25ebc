/** Validates callers' keys and key ranges, and converts them to binary strings. */
import { CarillonError } from "../../core/errors.ts";
import type { DeletedRange, Key, KeyBounds, WatchRange } from "../api.ts";
import { missingLimit, refuseUndefined, unclearArgument } from "./destructive.ts";
import type { ServiceLimits } from "../limits.ts";
import { binaryString } from "../memory/bytes.ts";
import { textBinary } from "../memory/text.ts";

export interface KeyRange {
  /** Inclusive; binary string. */
  readonly from: string;
  /** Exclusive; null for no end. */
  readonly to: string | null;
}

export function contains({ from, to }: KeyRange, key: string): boolean {
  return key >= from && (to === null || key < to);
}

export function overlap(a: KeyRange, b: KeyRange): boolean {
  return (a.to === null || b.from < a.to) && (b.to === null || b.to > a.from);
}

export function encloses(outer: KeyRange, inner: KeyRange): boolean {
  return outer.from <= inner.from && (outer.to === null || inner.to !== null && inner.to <= outer.to);
}

/** The common part of two ranges, which must overlap. */
export function within(a: KeyRange, b: KeyRange): KeyRange {
  return {
    from: a.from > b.from ? a.from : b.from,
    to: a.to === null || b.to !== null && b.to < a.to ? b.to : a.to,
  };
}

/** A key of one entry. Throws `bad-key`, or `too-large` with the limit. */
export function parseKey(key: Key, bytesMax: number): string {
  const binary = parseBound(key, bytesMax);
  if (binary === "") throw new CarillonError("bad-key", "Cannot use this key: it is empty");
  return binary;
}

/** One end of a range, or a prefix: may be empty. */
export function parseBound(key: Key, bytesMax: number): string {
  if (typeof key === "string") {
    // Unpaired surrogates have no UTF-8; encoding them would make different keys equal.
    if (!key.isWellFormed()) {
      throw new CarillonError("bad-key", "Cannot use this key: it is not well-formed Unicode");
    }
  } else if (!(key instanceof Uint8Array)) {
    throw new CarillonError("bad-key", "Cannot use this key: it is neither text nor bytes");
  }
  const binary = typeof key === "string" ? textBinary(key) : binaryString(key);
  if (binary.length > bytesMax) {
    throw new CarillonError(
      "too-large",
      `Cannot use a key of ${binary.length} bytes: at most ${bytesMax} are allowed`,
      {
        facts: { limit: bytesMax },
      },
    );
  }
  return binary;
}

/** The first key after all keys with this prefix; null if there is none. */
export function prefixEnd(prefix: string): string | null {
  let length = prefix.length;
  while (length > 0 && prefix.charCodeAt(length - 1) === 0xff) length--;
  return length === 0
    ? null
    : prefix.slice(0, length - 1) + String.fromCharCode(prefix.charCodeAt(length - 1) + 1);
}

/** Parses the range of a watch. Throws `bad-key`, `bad-request` or `too-large`. */
export function parseRange(range: WatchRange, { keyBytesMax }: Pick<ServiceLimits, "keyBytesMax">): KeyRange {
  if (typeof range !== "object" || range === null) {
    throw new CarillonError(
      "bad-request",
      "Cannot watch this: specify { key }, { prefix } or { start, end }",
    );
  }
  const { key, prefix, start, end } = range;
  if (key !== undefined) {
    if (prefix !== undefined || start !== undefined || end !== undefined) {
      throw new CarillonError("bad-request", "Cannot use both a key and a range: specify only one");
    }
    const from = parseKey(key, keyBytesMax);
    return { from, to: `${from}\0` };
  }
  let from = start === undefined ? "" : parseBound(start, keyBytesMax);
  let to = end === undefined ? null : parseBound(end, keyBytesMax);
  if (prefix !== undefined) {
    const first = parseBound(prefix, keyBytesMax);
    const behind = prefixEnd(first);
    if (first > from) from = first;
    if (to === null || behind !== null && behind < to) to = behind;
  }
  return { from, to };
}

/** Like `parseRange`, for a range that has no field `key`. */
export function parseBounds(bounds: KeyBounds, limits: Pick<ServiceLimits, "keyBytesMax">): KeyRange {
  if (typeof bounds !== "object" || bounds === null) {
    throw new CarillonError(
      "bad-request",
      "Cannot use this as a range: specify { prefix } or { start, end }",
    );
  }
  const { prefix, start, end } = bounds;
  return parseRange({ prefix, start, end } as WatchRange, limits);
}

/** Throws `bad-request` unless the range has either bounds or `everything`, and for a bound that is undefined. */
export function parseErased(
  range: DeletedRange,
  limits: Pick<ServiceLimits, "keyBytesMax">,
  verb: string = "delete",
): KeyRange {
  const given: WatchRange & { readonly everything?: true } = typeof range === "object" ? range ?? {} : {};
  const { key, prefix, start, end, everything } = given;
  if (everything === true) {
    if (
      key === undefined && end === undefined &&
      [prefix, start].every((bound) => bound === undefined || bound === "")
    ) return { from: "", to: null };
    throw unclearArgument("everything", "a range is given too; specify only one of them");
  }
  const keys = parseRange(given, limits);
  if (keys.from !== "" || keys.to !== null) {
    if (key !== undefined) return keys;
    refuseUndefined(given, ["prefix", "start", "end"]);
    if (start !== undefined && end !== undefined) return keys;
    if (prefix?.length === 0) throw missingLimit("prefix", "empty");
    return keys;
  }
  throw new CarillonError(
    "bad-request",
    `Cannot ${verb} an unbounded range: specify a prefix, a start or an end, or { everything: true } to ${verb} every key`,
  );
}
