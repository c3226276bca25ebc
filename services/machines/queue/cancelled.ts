/**
 * Which records of a log are cancelled. A seek or a new consumer must skip them for as long as the log has them, which may be for ever,
 * so each record takes one bit. A row has the bits of 512 offsets. Its key is the last of them, so that it is trimmed with that one.
 */
import { orderedKey } from "../../memory/packed_map.ts";
import type { QueueRows, RowsView } from "./rows.ts";
import { offsetOf, type QueueRow, tableOf } from "./tables.ts";

const wordsPerRow = 16;
const offsetsPerRow = 32 * wordsPerRow;

export function isCancelled(rows: RowsView, log: string, offset: number): boolean {
  const row = rows.get(tableOf(log, "cancelled"), keyOf(offset));
  return row !== undefined && hasBit(row, offset % offsetsPerRow);
}

/** The offsets must belong to one row. */
export function setCancelled(rows: QueueRows, log: string, offsets: readonly number[]): void {
  if (offsets.length === 0) return;
  const [table, key] = [tableOf(log, "cancelled"), keyOf(offsets[0]!)];
  const words = [...rows.get(table, key)?.numbers ?? Array<number>(wordsPerRow).fill(0)];
  for (const offset of offsets) {
    const bit = offset % offsetsPerRow;
    words[bit >> 5] = (words[bit >> 5]! | 1 << bit) >>> 0;
  }
  rows.set(table, key, words);
}

export function cancelledIn(row: QueueRow): readonly number[] {
  const [first, offsets] = [firstOf(offsetOf(row.key)), [] as number[]];
  for (let bit = 0; bit < offsetsPerRow; bit++) if (hasBit(row, bit)) offsets.push(first + bit);
  return offsets;
}

/** No offset from `from` up to the result is cancelled. */
export function uncancelledUntil(rows: RowsView, log: string, from: number): number {
  const [row] = rows.entries(tableOf(log, "cancelled"), orderedKey(from));
  return row === undefined ? Infinity : firstOf(offsetOf(row.key));
}

/** Of the offsets with `from ≤ offset < to`. */
export function countCancelled(rows: RowsView, log: string, from: number, to: number): number {
  let count = 0;
  for (
    const row of rows.entries(tableOf(log, "cancelled"), orderedKey(from), orderedKey(to + offsetsPerRow))
  ) {
    const last = offsetOf(row.key);
    if (firstOf(last) >= from && last < to) { for (const word of row.numbers) count += bitsIn(word); }
    else count += cancelledIn(row).filter((offset) => offset >= from && offset < to).length;
  }
  return count;
}

function firstOf(offset: number): number {
  return offset - offset % offsetsPerRow;
}

function keyOf(offset: number): string {
  return orderedKey(firstOf(offset) + offsetsPerRow - 1);
}

function hasBit({ numbers }: QueueRow, bit: number): boolean {
  return (numbers[bit >> 5]! & 1 << bit) !== 0;
}

function bitsIn(word: number): number {
  const pairs = word - (word >>> 1 & 0x55555555);
  const nibbles = (pairs & 0x33333333) + (pairs >>> 2 & 0x33333333);
  return Math.imul(nibbles + (nibbles >>> 4) & 0x0f0f0f0f, 0x01010101) >>> 24;
}
