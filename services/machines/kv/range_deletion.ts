/** Deletes the entries of a range. */
import { comparePositions, type Position } from "../../../core/position.ts";
import type { Reader } from "../../memory/bytes.ts";
import { type KeyRange, overlap } from "../keys.ts";
import { badRequest } from "../machine.ts";
import { readRanges } from "./command.ts";
import type { Entries } from "./entries.ts";
import { etcdKeys } from "./etcd_layout.ts";
import type { KvMachine } from "./machine.ts";
import type { KvResult } from "./outcome.ts";

/** Bounds the deletions of one command, so that it does not block others. */
export const erasedPerCommand = 10_000;
const keysPerPage = 1_000;

export function applyErase(kv: KvMachine, position: Position, reader: Reader): KvResult {
  reader.skip(1);
  const ranges = readRanges(reader);
  if (ranges === null) return badRequest;
  if (ranges.some((range) => kv.moves.leftOf(range) !== null)) return { kind: "moved" };
  let count = 0;
  for (const { from, to } of ranges) count += kv.eraseRange(position, from, to, erasedPerCommand - count);
  kv.publish();
  return { kind: "erased", count, more: count === erasedPerCommand };
}

/** A command that finds no such entry leaves the history alone, since a late one may meet the next user of the range. */
export function applyPurgeEntries(
  kv: KvMachine,
  entries: Entries,
  position: Position,
  reader: Reader,
): KvResult {
  reader.skip(1);
  const through = reader.position();
  const [range, other] = readRanges(reader) ?? [];
  if (range === undefined || other !== undefined || !overlap(range, range)) return badRequest;
  if (kv.moves.leftOf(range) !== null) return { kind: "moved" };
  const { index } = entries;
  const found: string[] = [];
  index.walk(range.from, range.to, false, () => {
    if (comparePositions(index.version, through) <= 0) found.push(index.key);
    return found.length < erasedPerCommand;
  });
  const keys = found.filter((key) => !kv.revisions.concerns(key) || kv.revisions.beforeErase(position, key));
  if (keys.length > 0) kv.history.purgeEntries(entries, position, range, keys);
  return { kind: "erased", count: keys.length, more: found.length === erasedPerCommand };
}

/** Does not list the keys, since a transaction's range may have millions. Returns how many it has deleted: the first `limit` at most. */
export function eraseRange(
  kv: KvMachine,
  entries: Entries,
  position: Position,
  { from, to }: KeyRange,
  limit: number,
): number {
  if (kv.revisions.isBlank || !overlap({ from, to }, etcdKeys)) {
    return entries.index.removeRange(from, to, limit, (key, at, length) => {
      kv.history.noteDeletion(entries, position, key, at, length);
      entries.release();
    });
  }
  // The deletion of one of etcd's keys may write its counter.
  for (let count = 0;;) {
    const keys = kv.keys({ from, to }, Math.min(keysPerPage, limit - count));
    for (const key of keys) kv.erase(position, key);
    count += keys.length;
    if (keys.length < keysPerPage) return count;
    from = `${keys.at(-1)}\0`;
  }
}
