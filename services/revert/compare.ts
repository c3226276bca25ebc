/**
 * Finds what a revert must change in one group, at a replica. It compares the versions in the index at two positions, and
 * loads only the values of keys that have been written in between.
 */
import type { GroupId, Micros } from "../../core/ids.ts";
import { comparePositions, formatPosition, type Position } from "../../core/position.ts";
import type { CallOptions, Entry, RevertedKey, Version } from "../api.ts";
import type { Context } from "../call/context.ts";
import { parseAfter } from "../call/arguments/parse.ts";
import { partitionsOf } from "../call/partitions.ts";
import { type PeerCall, peerCall } from "../call/peers/operations.ts";
import { keysMoving } from "../call/peers/redirects.ts";
import { passed } from "../call/ready.ts";
import { arrived } from "../kv/arrived.ts";
import { firstChange } from "../kv/before_move.ts";
import { KvStore } from "../kv/kv.ts";
import { readFormer, traceMoves } from "../kv/moved_past.ts";
import type { OwnedKeys } from "../kv/owned_keys.ts";
import { checkOwner } from "../kv/owner.ts";
import { scanGroup } from "../kv/scan.ts";
import type { Share } from "../kv/shares.ts";
import { type KeyRange, overlap } from "../machines/keys.ts";
import { keysPrefix, unstamped } from "../machines/kv/etcd_layout.ts";
import { compactedError } from "../machines/kv/historical_entries.ts";
import type { History } from "../machines/kv/history.ts";
import type { Stored } from "../machines/kv/outcome.ts";
import { Holds } from "../kv/holds.ts";
import { binaryBytes } from "../memory/bytes.ts";
import type { Content } from "../memory/content.ts";
import { type Attachment, EtcdKey } from "./etcd.ts";
import { hasDeadline, lastDeadline } from "./expiry.ts";
import { stepKeysMax } from "./steps.ts";

export interface Plan {
  /** Of its holds. */
  readonly name: string;
  readonly to: Version;
  readonly from: Version;
  /** How far timestamps have leapt since `to`. A TTL does not count that. */
  readonly skipped: Micros;
  /** Without it, 0.5.0 skips the keys of leases that have ended. */
  readonly attaches: true;
  /** The keys whose erasure must wait for it. Absent for a dry run. */
  readonly guarded?: KeyRange | undefined;
}

export interface Difference extends Pick<RevertedKey, "action" | "reason"> {
  /** A binary string. */
  readonly key: string;
  /** What the key has at `from`; null if it does not exist. */
  readonly version: Version | null;
  /** The value to write, and when it expires. */
  readonly content?: Content;
  readonly deadline?: Micros | null;
  /** When the entry with `version` expires. */
  readonly expires?: Micros;
  readonly attachment?: Attachment;
}

/** What still fits into the transaction. An empty one takes a value of any size. */
export interface Room {
  readonly keys: number;
  readonly bytes: number;
}

export interface Compared {
  readonly differences: readonly Difference[];
  readonly room: Room;
  /** The first key that has not been compared; null if all have. */
  readonly rest: string | null;
  /** The difference at `rest` did not fit. */
  readonly isFull: boolean;
}

interface Part {
  readonly group: GroupId;
  readonly range: Share;
}

/** A key with its entries at `to` and at `from`, without their values. */
interface Pair {
  readonly key: string;
  readonly old: Stored | undefined;
  readonly current: Stored | undefined;
}

export const what = (): string => "revert these keys";

/** One page shows whether the step is full. */
const pageKeys = stepKeysMax + 1;
const pagesPerCall = 20;
const concurrentLoads = 16;
/** An upper bound on what a check and a write take in a command, besides keys and content. */
const operationBytes = 48;

/** Deleting a lock's entry would give the lock two holders, and recreating one would block it. */
const lockEntry = /\.lock\/[0-9a-f]{20}$/;
/** The etcd adapter's records of leases and revisions, which must never go back. See its layout.ts. */
const etcdRecord = /^etcd\/(leases\/|(compacted|counter)$)/;

/** A revert's own writes would evict the history that it reads. A hold outlasts an interruption, so that it can be repeated. */
const holds = new Holds(600_000);

