/** The calls on leases. When a lease expires is decided in `expiry.ts`. */
import { CarillonError } from "../../../../core/errors.ts";
import { parsePosition } from "../../../../core/position.ts";
import type { Entry, Txn, Version } from "../../../../services/api.ts";
import { withOutcome } from "../../../../services/call/effects.ts";
import { binaryBytes, binaryString } from "../../../../services/memory/bytes.ts";
import { hasCode } from "../../../util/errors.ts";
import type { Decoded, Encodable } from "../protobuf.ts";
import type { Call } from "./call.ts";
import { etcdError } from "./errors.ts";
import {
  attachedPrefix,
  boundsOf,
  expiredKey,
  extendedKey,
  grantedPrefix,
  keysPrefix,
  leaseId,
  leaseName,
  noBytes,
  renewedPrefix,
  reserveKey,
  type StoredRange,
  timestampOf,
  ttlOf,
  withPrefix,
} from "./layout.ts";
import type * as m from "./messages.ts";
import { type Freshness, linearizable, local, Snapshot } from "./snapshot.ts";

/** In seconds, as in etcd with its default election timeout. */
export const ttlMin = 2;
const ttlMax = 9_000_000_000;
/** The keys that are deleted atomically with their lease: as many as one command can check and delete. */
export const atomicKeysMax = 5_000;
export const atomicKeyBytesMax: number = 512 << 10;
/** A transaction that is forwarded to another node has the limit of the HTTP API. */
export const forwardedKeysMax = 990;
const forwardedReadsMax = 32;
const conflictsMax = 3;

export async function grant(call: Call, request: Decoded<typeof m.GrantRequest>): Promise<m.LeaseResponse> {
  if (request.TTL > ttlMax) throw etcdError("ttlTooLarge");
  const ttl = Math.max(request.TTL, ttlMin);
  const { entropy } = call.facade.options.access;
  const id = request.ID || (BigInt(entropy() >>> 1) << 32n | BigInt(entropy()) | 1n);
  const version = await insertLease(call, grantedPrefix + leaseName(id), ttl);
  if (version === null) throw etcdError("leaseExists");
  return { header: await call.headerAfter(version), ID: id, TTL: ttl };
}

/** Null if the lease exists. */
async function insertLease(call: Call, key: string, ttl: number): Promise<Version | null> {
  const [{ holder }, { leaseReserve }] = [call.session, call.facade];
  const value = { json: { ttl, ...holder.id !== "" && { holder: holder.id } } };
  try {
    const result = await call.kv.insert(key, value, call.options());
    leaseReserve.hadRoom ||= result.ok;
    return result.ok ? result.version : null;
  } catch (error) {
    await leaseReserve.admit(error, holder, 1);
  }
  const result = await call.txn().check(reserveKey, null).check(key, null).put(key, value).commit(
    call.options(),
  );
  return result.ok ? result.position : null;
}

/** Idempotent. */
export async function renew(call: Call, id: bigint): Promise<m.LeaseResponse> {
  const name = leaseName(id);
  for (let freshness = local;; freshness = linearizable) {
    const { entry, position } = await call.kv.read(grantedPrefix + name, { ...freshness, ...call.options() });
    const ttl = ttlOf(entry);
    if (ttl > 0) {
      const result = await call.txn().check(grantedPrefix + name, entry).put(renewedPrefix + name, noBytes)
        .commit(call.options());
      if (result.ok) return { header: await call.headerAfter(result.position), ID: id, TTL: ttl };
    } else if (freshness === linearizable) {
      return { header: await call.headerAfter(position), ID: id, TTL: 0 };
    }
  }
}

/** The entries whose latest write starts the TTL. */
async function timersOf(snapshot: Snapshot, id: bigint): Promise<[key: string, entry: Entry | null][]> {
  const timers: [string, Entry | null][] = [];
  for (const key of [grantedPrefix + leaseName(id), renewedPrefix + leaseName(id), extendedKey]) {
    timers.push([key, await snapshot.get(key)]);
  }
  return timers;
}

export async function timeToLive(
  call: Call,
  { ID, keys: wantsKeys }: Decoded<typeof m.TimeToLiveRequest>,
): Promise<Encodable<Decoded<typeof m.TimeToLiveResponse>>> {
  const snapshot = new Snapshot(call, linearizable);
  const timers = await timersOf(snapshot, ID);
  const [header, ttl] = [await snapshot.header(), ttlOf(timers[0]![1])];
  if (ttl === 0) return { header, ID, TTL: -1 };
  const startedAt = Math.max(...timers.map(([, entry]) => entry === null ? 0 : timestampOf(entry.version)));
  const elapsed = Math.max(0, call.facade.options.access.time().steady - startedAt) / 1e6;
  const keys: Uint8Array[] = [];
  const noted = wantsKeys ? await notedKeys(snapshot, ID) : [];
  for await (const { key, isAttached } of attachments(call, snapshot, ID, noted)) {
    if (isAttached) keys.push(binaryBytes(key));
  }
  return { header, ID, TTL: Math.max(0, Math.floor(ttl - elapsed)), grantedTTL: ttl, keys };
}

