/**
 * The part of etcd's data that the replicas interpret; edge/protocols/facades/etcd/layout.ts lists all of it.
 *
 *   type of a key: application/x-etcd;v=1;version=N[;create=N][;lease=ID][;etcd-rev=N]
 *   counter:       revision u53 · writtenAt u53 · first u53 · origin u53 · beganAt u53
 */
import type { Micros } from "../../../core/ids.ts";
import { Reader, Writer } from "../../memory/bytes.ts";

export const counterKey = "etcd/counter";
export const keysPrefix = "etcd/keys/";
export const storedKeys = { from: keysPrefix, to: "etcd/keys0" } as const;
export const etcdKeys = { from: "etcd/", to: "etcd0" } as const;
export const compactedKey = "etcd/compacted";
export const leasesPrefix = "etcd/leases/";
export const attachmentsPrefix = "etcd/leases/attached/";
export const grantedPrefix = "etcd/leases/granted/";
export const renewedPrefix = "etcd/leases/renewed/";
export const extendedKey = "etcd/leases/extended";
export const expiredKey = "etcd/leases/expired";
/** It is never written. See `usesLeaseReserve`. */
export const reserveKey = "etcd/leases/reserve";

/** The adapter marks such a transaction with a check, which reaches any replica and changes nothing there. */
export function usesLeaseReserve(operations: readonly { readonly key: string }[]): boolean {
  return operations.some(({ key }) => key === reserveKey);
}

/** Whether the adapter writes this key to renew or expire a lease, or to compact. */
export function isHousekeeping(key: string, exists: (key: string) => boolean): boolean {
  return key === compactedKey || key === extendedKey || key === expiredKey ||
    key.startsWith(renewedPrefix) && exists(grantedPrefix + key.slice(renewedPrefix.length));
}

/** Leases are named by 16 hexadecimal digits. */
export function attachedPrefixOf(lease: string): string {
  return `${attachmentsPrefix}${lease}/`;
}

export interface Origin {
  /** The revision at which counting began. It equals `beganAt` in a store whose earlier revisions were timestamps. */
  readonly origin: number;
  readonly beganAt: Micros;
}

export interface Counter extends Origin {
  readonly revision: number;
  /** The timestamp of the entry's version. It tells the counter from a copy, such as a restored one. */
  readonly writtenAt: Micros;
  /** Every revision from this one on has existed. */
  readonly first: number;
}

export const counterBytes = 35;

/** How far revisions jump after a restore, to pass all that clients may hold from the lost history. */
export const revisionGap = 1_000_000_000;
/** No jump goes further, so that counting stays exact whatever has been written to the counter. */
export const jumpMax: number = 2 ** 52;

/** The configuration group records the revision whenever it has risen by this much. */
export const recordedStep: number = 10 * revisionGap;
/** How far revisions jump after a loss, which may include jumps and the last update of that record. */
export const lossGap: number = 10 * recordedStep;

export function jumpFrom(revision: number, gap: number = revisionGap): number {
  return Math.min(revision + gap, jumpMax);
}

export function encodeCounter({ revision, writtenAt, first, origin, beganAt }: Counter): Uint8Array {
  return new Writer(counterBytes).u53(revision).u53(writtenAt).u53(first).u53(origin).u53(beganAt).out;
}

/** Null for anything else, which an administrator may have stored under its key. */
export function decodeCounter(bytes: Uint8Array): Counter | null {
  const reader = new Reader().reset(bytes);
  const [revision, writtenAt, first] = [reader.u53(), reader.u53(), reader.u53()];
  const counter = { revision, writtenAt, first, origin: reader.u53(), beganAt: reader.u53() };
  return reader.done ? counter : null;
}

export interface Metadata {
  readonly version: number;
  readonly create: number;
  readonly mod: number;
  /** Empty for none. */
  readonly lease: string;
}

export const etcdType = "application/x-etcd";
const typePattern =
  /^application\/x-etcd;v=1;version=(\d{1,15})(?:;create=(\d{1,16}))?(?:;lease=([0-9a-f]{16}))?$/;
const stampMark = ";etcd-rev=";
/** Leaves room for the stamp in the 255 bytes of a type. */
const unstampedMax = 255 - stampMark.length - 16;

/** A `create` of 0 stands for the revision of the entry. */
export function typeOf({ version, create, lease }: Omit<Metadata, "mod">): string {
  const rest = (create === 0 ? "" : `;create=${create}`) + (lease === "" ? "" : `;lease=${lease}`);
  return `${etcdType};v=1;version=${version}${rest}`;
}

/** Replaces any revision that the type has. */
export function stamped(type: string, revision: number): string {
  return (unstamped(type).slice(0, unstampedMax) || "application/octet-stream") + stampMark + revision;
}

export function unstamped(type: string): string {
  const at = type.lastIndexOf(stampMark);
  return at < 0 ? type : type.slice(0, at);
}

/**
 * `since` is null while revisions are timestamps. An entry that was written through Carillon's own API looks like a new
 * key. One from before the counting may have come from another store, so its revisions are capped at the origin.
 */
export function metadataOf(type: string, writtenAt: Micros, since: Origin | null): Metadata {
  const plain = unstamped(type);
  const [, version = "1", create, lease = ""] = typePattern.exec(plain) ?? [];
  const stamp = Number(type.slice(plain.length + stampMark.length));
  const isCounted = Number.isSafeInteger(stamp) && stamp > 0 && writtenAt > (since?.beganAt ?? 0);
  const mod = isCounted ? stamp : Math.min(writtenAt, since?.origin ?? Infinity);
  return { version: Number(version), create: Math.min(Number(create ?? mod), mod), mod, lease };
}
