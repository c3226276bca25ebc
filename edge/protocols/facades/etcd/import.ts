/**
 * Copies the keys and leases of a running etcd at one revision, and verifies the copy by reading both sides again. It
 * writes through Carillon's own API, because etcd's cannot set the version and creation revision of a key.
 */
import { CarillonError } from "../../../../core/errors.ts";
import { errorFrom, extended } from "../../../../core/reasons.ts";
import type { Carillon } from "../../../../services/api.ts";
import { counterKey, encodeCounter } from "../../../../services/machines/kv/etcd_layout.ts";
import { etcdKeys } from "../../../../services/machines/kv/etcd_layout.ts";
import { binaryBytes, binaryString } from "../../../../services/memory/bytes.ts";
import { binaryText } from "../../../../services/memory/text.ts";
import { SortBuffer } from "../../../backups/restore/etcd_order.ts";
import { withRetries } from "../../../backups/restore/retry.ts";
import { isOverfull, writeEntries } from "../../../backups/restore/write_entries.ts";
import type { NewEntry } from "../../../formats/entries.ts";
import {
  attachedKey,
  compactedKey,
  contentOf,
  grantedPrefix,
  keysPrefix,
  keyValueOf,
  leaseName,
  noBytes,
  storedKey,
  timestampOf,
} from "./layout.ts";
import { ttlMin } from "./leases.ts";
import * as m from "./messages.ts";
import { compareValues } from "./range.ts";
import type { EtcdSource } from "./source.ts";

export interface ImportOptions {
  /** Deletes what the cluster has below etcd's prefix. Otherwise, such data is refused. */
  readonly replace: boolean;
  readonly onProgress: (what: string, bytes: number) => Promise<void>;
}

export interface Imported {
  readonly keys: number;
  readonly leases: number;
  readonly bytes: number;
  /** The revision of etcd that was copied, and its revision afterwards. */
  readonly revision: number;
  readonly latestRevision: number;
}

/** Pages are sized by the values seen so far, because etcd limits them only by the number of keys. */
const pageKeys = { first: 64, max: 2_000 };
const pageBytes = 8 << 20;
const concurrentLeases = 32;
const everything = { key: Uint8Array.of(0), range_end: Uint8Array.of(0) };

export async function importEtcd(
  source: EtcdSource,
  carillon: Carillon,
  options: ImportOptions,
): Promise<Imported> {
  const revision = await currentRevision(source);
  const { entries } = await carillon.kv.scan({ prefix: etcdKeys.from, limit: 2, keysOnly: true });
  const existing = entries.find(({ key }) => key !== counterKey);
  if (existing !== undefined && !options.replace) {
    const why = `the cluster has data below "${etcdKeys.from}", such as ${JSON.stringify(existing.key)}`;
    const remark = "; nothing was written. To delete that data first, add --replace";
    throw errorFrom("check-failed", { action: "import", text: why, remark });
  }
  try {
    if (existing !== undefined) await withRetries(() => carillon.kv.deleteRange({ prefix: etcdKeys.from }));
    // Revisions continue above etcd's.
    const counter = encodeCounter({ revision, writtenAt: 0, first: 0, origin: 0, beganAt: 0 });
    await withRetries(() => carillon.kv.put(counterKey, counter));
    const { keys, bytes, leases } = await copyKeys(source, carillon, revision, options);
    const position = await verify(source, carillon, revision, options);
    // The leases come last, so that none expires during the copy.
    const writer = new BatchWriter(carillon);
    for (const [id, ttl] of await ttlsOf(source, leases)) {
      await writer.add(json(grantedPrefix + leaseName(id), { ttl }));
    }
    // While revisions are timestamps, this makes a client that asks for one of etcd's start over.
    await writer.add(json(compactedKey, timestampOf(position)));
    await writer.flush();
    return { keys, leases: leases.size, bytes, revision, latestRevision: await currentRevision(source) };
  } catch (cause) {
    if (!(cause instanceof CarillonError)) throw cause;
    const remedy = cause.code === "too-large" && !("fullNode" in cause.facts || "quota" in cause.facts)
      ? " (a value needs store.valueKb = 1536 on every node)"
      : "";
    throw extended(cause, {
      remark: `${remedy}. The copy is incomplete; repeat it with --replace`,
      next: "carillon etcd import --help",
    }, { outcome: "applied", retryable: false });
  }
}

async function currentRevision(source: EtcdSource): Promise<number> {
  const request = { ...everything, count_only: true };
  return (await source.call("KV/Range", [m.RangeRequest, m.RangeResponse], request)).header!.revision;
}