export async function listLeases(call: Call): Promise<Decoded<typeof m.LeasesResponse>> {
  const snapshot = new Snapshot(call, linearizable);
  const leases: { readonly ID: bigint }[] = [];
  for await (const entry of snapshot.list(withPrefix(grantedPrefix))) {
    if (ttlOf(entry) > 0) leases.push({ ID: leaseId(entry.key.slice(grantedPrefix.length)) });
  }
  return { header: await snapshot.header(), leases };
}

/** The keys that have the lease, or have had it. */
async function notedKeys(snapshot: Snapshot, id: bigint, limit = Infinity, from?: string): Promise<string[]> {
  const prefix = attachedPrefix(id);
  const keys: string[] = [];
  for await (const note of snapshot.list({ ...withPrefix(prefix), from: from ?? prefix }, { limit })) {
    keys.push(binaryString(note.keyBytes, prefix.length));
  }
  return keys;
}

interface Attachment {
  readonly key: string;
  readonly version: Version | null;
  readonly isAttached: boolean;
}

async function* attachments(
  { facade }: Call,
  snapshot: Snapshot,
  id: bigint,
  keys: readonly string[],
): AsyncGenerator<Attachment> {
  const width = facade.hasReplica ? 1 : forwardedReadsMax;
  for (let at = 0; at < keys.length; at += width) {
    yield* await Promise.all(
      keys.slice(at, at + width).map(async (key) => {
        const entry = await snapshot.get(keysPrefix + key).catch((error: unknown) => {
          throw hasCode(error, "forbidden") ? foreignKeys() : error;
        });
        return {
          key,
          version: entry?.version ?? null,
          isAttached: entry !== null && snapshot.keyValueOf(entry).lease === id,
        };
      }),
    );
  }
}

/**
 * Deletes a lease and its keys in one transaction. If they are too many for that, or keep changing, the lease ends
 * first, so that it gets no more. Any node's expiry then completes the deletion, should this call fail.
 *
 * `unrenewedSince`: for an expiry, which does nothing if the lease was renewed after this position. Returns null then,
 * or if there is no such lease.
 */
export async function revoke(call: Call, id: bigint, unrenewedSince?: Version): Promise<Version | null> {
  const progress = { hasEnded: false };
  try {
    return await revokeInSteps(call, id, unrenewedSince, progress);
  } catch (error) {
    throw progress.hasEnded && error instanceof CarillonError ? withOutcome(error, "applied") : error;
  }
}

async function revokeInSteps(
  call: Call,
  id: bigint,
  unrenewedSince: Version | undefined,
  progress: { hasEnded: boolean },
): Promise<Version | null> {
  const [grantedKey, notes] = [grantedPrefix + leaseName(id), withPrefix(attachedPrefix(id))];
  const keysMax = call.facade.hasReplica ? atomicKeysMax : forwardedKeysMax;
  let freshness: Freshness = linearizable;
  for (let conflicts = 0, isPruned = false;;) {
    const { hasEnded } = progress;
    const snapshot = new Snapshot(call, freshness);
    const granted = await snapshot.get(grantedKey);
    const isLive = ttlOf(granted) > 0;
    // A lease that is live again is a new one with the same id.
    if (granted === null || hasEnded && isLive) return hasEnded ? snapshot.position : null;
    const txn = call.txn().check(grantedKey, granted);
    if (unrenewedSince !== undefined && isLive) {
      for (const [key, entry] of await timersOf(snapshot, id)) {
        if (entry !== null && entry.version > unrenewedSince) return null;
        txn.check(key, entry);
      }
      // A full disk refuses keep-alives, but not deletions. This put makes it refuse expiry too.
      txn.put(expiredKey, noBytes);
    }
    const { batch, end } = await batchOf(snapshot, id, notes.from, keysMax);
    if (isLive && end !== notes.to && !isPruned) {
      await prune(call, id, keysMax);
      [isPruned, freshness] = [true, linearizable];
      continue;
    }
    const endsFirst = isLive && (end !== notes.to || conflicts >= conflictsMax);
    const isLast = !endsFirst && end === notes.to;
    if (endsFirst) {
      await authorizeEnd(call, snapshot, id, txn);
      txn.put(grantedKey, { json: { ttl: 0 } });
    } else if (isLast && conflicts < conflictsMax) {
      const [attached, spared]: [string[], string[]] = [[], []];
      for await (const { key, version, isAttached } of attachments(call, snapshot, id, batch)) {
        if (version !== null) (isAttached ? attached : spared).push(key);
      }
      authorizeKeys(call, snapshot, id, txn, attached);
      txn.etcd(grantedKey, {
        name: "revoke",
        lease: leaseName(id),
        since: parsePosition(snapshot.position)!,
        spared,
      });
    } else {
      for await (const { key, version, isAttached } of attachments(call, snapshot, id, batch)) {
        txn.check(binaryBytes(keysPrefix + key), version);
        if (isAttached) txn.delete(binaryBytes(keysPrefix + key));
      }
      const covered = boundsOf({ from: notes.from, to: end });
      txn.checkRange(covered, snapshot.position).deleteRange(covered);
    }
    if (isLast) txn.delete(grantedKey).delete(renewedPrefix + leaseName(id));
    const { ok, position } = await txn.commit(call.options());
    if (ok && isLast) return position;
    if (ok) progress.hasEnded = true;
    else conflicts++;
    freshness = { consistency: "session", after: position };
  }
}