/** Holds the history after `to`. Throws `compacted` if that is too late. */
export const holdCall: PeerCall<Part & Pick<Plan, "name" | "to" | "guarded">, null> = peerCall(
  "revert.hold",
  async (context, { group, range, name, to, guarded }, options) => {
    holds.hold(context, group, name, parseAfter(to), guarded);
    const scan = { ...range, limit: 1, reverse: false, keysOnly: true };
    if ((await scanGroup(context, group, scan, { ...options, at: to })).entries.length > 0) return null;
    if ((await scanGroup(context, group, scan, options)).entries.length === 0) return null;
    await refuseBeforeFirstWrite(context, checkOwner(context, group, range, what()), parseAfter(to), options);
    return null;
  },
);

/** A new or restored cluster reads as empty before its first write, so a revert to that time would delete everything. */
async function refuseBeforeFirstWrite(
  context: Context,
  owned: OwnedKeys,
  to: Position,
  options: CallOptions,
): Promise<void> {
  const trace = await traceMoves(context, owned, to, options);
  const former = trace === null ? [] : await readFormer(context, trace, { at: to }, options);
  const [first] = [context.replicas.kv(owned.group).machine.history, ...former]
    .flatMap(({ firstWrite }) => firstWrite ?? []).sort(comparePositions);
  if (first !== undefined && comparePositions(first, to) > 0) throw compactedError(to, first);
}

/** No key of the share before the result differs between the positions; null if none does. */
export const nextCall: PeerCall<Part & { readonly plan: Plan }, string | null> = peerCall(
  "revert.next",
  async (context, { group, range, plan }, options) => {
    const owned = checkOwner(context, group, range, what());
    const hosted = context.replicas.kv(group);
    const { replica, machine } = hosted;
    await passed(context, replica, parseAfter(plan.from), options, what);
    await arrived(context, hosted, range, options, what);
    if (owned.leftIn(machine) !== null) throw keysMoving(what());
    return firstChanged(machine.history, owned.bounds, plan);
  },
);

export const releaseCall: PeerCall<{ readonly group: GroupId; readonly name: string }, null> = peerCall(
  "revert.release",
  (context, { group, name }) => {
    holds.release(context, group, name);
    return Promise.resolve(null);
  },
);

export const compareCall: PeerCall<Part & { readonly plan: Plan; readonly room: Room }, Compared> = peerCall(
  "revert.compare",
  async (context, { group, range, plan, room }, options) => {
    holds.hold(context, group, plan.name, parseAfter(plan.to), plan.guarded);
    const differences: Difference[] = [];
    let rest: string | null = range.from;
    for (let pages = 0; rest !== null && pages < pagesPerCall; pages++) {
      const page = await changedKeys(context, { group, range: { from: rest, to: range.to } }, plan, options);
      for (let at = 0; at < page.pairs.length; at += concurrentLoads) {
        const pairs = page.pairs.slice(at, at + concurrentLoads);
        for (
          const one of await Promise.all(
            pairs.map((pair) => differenceOf(context, group, pair, plan, options)),
          )
        ) {
          if (one === null) continue;
          const left = roomAfter(room, one);
          const isFull = left === null;
          if (isFull || differences.length === stepKeysMax) {
            return { differences, room, rest: one.key, isFull };
          }
          differences.push(one);
          room = left;
        }
      }
      const { history } = context.replicas.kv(group).machine;
      rest = page.rest && firstChanged(history, { from: page.rest, to: range.to }, plan);
      // Nothing else has to wait for the disk or the network, so other requests get their turn here.
      if (rest !== null) await new Promise<void>((resolve) => void context.after(0, resolve));
    }
    return { differences, room, rest, isFull: false };
  },
);

/** Null if the difference does not fit. A skipped key takes no room. */
function roomAfter(room: Room, one: Difference): Room | null {
  if (one.action === "skipped") return room;
  const left = { keys: room.keys - (one.attachment ? 2 : 1), bytes: room.bytes - sizeOf(one) };
  return left.keys < 0 || left.bytes < 0 && room.keys < stepKeysMax ? null : left;
}

/**
 * Passes over the keys that have not been written since `to`, so that a few changes in a large range take one step. Null if
 * that is all of them. The replica must have passed `from`.
 */
function firstChanged(history: History, range: KeyRange, plan: Plan): string | null {
  const [to, from] = [parseAfter(plan.to), parseAfter(plan.from)];
  const isParked = [...history.changes.held.values()].some(({ position, ranges }) =>
    comparePositions(position, from) <= 0 && ranges.some((one) => overlap(one, range))
  );
  // The next scan waits or fails.
  if (isParked || comparePositions(history.retainedAfter(range), to) > 0) return range.from;
  const unchanged = { ...range };
  // Former owners may have changed these.
  for (const { from } of history.arrivals.after(to, [range])) {
    if (from <= range.from) return range.from;
    if (unchanged.to === null || from < unchanged.to) unchanged.to = from;
  }
  history.changes.each(to, unchanged, (run, record) => unchanged.to = run.key(record));
  return unchanged.to === range.to ? null : unchanged.to;
}

