/**
 * The letters ahead of a consumer's cursor that were replayed or discarded one by one. A row's key is the name of the dead-letter log,
 * a zero byte and the letter's offset. Its number is the letter's fingerprint, so it matches no other letter if that log is recreated.
 */
import { orderedKey } from "../../memory/packed_map.ts";
import { rowsPerStep } from "./jobs.ts";
import type { QueueRows, RowsView } from "./rows.ts";
import { tableOf } from "./tables.ts";

export interface LetterId {
  /** Its offset in the dead-letter log. */
  readonly at: number;
  readonly fingerprint: number;
}

/** The offsets with `from ≤ offset < to`. */
export type OffsetRange = readonly [from: number, to: number];
export const allOffsets: OffsetRange = [0, Number.MAX_SAFE_INTEGER];

/** `failures`: a plain name, in this whole file. */
export function isCleared(
  rows: RowsView,
  log: string,
  name: string,
  failures: string,
  { at, fingerprint }: LetterId,
): boolean {
  return rows.get(tableOf(log, "cleared", name), clearedKey(failures, at))?.numbers[0] === fingerprint;
}

export function setCleared(
  rows: QueueRows,
  log: string,
  name: string,
  failures: string,
  { at, fingerprint }: LetterId,
): void {
  rows.set(tableOf(log, "cleared", name), clearedKey(failures, at), [fingerprint]);
}

export function countCleared(
  rows: QueueRows,
  log: string,
  name: string,
  failures: string,
  [from, to]: OffsetRange,
): number {
  return from < to
    ? rows.count(tableOf(log, "cleared", name), clearedKey(failures, from), clearedKey(failures, to))
    : 0;
}

/** Frees up to `rowsPerStep` rows outside the range. */
export function keepCleared(
  rows: QueueRows,
  log: string,
  name: string,
  failures: string,
  [from, to]: OffsetRange,
): void {
  const table = tableOf(log, "cleared", name);
  let steps = rowsPerStep;
  for (
    const [low, high] of [[`${failures}\0`, clearedKey(failures, from)], [
      clearedKey(failures, to),
      `${failures}\x01`,
    ]]
  ) {
    for (const { key } of rows.entries(table, low, high)) {
      if (steps-- === 0) return;
      rows.delete(table, key);
    }
  }
}

export function dropCleared(rows: QueueRows, log: string, name: string, failures: string): void {
  const table = tableOf(log, "cleared", name);
  for (const { key } of rows.entries(table, `${failures}\0`, `${failures}\x01`)) rows.delete(table, key);
}

export function clearedKey(failures: string, at: number): string {
  return `${failures}\0${orderedKey(at)}`;
}
