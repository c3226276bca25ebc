/** Deletes the entries of a range without listing their keys, since a transaction's range may have millions. */
import type { Position } from "../../../core/position.ts";
import { type KeyRange, overlap } from "../keys.ts";
import type { Entries } from "./entries.ts";
import { etcdKeys } from "./etcd_layout.ts";
import type { KvMachine } from "./machine.ts";

const keysPerPage = 1_000;

/** Returns how many it has deleted: the first `limit` at most. */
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