/** The keys with different versions among the first of the range, in order. */
async function changedKeys(
  context: Context,
  { group, range }: Part,
  plan: Plan,
  options: CallOptions,
): Promise<{ readonly pairs: readonly Pair[]; readonly rest: string | null }> {
  const pages: Map<string, Stored>[] = [];
  let end = range.to;
  for (const at of [plan.to, plan.from]) {
    const scan = { from: range.from, to: end, limit: pageKeys, reverse: false, keysOnly: true };
    const { entries, cursor } = await scanGroup(context, group, scan, { ...options, at });
    if (cursor !== null) end = `${entries.at(-1)!.key}\0`;
    pages.push(new Map(entries.map((entry) => [entry.key, entry])));
  }
  const pairs = [...new Set(pages.flatMap((page) => [...page.keys()]))]
    .filter((key) => (end === null || key < end) && !etcdRecord.test(key))
    .sort()
    .map((key) => ({ key, old: pages[0]!.get(key), current: pages[1]!.get(key) }))
    .filter(({ old, current }) => !old || !current || comparePositions(old.version, current.version) !== 0);
  return { pairs, rest: end === range.to ? null : end };
}

/** Null if the key has been written, but is as it was. */
async function differenceOf(
  context: Context,
  group: GroupId,
  pair: Pair,
  plan: Plan,
  options: CallOptions,
): Promise<Difference | null> {
  const { key } = pair;
  const skip = (reason: RevertedKey["reason"] & string): Difference => ({
    key,
    version: null,
    action: "skipped",
    reason,
  });
  if (lockEntry.test(key)) return skip("lock");
  const partitions = partitionsOf(context.orderer.topology);
  const kv = new KvStore(context, partitions);
  const load = (key: string, at: Version): Promise<Entry | null> =>
    kv.get(binaryBytes(key), { ...options, at });
  const isEtcd = key.startsWith(keysPrefix);
  const old = pair.old ? await load(key, plan.to) : null;
  const current = pair.current && (old || isEtcd) ? await load(key, plan.from) : null;
  const { machine } = context.replicas.kv(group);
  const { history, revisions } = machine;
  const etcd = isEtcd ? new EtcdKey(key, old, current, revisions.counter) : null;
  const since = { to: parseAfter(plan.to), skipped: plan.skipped, times: context.times() };
  const deadline = pair.old?.deadline === undefined ? null : lastDeadline(
    history,
    pair.old,
    await firstChange(context, machine, { key, after: since.to }, options),
    since,
  );
  if (old && current && isSame(old, current, etcd) && hasDeadline(history, pair.current!, deadline)) {
    return null;
  }
  if (etcd?.hasNewOwner || etcd?.isReleased) return skip("lease");
  const version = pair.current ? formatPosition(pair.current.version) : null;
  const checked = { key, version, ...pair.current?.deadline && { expires: pair.current.deadline } };
  const absent = (reason: "expired" | "lease"): Difference =>
    version === null ? skip(reason) : { ...checked, action: "deleted" };
  if (!old || deadline !== null && deadline <= Math.max(parseAfter(plan.from).major, context.now())) {
    return absent("expired");
  }
  const content = { type: etcd?.type ?? old.type, bytes: old.bytes() };
  const write: Difference = {
    ...checked,
    action: version === null ? "recreated" : "restored",
    content,
    deadline,
  };
  if (!etcd?.lostGrant) return write;
  if (partitions.groupOf(etcd.lostGrant) !== group) return skip("lease");
  const attachment = etcd.attachment(await load(etcd.lostGrant, plan.from), plan.to);
  return attachment === null ? absent("lease") : { ...write, attachment };
}

function isSame(old: Entry, current: Entry, etcd: EtcdKey | null): boolean {
  const [a, b] = [old.bytes(), current.bytes()];
  return (etcd?.hasSameType ?? unstamped(old.type) === unstamped(current.type)) &&
    a.length === b.length && a.every((byte, at) => byte === b[at]);
}

function sizeOf({ key, content, attachment }: Difference): number {
  const attaching = attachment ? operationBytes + attachment.grant.length + attachment.note.length : 0;
  return attaching + operationBytes + 2 * key.length +
    (content ? content.type.length + content.bytes.byteLength : 0);
}
