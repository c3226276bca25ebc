/** etcd's keys get new modification revisions as they are written, so a copy writes them in the order of their old ones. */
import { parsePosition } from "../../../core/position.ts";
import {
  type Counter,
  counterKey,
  decodeCounter,
  etcdKeys,
  keysPrefix,
} from "../../../services/machines/kv/etcd_layout.ts";
import { binaryString } from "../../../services/memory/bytes.ts";
import { hasPrefix, withCreation } from "../../formats/etcd_entries.ts";
import type { SavedEntry } from "../file/content.ts";
import { isOverfull } from "./write_entries.ts";

/** More is sorted in several runs, between which only the order of creation is kept. */
const heldBytesMax = 512 << 20;
const itemOverheadBytes = 400;
/** Anything else below `etcd/` is not the adapter's. */
const leasesPrefix = `${etcdKeys.from}leases/`;

export class SortBuffer<T> {
  #held: { readonly item: T; readonly rank: number }[] = [];
  #bytes = 0;

  get isFull(): boolean {
    return this.#bytes >= heldBytesMax;
  }

  add(item: T, rank: number, bytes: number): void {
    this.#held.push({ item, rank });
    this.#bytes += bytes + itemOverheadBytes;
  }

  /** Removes all items, and returns them by rank. */
  take(): readonly T[] {
    const held = this.#held;
    [this.#held, this.#bytes] = [[], 0];
    return held.sort((a, b) => a.rank - b.rank).map(({ item }) => item);
  }
}

/** Orders the etcd entries of a backup: the counter, the keys, and last the leases, which must not expire without their keys. */
export class EtcdOrder {
  readonly #keys = new SortBuffer<SavedEntry>();
  readonly #leases = new SortBuffer<SavedEntry>();
  #counterEntry: SavedEntry[] = [];
  /** Null unless the source counted. */
  #counter: Counter | null = null;

  /** Returns the other entries. */
  hold(entries: readonly SavedEntry[]): readonly SavedEntry[] {
    return entries.filter((entry) => !hasPrefix(entry.key, etcdKeys.from) || !this.#holds(entry));
  }

  /** The batches that are due. Each must be written before the next. */
  *release(isLast: boolean): Generator<readonly SavedEntry[]> {
    if (!isLast && !this.#keys.isFull) return;
    yield* batchesOf(this.#counterEntry.splice(0));
    yield* batchesOf(this.#keys.take().map((entry) => withCreation(entry, this.#counter)));
    if (isLast) yield* batchesOf(this.#leases.take());
  }

  #holds(saved: SavedEntry): boolean {
    // A view would keep its whole block in memory.
    const entry = { ...saved, key: new Uint8Array(saved.key), bytes: new Uint8Array(saved.bytes) };
    const [key, writtenAt] = [binaryString(entry.key), parsePosition(entry.version)?.major ?? 0];
    if (key.startsWith(keysPrefix)) this.#keys.add(entry, writtenAt, sizeOf(entry));
    else if (key.startsWith(leasesPrefix)) {
      this.#leases.add(entry, key.startsWith(`${leasesPrefix}attached/`) ? 0 : 1, 0);
    } else if (key !== counterKey) return false;
    else {
      const counter = decodeCounter(entry.bytes);
      [this.#counterEntry, this.#counter] = [
        [...this.#counterEntry, entry],
        counter?.writtenAt === writtenAt ? counter : null,
      ];
    }
    return true;
  }
}

function* batchesOf(entries: readonly SavedEntry[]): Generator<readonly SavedEntry[]> {
  let [batch, bytes]: [SavedEntry[], number] = [[], 0];
  for (const entry of entries) {
    if (batch.length > 0 && isOverfull(bytes + sizeOf(entry), batch.length + 1)) {
      yield batch;
      [batch, bytes] = [[], 0];
    }
    batch.push(entry);
    bytes += sizeOf(entry);
  }
  if (batch.length > 0) yield batch;
}

function sizeOf({ key, type, bytes }: SavedEntry): number {
  return key.byteLength + type.length + bytes.byteLength;
}
