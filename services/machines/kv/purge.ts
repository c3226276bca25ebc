/**
 * Applies a purge, and finds out beforehand how much history it has to end (docs/design/store.md#erasure).
 *
 * A purge frees the old values, but their records stay until they are evicted. Removing the records would rewrite the history's
 * stored runs, and replicas would no longer have equal files.
 */
import { latest, type Position } from "../../../core/position.ts";
import type { Reader } from "../../memory/bytes.ts";
import { type KeyRange, overlap } from "../keys.ts";
import { badRequest } from "../machine.ts";
import { opPurgeThrough, readRanges } from "./command.ts";
import type { History } from "./history.ts";
import type { Moves } from "./moves.ts";
import type { KvResult } from "./outcome.ts";
import { hasPrevious, placeholderKind } from "./run.ts";

/** Changes no entry, so the group need not own the keys. */
export function applyPurge(history: History, op: number, position: Position, reader: Reader): KvResult {
  reader.skip(1);
  const through = op === opPurgeThrough ? reader.position() : undefined;
  const ranges = readRanges(reader);
  if (ranges?.length !== 1 || !overlap(ranges[0]!, ranges[0]!)) return badRequest;
  history.purge(position, ranges[0]!, through);
  return { kind: "erased", count: 0, more: false };
}

/**
 * A position after which no change of the range retains an old value, at any replica. Before it, others may retain more than this
 * one. Null if this history has such a value. Yields after each run.
 */
export function* cleanAfter(
  history: History,
  moves: Moves,
  range: KeyRange,
): Generator<void, Position | null> {
  const { changes, changes: { first } } = history;
  let [after, hasValues] = [changes.oldest, false];
  for (const run of [...changes.runs]) {
    run.each(Math.max(first - run.first, 0), range, (record) => {
      if (hasValues || run.kind(record) === placeholderKind) return;
      if (changes.isErased(run, record)) after = latest(after, run.position(record));
      else {hasValues = run.has(record, hasPrevious) || run.ownsWritten(record) ||
          moves.isForeign(run.key(record));}
    });
    if (hasValues) return null;
    yield;
  }
  return after;
}
