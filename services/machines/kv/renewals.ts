/**
 * The recent renewals of a KV machine: extensions of a TTL, and the keep-alives of etcd's leases. They come without end,
 * so they have a small log of their own, in memory, and evict nothing else. A read at a position before that log shows a
 * later deadline and may lack the key of a keep-alive, and a watch from there skips those keep-alives.
 */
import type { Position } from "../../../core/position.ts";
import { compareBinary, Reader } from "../../memory/bytes.ts";
import { readType } from "../../memory/content.ts";
import { type KeyRange, overlap, prefixEnd } from "../keys.ts";
import { type Entries, keyAt as itemKeyAt, noBytes } from "./entries.ts";
import { RecordLog } from "./record_log.ts";
import type { Run } from "./run.ts";

const prefixes = ["etcd/leases/renewed/", "etcd/leases/extended"];
export const keepAliveRanges: readonly KeyRange[] = prefixes.map((from) => ({ from, to: prefixEnd(from) }));

/**
 * Whether a put without a TTL only gives a lease's empty entry a new version. `entry` is at its key, which the index has
 * just found.
 */
export function isKeepAlive({ index, files }: Entries, entry: Reader, keyLength: number): boolean {
  const { bytes, at, left } = entry;
  return left === keyLength + 1 &&
    prefixes.some((prefix) => compareBinary(bytes, at, Math.min(keyLength, prefix.length), prefix) === 0) &&
    files.size(index.address) === itemKeyAt + left && index.deadline === null;
}

export function mayHaveKeepAlives(range: KeyRange): boolean {
  return keepAliveRanges.some((one) => overlap(one, range));
}

/** A keep-alive has no item. Its record has the code of its type in place of an address. */
export function keepAliveContent(
  run: Run,
  record: number,
): { readonly type: string; readonly bytes: Uint8Array } {
  return { type: readType(new Reader().reset(Uint8Array.of(run.written(record)))), bytes: noBytes };
}

export class Renewals extends RecordLog {
  /** `flags`: see `RecordLog.add`. The index must have just found the key. */
  note(flags: number, position: Position, entry: Reader, keyLength: number, entries: Entries): void {
    const { bytes, at, left } = entry;
    this.add(flags, position, bytes, at, keyLength, entries, null);
    const run = this.open!;
    if (left > keyLength) run.addresses[2 * run.count - 2] = bytes[at + keyLength]!;
  }

  evictDownTo(indexBytes: number): void {
    while (this.indexBytes > indexBytes && this.first + 1 < this.end) this.shift();
  }
}
