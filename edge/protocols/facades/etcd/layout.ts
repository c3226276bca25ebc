/**
 * How etcd's data is stored in ordinary entries, all in one group (docs/design/adapters.md). Keys here are binary strings.
 *
 *   etcd/counter                   the revision; the replicas write it
 *   etcd/keys/KEY                  the value; the content type has the version, revisions and lease
 *   etcd/compacted                 the revision of the last Compact, as JSON
 *   etcd/leases/granted/ID         {"ttl": seconds, "holder"?: id}; the TTL is 0 while it is being revoked in steps
 *   etcd/leases/renewed/ID         empty; rewritten by each keep-alive
 *   etcd/leases/attached/ID/KEY    empty; KEY has the lease, or had it until a range deletion
 *   etcd/leases/extended           empty; rewritten when all leases get their full TTL again
 *   etcd/leases/expired            empty; rewritten by each expiry
 */
import type { Entry, Key, Version } from "../../../../services/api.ts";
import { type KeyRange, prefixEnd } from "../../../../services/machines/keys.ts";
import {
  attachedPrefixOf,
  grantedPrefix,
  keysPrefix,
  metadataOf,
  type Origin,
  typeOf,
  unstamped,
} from "../../../../services/machines/kv/etcd_layout.ts";
import { binaryBytes, binaryString } from "../../../../services/memory/bytes.ts";
import type { KeyValue } from "./messages.ts";

export { keysPrefix };
export {
  compactedKey,
  expiredKey,
  extendedKey,
  grantedPrefix,
  renewedPrefix,
  reserveKey,
} from "../../../../services/machines/kv/etcd_layout.ts";

export const noBytes: Uint8Array = new Uint8Array(0);

export function leaseName(id: bigint): string {
  return BigInt.asUintN(64, id).toString(16).padStart(16, "0");
}

export function leaseId(name: string): bigint {
  return BigInt.asIntN(64, BigInt(`0x${name}`));
}

export function attachedPrefix(id: bigint): string {
  return attachedPrefixOf(leaseName(id));
}

export function attachedKey(id: bigint, key: Uint8Array): Uint8Array {
  return binaryBytes(attachedPrefix(id) + binaryString(key));
}

/** 0 if the lease does not exist, is being revoked, or has an invalid record. */
export function ttlOf(granted: Entry | null): number {
  return granted === null ? 0 : recordedTtl(granted) ?? 0;
}

/** Null if the key or the value is not that of a lease: an administrator or a restore can store anything. */
export function recordedTtl(granted: Entry): number | null {
  if (!/^[0-9a-f]{16}$/.test(granted.key.slice(grantedPrefix.length))) return null;
  return countIn(granted, (json) => (json as { readonly ttl: unknown }).ttl);
}

/** Null unless the entry has a non-negative integer at the selected place. */
export function countIn(entry: Entry, select = (json: unknown): unknown => json): number | null {
  try {
    const value = select(entry.json());
    return typeof value === "number" && Number.isSafeInteger(value) && value >= 0 ? value : null;
  } catch {
    return null;
  }
}

export function storedKey(key: Uint8Array): string {
  return keysPrefix + binaryString(key);
}

/** For a call to the services. ASCII needs no conversion. */
export function asKey(binary: string): Key {
  return /[\x80-\xff]/.test(binary) ? binaryBytes(binary) : binary;
}

export interface Span {
  readonly key: Uint8Array;
  readonly range_end: Uint8Array;
}

export interface StoredRange extends KeyRange {
  readonly to: string;
}

export function withPrefix(prefix: string): StoredRange {
  return { from: prefix, to: prefixEnd(prefix)! };
}

/** An empty `range_end` means one key, and a single zero byte means no end. */
export function storedRange({ key, range_end: end }: Span): StoredRange {
  const from = storedKey(key);
  if (end.length === 0) return { from, to: `${from}\0` };
  const to = end.length === 1 && end[0] === 0 ? prefixEnd(keysPrefix)! : storedKey(end);
  return { from, to: to < from ? from : to };
}

export function boundsOf(
  { from, to }: StoredRange,
): { readonly start: Uint8Array; readonly end: Uint8Array } {
  return { start: binaryBytes(from), end: binaryBytes(to) };
}

/**
 * The timestamp of a position, which is unique within a group and below 2^53, and at least 1. A position with a last byte other than 0 lies just before the command with its timestamp.
 */
export function timestampOf(position: Version): number {
  return Math.max(1, parseInt(position.slice(0, 14), 16) - (position.endsWith("00") ? 0 : 1));
}

/** Empty for none. */
export function optionalLeaseName(id: bigint): string {
  return id === 0n ? "" : leaseName(id);
}

/** A new key cannot know its revision, so a `create_revision` of 0 stands for that of the entry. */
export function contentOf(
  { value, version, create_revision: create, lease }: Omit<KeyValue, "key" | "mod_revision">,
): { readonly bytes: Uint8Array; readonly type: string } {
  return { bytes: value, type: typeOf({ version, create, lease: optionalLeaseName(lease) }) };
}

/** `Revisions.keyValueOf` knows the origin. */
export function keyValueOf(
  entry: Entry,
  origin: Origin | null,
  key = entry.keyBytes.subarray(keysPrefix.length),
): KeyValue {
  const { version, create, mod, lease } = metadataOf(entry.type, timestampOf(entry.version), origin);
  return {
    key,
    create_revision: create,
    mod_revision: mod,
    version,
    value: entry.bytes(),
    lease: lease === "" ? 0n : leaseId(lease),
  };
}

/** Whether the entry is known to have created its key. */
export function isCreation({ type }: Entry): boolean {
  return `${unstamped(type)};`.startsWith(`${typeOf({ version: 1, create: 0, lease: "" })};`);
}
