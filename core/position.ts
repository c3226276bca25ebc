/**
 * The key of a command in the order: the same at every node, compared lexicographically. As text it
 * is 20 hex digits (7 bytes major, 2 bytes group, 1 byte minor) that sort the way the order does; it
 * is the KV version, the ETag and the `after` of a stream.
 */
import type { Entry } from "./entry.ts";
import type { GroupId } from "./ids.ts";
import { leadOf } from "./multi_group.ts";

export interface Position {
  /** Under `ts` the command's timestamp; under `rr` the turn, ⌊slot / M⌋. */
  readonly major: number;
  readonly group: GroupId;
  /** Under `ts` 0; under `rr` the slot within the turn. */
  readonly minor: number;
}

/** Before every command. */
export const start: Position = { major: 0, group: 0, minor: 0 };

export function comparePositions(a: Position, b: Position): number {
  return a.major - b.major || a.group - b.group || a.minor - b.minor;
}

export function latest(a: Position, b: Position): Position {
  return comparePositions(a, b) >= 0 ? a : b;
}

/**
 * The greatest position before this one. Within a turn groups follow each other by number, and no group has
 * the number 0.
 */
export function before({ major, group, minor }: Position): Position {
  return minor > 0 ? { major, group, minor: minor - 1 } : { major, group: group - 1, minor: 255 };
}

export function formatPosition({ major, group, minor }: Position): string {
  const high = Math.floor(major / 2 ** 32);
  const low = major >>> 0;
  // One call with all digits is three times as fast as padded numbers, and a scan has a position for each entry.
  // deno-fmt-ignore
  return String.fromCharCode(
    digit(high, 20), digit(high, 16), digit(high, 12), digit(high, 8), digit(high, 4), digit(high, 0),
    digit(low, 28), digit(low, 24), digit(low, 20), digit(low, 16),
    digit(low, 12), digit(low, 8), digit(low, 4), digit(low, 0),
    digit(group, 12), digit(group, 8), digit(group, 4), digit(group, 0),
    digit(minor, 4), digit(minor, 0),
  );
}

const digits = new TextEncoder().encode("0123456789abcdef");

/** The hexadecimal digit of four bits, as a character's code. */
function digit(value: number, shift: number): number {
  return digits[value >>> shift & 15]!;
}

/** The inverse of `formatPosition`; `null` for anything it did not print. */
export function parsePosition(text: string): Position | null {
  if (text.length !== 20) return null;
  const major = hexadecimal(text, 0, 14),
    group = hexadecimal(text, 14, 18),
    minor = hexadecimal(text, 18, 20);
  return Number.isSafeInteger(major) && group + minor >= 0 ? { major, group, minor } : null;
}

/** NaN unless all are lower-case digits. Each forwarded event has a position, and `parseInt` would need substrings. */
function hexadecimal(text: string, from: number, to: number): number {
  let value = 0;
  for (let at = from; at < to; at++) {
    const code = text.charCodeAt(at);
    value = value * 16 + (code >= 48 && code <= 57 ? code - 48 : code >= 97 && code <= 102 ? code - 87 : NaN);
  }
  return value;
}

/**
 * How a cluster orders commands: by timestamps, or by slots with `turn` commands per group and turn
 * (the paper's M).
 */
export type Order = { readonly merge: "ts" } | { readonly merge: "rr"; readonly turn: number };

/** The position of a slot in a group's log (merge `rr`). */
export function slotPosition(turn: number, group: GroupId, slot: number): Position {
  return { major: Math.floor(slot / turn), group, minor: slot % turn };
}

/** The position of command `index` of an entry. */
export function commandPosition(
  order: Order,
  group: GroupId,
  entry: Pick<Entry, "stamp" | "slotBase"> & Partial<Pick<Entry, "batches">>,
  index: number,
): Position {
  return order.merge === "ts"
    ? { major: entry.stamp + index, group: leadOf(group, entry), minor: 0 }
    : slotPosition(order.turn, group, entry.slotBase + index);
}

/** The last position of a group's log that has reached this timestamp and this many slots. */
export function endOf(
  order: Order,
  group: GroupId,
  { stamp, slots }: { readonly stamp: number; readonly slots: number },
): Position {
  if (order.merge === "ts") return { major: stamp, group, minor: 0 };
  return slots === 0 ? start : slotPosition(order.turn, group, slots - 1);
}
