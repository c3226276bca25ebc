/** The operations of a transaction that cover a key range. */
import { comparePositions, type Position } from "../../../core/position.ts";
import { contains, type KeyRange, overlap, within } from "../keys.ts";
import { counterKey } from "../kv/etcd_layout.ts";
import { RangeSet } from "../sorted_ranges.ts";
import type { KvMachine } from "../kv/machine.ts";
import type { Operation } from "./command.ts";
import { isMessage, isOnLog } from "./kinds.ts";
import type { Failed } from "./decision.ts";

/** The length of a formatted position. */
export const positionDigits = 20;

/** Covers every key that consists of the prefix, a position and any suffix. */
export function addedRange(prefix: string): KeyRange {
  return { from: `${prefix}0`, to: `${prefix}g` };
}

/** Whether the position has given an add a key that another group owns. */
export function isOutOfBounds(operation: Operation): boolean {
  return "bounds" in operation && !("suffix" in operation) && !contains(operation.bounds!, operation.key);
}

/** The first of an operation's keys that has moved to another group; null if none has. */
export function movedKey({ moves }: KvMachine, operation: Operation): string | null {
  const { key } = operation;
  if (isOnLog(operation) || isMessage(operation) || moves.isEmpty) return null;
  if ("suffix" in operation) return moves.leftOf(operation.bounds ?? addedRange(key));
  if ("to" in operation) return moves.leftOf({ from: key, to: operation.to });
  return moves.hasLeft(key) ? key : null;
}

/** Such an operation cannot be evaluated on a draft, which is looked up by key. */
export function coversRange(operation: Operation): boolean {
  return "to" in operation;
}

/**
 * Null if the range is unchanged. A write leaves an entry with a later version, and a deletion lowers the count, so
 * the current entries suffice and no replica needs its history.
 *
 * A key that was created and deleted again goes unnoticed, which does not affect serializability.
 */
export function failedRange(
  kv: KvMachine,
  { number, key: from, to, since, count, deadlines }: Operation & { readonly kind: "unchanged" },
): Failed | null {
  const newest: Position | null = kv.newestIn({ from, to });
  const isWritten = newest !== null && comparePositions(newest, since) > 0;
  const isRenewed = deadlines !== undefined && deadlineSum(kv, { from, to }) !== deadlines;
  return isWritten || isRenewed || kv.count({ from, to }) !== count
    ? { check: number, version: newest }
    : null;
}

/** The modulus of `deadlineSum`, so a check with it fails. */
export const impossibleSum: number = 2 ** 52;

/** A renewal only raises a deadline, so it changes this sum over the same entries. */
export function deadlineSum(kv: KvMachine, range: KeyRange): number {
  let sum = 0;
  kv.deadlines.each(range, (at) => sum = (sum + at % impossibleSum) % impossibleSum);
  return sum;
}

/** How many entries the deletion of a range finds outside the keys that are `taken` already. It visits pages, not entries. */
export function deletedCount(kv: KvMachine, range: KeyRange, taken: readonly KeyRange[]): number {
  const pinned = kv.revisions.isPinned(counterKey) ? [{ from: counterKey, to: `${counterKey}\0` }] : [];
  return new RangeSet([...taken, ...pinned].filter((one) => overlap(one, range))).ranges
    .reduce((count, one) => count - kv.count(within(one, range)), kv.count(range));
}
