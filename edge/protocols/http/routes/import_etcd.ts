/**
 * Keeps etcd's keys in order when they are imported: among each other, and behind the holders of the store's own locks.
 */
import { CarillonError } from "../../../../core/errors.ts";
import { parsePosition } from "../../../../core/position.ts";
import type { CallOptions, Entry } from "../../../../services/api.ts";
import {
  counterKey,
  decodeCounter,
  encodeCounter,
  jumpFrom,
  type Metadata,
  metadataOf,
  typeOf,
} from "../../../../services/machines/kv/etcd_layout.ts";
import { binaryBytes, binaryString } from "../../../../services/memory/bytes.ts";
import type { Service } from "../../../access/service.ts";
import type { NewEntry } from "../../../formats/entries.ts";
import { sourceMetadata } from "../../../formats/etcd_entries.ts";

const grants = { prefix: "etcd/leases/granted/", limit: 1, keysOnly: true } as const;
/** The keys beside an imported one that are searched for a holder. If there are more, it is assumed to have one. */
const siblingsMax = 256;
const concurrentLocks = 32;
const slash = 0x2f;

/**
 * The oldest key below a lock's name holds it, so an imported one would take the lock from a client of this store. Beside
 * keys with granted leases, it is therefore written as by a put: it is new, or as old as the key that it replaces. A copy
 * brings its leases last, so its own keys do not count. Returns the content types that differ.
 */
export async function behindHolders(
  { kv }: Service,
  entries: readonly NewEntry[],
  options: () => CallOptions,
): Promise<ReadonlyMap<NewEntry, string>> {
  const leased = entries.filter((entry) => sourceMetadata(entry)?.lease);
  const types = new Map<NewEntry, string>();
  const setCreation = (entry: NewEntry, create: number): void =>
    void types.set(entry, typeOf({ ...sourceMetadata(entry)!, create }));
  try {
    if (leased.length === 0 || (await kv.scan({ ...grants, ...options() })).entries.length === 0) {
      return types;
    }
    const counter = decodeCounter((await kv.get(counterKey, options()))?.bytes() ?? new Uint8Array());
    const metadata = ({ type, version }: Entry): Metadata =>
      metadataOf(type, parsePosition(version)!.major, counter);
    const locks = new Map<string, NewEntry[]>();
    for (const entry of leased) {
      const name = binaryString(entry.key.subarray(0, entry.key.lastIndexOf(slash) + 1));
      if (!locks.has(name)) locks.set(name, []);
      locks.get(name)!.push(entry);
    }
    const pending = locks.entries();
    await Promise.all(Array.from({ length: concurrentLocks }, async () => {
      for (const [name, imported] of pending) {
        const page = await kv.scan({ prefix: binaryBytes(name), limit: siblingsMax, ...options() });
        const leases = new Set(page.entries.flatMap((entry) => metadata(entry).lease || []));
        const granted = await kv.getMany([...leases].map((lease) => grants.prefix + lease), options());
        if (page.cursor === null && granted.every((grant) => grant === null)) continue;
        for (let from = 0; from < imported.length; from += siblingsMax) {
          const some = imported.slice(from, from + siblingsMax);
          const existing = await kv.getMany(some.map(({ key }) => key), options());
          existing.forEach((entry, at) =>
            setCreation(some[at]!, entry === null ? 0 : metadata(entry).create)
          );
        }
      }
    }));
  } catch (error) {
    if (!(error instanceof CarillonError) || error.code !== "forbidden") throw error;
    for (const entry of leased) setCreation(entry, 0);
  }
  return types;
}

/**
 * A key's revisions are capped at the one that its write gets, and all keys that are written before the counting begins get
 * the same. Either would lose their order. `created`: the highest creation revision among the keys.
 */
export async function countAbove(
  service: Service,
  created: number,
  options: () => CallOptions,
): Promise<void> {
  try {
    const entry = await service.kv.get(counterKey, options());
    // Without a counter, the revisions of these keys will be their timestamps.
    if (entry === null) return;
    const counter = decodeCounter(entry.bytes());
    if (counter === null && created === 0) return;
    if (counter?.writtenAt !== parsePosition(entry.version)!.major) {
      await begin(service, jumpFrom(Math.max(counter?.revision ?? 0, created)), options);
    } else if (counter.revision < created) {
      await service.kv.put(counterKey, encodeCounter({ ...counter, revision: created }), options());
    }
  } catch (error) {
    // A caller with a right on only some of etcd's keys must not compact the history of the others.
    if (!(error instanceof CarillonError) || error.code !== "forbidden") throw error;
  }
}

async function begin(service: Service, origin: number, options: () => CallOptions): Promise<void> {
  const { ok } = await service.txn().etcd(counterKey, { name: "begin", origin }).commit(options());
  if (ok) return;
  throw new CarillonError(
    "overloaded",
    "Cannot import etcd's keys: an undecided transaction holds some; none was written, so try again",
    { retryable: true, retryAfterMs: 100 },
  );
}