/** As many noted keys as one command may name, from the note `from` up to the note `end`. */
async function batchOf(
  snapshot: Snapshot,
  id: bigint,
  from: string,
  keysMax: number,
): Promise<{ readonly batch: readonly string[]; readonly end: string }> {
  const notes = withPrefix(attachedPrefix(id));
  const batch = await notedKeys(snapshot, id, keysMax + 1, from);
  let bytes = 0;
  const excess = batch.findIndex((key, at) => at === keysMax || (bytes += key.length) > atomicKeyBytesMax);
  return { batch, end: excess === -1 ? notes.to : notes.from + batch.splice(excess)[0] };
}

/** Deletes the notes that range deletions have left behind, unless the lease turns out to have too many keys anyway. */
async function prune(call: Call, id: bigint, keysMax: number): Promise<void> {
  const notes = withPrefix(attachedPrefix(id));
  for (let [from, attached] = [notes.from, 0]; from !== notes.to && attached <= keysMax;) {
    const snapshot = new Snapshot(call, local);
    const { batch, end } = await batchOf(snapshot, id, from, keysMax);
    let stale: Attachment[] = [];
    for await (const one of attachments(call, snapshot, id, batch)) {
      if (one.isAttached) attached++;
      else stale.push(one);
    }
    while (stale.length > 0) {
      const txn = call.txn();
      for (const { key, version } of stale) {
        txn.check(binaryBytes(keysPrefix + key), version).delete(binaryBytes(notes.from + key));
      }
      const result = await txn.commit(call.options());
      const changed = new Set(result.ok ? stale.keys() : result.failed.map(({ check }) => check));
      stale = stale.filter((_, at) => !changed.has(at));
    }
    from = end;
  }
}

/** Expiry deletes the keys of an ended lease with the node's rights, so the caller must be allowed to delete them all. */
async function authorizeEnd(call: Call, snapshot: Snapshot, id: bigint, txn: Txn): Promise<void> {
  if (!mayWrite(call, [withPrefix(keysPrefix)])) {
    authorizeKeys(call, snapshot, id, txn, await notedKeys(snapshot, id));
  }
}

/** Unless the caller may write every key, the lease must not get others before the commit. */
function authorizeKeys(call: Call, snapshot: Snapshot, id: bigint, txn: Txn, keys: readonly string[]): void {
  if (mayWrite(call, [withPrefix(keysPrefix)])) return;
  if (!mayWrite(call, keys.map((key) => ({ from: keysPrefix + key, to: `${keysPrefix}${key}\0` })))) {
    throw foreignKeys();
  }
  txn.checkRange(boundsOf(withPrefix(attachedPrefix(id))), snapshot.position);
}

function mayWrite(call: Call, ranges: readonly StoredRange[]): boolean {
  try {
    call.authorize(ranges.map((range) => ({ resource: "keys", right: "write", ...range })));
    return true;
  } catch (error) {
    if (hasCode(error, "forbidden")) return false;
    throw error;
  }
}

/** Unlike the usual error, it does not name the key, which the caller has not sent. */
function foreignKeys(): CarillonError {
  return new CarillonError(
    "forbidden",
    "Cannot use this lease: some of its keys are outside the caller's grants",
  );
}
