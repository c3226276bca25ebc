/** The index of the runs of all logs of a group. A run's key is the number of its log, and then the offset after its last record. */
import { orderedKey, type PackedMap, type PackedView, type Row } from "../../memory/packed_map.ts";
import type { Piece } from "./retention.ts";

/** A run in a data file. */
export interface Run extends Piece {
  /** Major of the position of its first record. */
  readonly begin: number;
  readonly address: number;
}

/** Returns false if it has replaced a run. */
export function setRun(index: PackedMap, log: number, run: Run): boolean {
  const { first, count, payload, begin, major, address } = run;
  return index.set(keyOf(log, first + count), [first, count, payload, begin, major, address]) === undefined;
}

/** The first run that has this offset or a later one. */
export function runAt(index: PackedView, log: number, offset: number): Run | undefined {
  const row = index.first(keyOf(log, offset + 1), orderedKey(log + 1));
  return row && unpack(row);
}

/** The runs of the logs from `log` up to `end`, the oldest of each first. */
export function* runsOf(index: PackedView, log: number, end: number = log + 1): Generator<Run, void> {
  for (const entry of index.entries(orderedKey(log), orderedKey(end))) yield unpack(entry[1]);
}

/** Removes the runs whose records are all below the offset. */
export function dropRuns(index: PackedMap, log: number, offset: number, dropped: (run: Run) => void): void {
  index.deleteRange(orderedKey(log), keyOf(log, offset + 1), (row) => dropped(unpack(row)));
}

function keyOf(log: number, end: number): string {
  return orderedKey(log) + orderedKey(end);
}

function unpack(row: Row): Run {
  return {
    first: row[0]!,
    count: row[1]!,
    payload: row[2]!,
    begin: row[3]!,
    major: row[4]!,
    address: row[5]!,
  };
}