async function* keysAt(source: EtcdSource, revision: number): AsyncGenerator<m.KeyValue> {
  for (let key: Uint8Array = everything.key, limit = pageKeys.first;;) {
    const request = { ...everything, key, limit, revision };
    const { kvs, more } = await source.call("KV/Range", [m.RangeRequest, m.RangeResponse], request);
    yield* kvs;
    if (!more) return;
    key = binaryBytes(`${binaryString(kvs.at(-1)!.key)}\0`);
    const average = kvs.reduce((sum, { value }) => sum + value.length, 1) / kvs.length;
    limit = Math.ceil(Math.min(pageKeys.max, 2 * limit, pageBytes / average));
  }
}

async function copyKeys(
  source: EtcdSource,
  carillon: Carillon,
  revision: number,
  { onProgress }: ImportOptions,
): Promise<{ readonly keys: number; readonly bytes: number; readonly leases: Set<bigint> }> {
  const writer = new BatchWriter(carillon);
  const leases = new Set<bigint>();
  const held = new SortBuffer<NewEntry>();
  const release = async (): Promise<void> => {
    for (const entry of held.take()) await writer.add(entry);
  };
  let [keys, bytes] = [0, 0];
  for await (const kv of keysAt(source, revision)) {
    held.add(
      { key: binaryBytes(storedKey(kv.key)), ...contentOf(kv) },
      kv.mod_revision,
      kv.key.length + kv.value.length,
    );
    if (held.isFull) await release();
    if (kv.lease !== 0n) {
      leases.add(kv.lease);
      await writer.add({ key: attachedKey(kv.lease, kv.key), type: "", bytes: noBytes });
    }
    await onProgress(`${++keys} keys copied`, bytes += kv.value.length);
  }
  await release();
  await writer.flush();
  return { keys, bytes, leases };
}

/** Compares everything but `mod_revision`. Returns a position that is after the copy. */
async function verify(
  source: EtcdSource,
  carillon: Carillon,
  revision: number,
  { onProgress }: ImportOptions,
): Promise<string> {
  const { position } = await carillon.kv.read(compactedKey);
  const copies = carillon.kv.list({ prefix: keysPrefix, live: true })[Symbol.asyncIterator]();
  const differs = ({ key }: m.KeyValue): CarillonError => {
    const name = JSON.stringify(binaryText(binaryString(key)));
    return new CarillonError(
      "corrupt",
      `Cannot verify the copy: key ${name} differs; is a client writing to Carillon?`,
    );
  };
  let [keys, bytes] = [0, 0];
  for await (const kv of keysAt(source, revision)) {
    const { done, value: entry } = await copies.next();
    const copy = done ? null : keyValueOf(entry, null);
    const fields = ["key", "value", "version", "create_revision", "lease"] as const;
    if (copy === null || fields.some((field) => compareValues(kv[field], copy[field]) !== 0)) {
      throw differs(kv);
    }
    await onProgress(`${++keys} keys verified`, bytes += kv.value.length);
  }
  const extra = await copies.next();
  if (!extra.done) throw differs(keyValueOf(extra.value, null));
  return position;
}

/** Adds the leases without keys to `leases`. One that has ended since the revision gets the shortest TTL. */
async function ttlsOf(source: EtcdSource, leases: Set<bigint>): Promise<Map<bigint, number>> {
  for (const { ID } of (await source.call("Lease/LeaseLeases", [m.Empty, m.LeasesResponse], {})).leases) {
    leases.add(ID);
  }
  const ttls = new Map<bigint, number>();
  const waiting = [...leases];
  await Promise.all(Array.from({ length: concurrentLeases }, async () => {
    for (let ID; (ID = waiting.pop()) !== undefined;) {
      const lease = await source.call("Lease/LeaseTimeToLive", [m.TimeToLiveRequest, m.TimeToLiveResponse], {
        ID,
      });
      ttls.set(ID, Math.max(lease.grantedTTL, ttlMin));
    }
  }));
  return ttls;
}

function json(key: string, value: unknown): NewEntry {
  return { key: binaryBytes(key), type: "application/json", bytes: binaryBytes(JSON.stringify(value)) };
}

class BatchWriter {
  readonly #carillon: Carillon;
  #entries: NewEntry[] = [];
  #bytes = 0;

  constructor(carillon: Carillon) {
    this.#carillon = carillon;
  }

  async add(entry: NewEntry): Promise<void> {
    const size = entry.key.length + entry.type.length + entry.bytes.length;
    if (isOverfull(this.#bytes + size, this.#entries.length + 1)) await this.flush();
    this.#entries.push(entry);
    this.#bytes += size;
  }

  async flush(): Promise<void> {
    if (this.#entries.length > 0) await writeEntries(this.#carillon, this.#entries, { keep: false });
    [this.#entries, this.#bytes] = [[], 0];
  }
}
