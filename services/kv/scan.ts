/** Parses a scan, and reads one page of it from one group, in key order. */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { type Position, start } from "../../core/position.ts";
import { reasonOf } from "../../core/reasons.ts";
import type { KvReadOptions, ScanOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { scanBytesOf, type ServiceLimits } from "../limits.ts";
import { executed, readable } from "../call/reads/blocked.ts";
import { keysOf, overlaps, rangeClaim } from "../machines/parking/claims.ts";
import type { Parked } from "../machines/parking/parked.ts";
import { parseCount } from "../call/arguments/parse.ts";
import { ready, within } from "../call/ready.ts";
import { arrived } from "./arrived.ts";
import { parseAt, type Past, scanAt, type Snapshot, waitingFor } from "./at.ts";
import { formatCursor, parseCursor } from "./cursor.ts";
import { type KeyRange, parseBound, prefixEnd } from "../machines/keys.ts";
import type { KvMachine } from "../machines/kv/machine.ts";
import type { Stored } from "../machines/kv/outcome.ts";
import { bytesOf, type Entries, mergedPage } from "./merged_page.ts";
import { needsTrace, readFormer, type Trace, traceMoves } from "./moved_past.ts";
import type { OwnedKeys } from "./owned_keys.ts";
import { checkOwner, redirect } from "./owner.ts";
import type { Share } from "./shares.ts";

const what = (): string => "scan";

export interface Scan extends Share {
  readonly limit: number;
  readonly reverse: boolean;
  readonly keysOnly: boolean;
  /** The page ends once it has this size. Default: the limit for all pages. */
  readonly bytes?: number;
}

/**
 * The keys that match prefix, start, end and cursor together. Throws `bad-key`, `bad-cursor`, `bad-request`
 * or `too-large`.
 */
export function parseScan(options: ScanOptions | undefined, limits: ServiceLimits): Scan {
  const bound = (key: string | Uint8Array) => parseBound(key, limits.keyBytesMax);
  const reverse = flag(options?.reverse, "reverse");
  let from = options?.start === undefined ? "" : bound(options.start);
  let to = options?.end === undefined ? null : bound(options.end);
  if (options?.prefix !== undefined) {
    const prefix = bound(options.prefix);
    from = later(from, prefix);
    to = earlier(to, prefixEnd(prefix));
  }
  if (options?.cursor !== undefined) {
    const last = parseCursor(options.cursor, reverse, limits.keyBytesMax);
    // No key lies between a key and the same key with a zero byte appended.
    if (reverse) to = earlier(to, last);
    else from = later(from, last + "\0");
  }
  const limit = parseCount(options?.limit, limits.pageItems, limits.pageItemsMax, "limit");
  return { from, to, limit, reverse, keysOnly: flag(options?.keysOnly, "keysOnly") };
}

/** Entries of one page, in key order. */
export interface ScanPage extends Snapshot {
  readonly entries: Stored[];
  readonly cursor: string | null;
}

export async function scanGroup(
  context: Context,
  group: GroupId,
  scan: Scan,
  options: KvReadOptions | undefined,
): Promise<ScanPage> {
  const at = parseAt(options);
  const { replica } = context.replicas.kv(group);
  const owned = checkOwner(context, group, scan, what());
  await ready(context, replica, waitingFor(options, at), what, () => [rangeClaim(scan)]);
  try {
    if (at !== null) return await readPast(context, owned, scan, at, options);
    return (await readPage(context, owned, scan, null, options))!;
  } catch (error) {
    // A page that is full before the first blocked key does not depend on it.
    const free = reasonOf(error)?.kind === "blocked" ? beforeBlocked(replica.parking.all, scan) : scan;
    if (free === scan || free.to !== null && free.from >= free.to) throw error;
    const page = await scanGroup(context, group, free, options);
    if (page.cursor === null && page.entries.length < scan.limit) throw error;
    return { ...page, cursor: formatCursor(scan.reverse, page.entries.at(-1)!.key) };
  }
}

/** Shortens the scan so that it ends before the keys that blocked commands write. */
function beforeBlocked(all: Iterable<Parked>, scan: Scan): Scan {
  for (const { blockedBy, claims } of all) {
    for (const claim of blockedBy === null ? [] : claims) {
      if (!claim.writes || !overlaps(claim, rangeClaim(scan))) continue;
      const { from, to } = keysOf(claim)!;
      scan = scan.reverse && to !== null ? { ...scan, from: to } : { ...scan, to: scan.reverse ? "" : from };
    }
  }
  return scan;
}

/** Adds the entries that former owners have replaced. The replica must have passed `at`. */
async function readPast(
  context: Context,
  owned: OwnedKeys,
  scan: Scan,
  at: Position,
  options: KvReadOptions | undefined,
): Promise<ScanPage> {
  for (let trace: Trace | null = null;; trace = await traceMoves(context, owned, at, options)) {
    const own = await readPage(context, owned, scan, { at, trace }, options);
    if (own === null) continue;
    if (trace === null) return own;
    const { reverse, keysOnly, limit, bytes = scanBytesOf(context.limits) } = scan;
    const limits = { reverse, keysOnly, limit, bytes };
    const former = await readFormer(context, trace, { at, scan: limits }, options);
    return { ...own, ...former.reduce<Entries>((page, other) => mergedPage(page, other, limits), own) };
  }
}

/** `past`: null for the current state. Returns null if its trace lacks an arrival, or the replica has been restored. */
async function readPage(
  context: Context,
  owned: OwnedKeys,
  scan: Scan,
  past: Past | null,
  options: KvReadOptions | undefined,
): Promise<ScanPage | null> {
  const { group } = owned;
  const at = past?.at ?? null;
  const hosted = context.replicas.kv(group);
  const { machine, replica } = hosted;
  const { restoredAt } = replica;
  const { reverse, keysOnly } = scan;
  const entries: Stored[] = [];
  let bytes = scan.bytes ?? scanBytesOf(context.limits);
  let position = at ?? start;
  let needsCheck = false;
  for (let rest: KeyRange = scan;;) {
    const limit = scan.limit - entries.length;
    const turn = keysOnly ? null : context.readGate.pass(copiedBytes(machine, rest, reverse, limit, bytes));
    if (turn !== null) await turn;
    const arrival = arrived(context, hosted, rest, options, what);
    if (arrival !== null) await arrival;
    const claim = rangeClaim(rest);
    const parked = at === null
      ? readable(context, replica, claim, options, what)
      : executed(context, replica, claim, at, options, what);
    if (parked !== null) await parked;
    const left = owned.leftIn(machine);
    if (left !== null) return await redirect(context, group, left, options, what);
    if (at === null) {
      position = replica.parking.executedUpTo(replica.applied, claim);
      // The current state includes later commands but lacks a parked one, which another group may already show.
      // With gaps, the page may take several passes, which must see one state.
      if ((position !== replica.applied || owned.hasGaps) && options?.consistency !== "local") {
        if (position !== replica.applied && !machine.retains(position, rest)) {
          // The state before that command is gone, as after a checkpoint was loaded, so wait for the state after it.
          await executed(context, replica, claim, replica.applied, options, what);
          return await scanGroup(context, group, scan, options);
        }
        const release = machine.history.keep(position);
        return await readPast(context, owned, scan, position, options).finally(release);
      }
    } else if (needsTrace(machine, owned, at, past!.trace)) return null;
    const found = scanAt(hosted, owned, past, {
      from: rest.from,
      to: rest.to,
      reverse,
      keysOnly,
      limit,
      bytes,
    });
    const page = found instanceof Promise ? await within(context, what, options, found) : found;
    // A checkpoint may have another history, and a page must not show parts of both.
    if (replica.restoredAt !== restoredAt) {
      return past ? null : await scanGroup(context, group, scan, options);
    }
    const own = owned.hasGaps ? page.entries.filter(({ key }) => owned.has(key)) : page.entries;
    for (const entry of own) {
      entries.push(entry);
      bytes -= bytesOf(entry);
    }
    // Copies of other groups' entries may have filled the page.
    const isShort = page.more && own.length < page.entries.length;
    const unread = page.rest ?? (isShort ? afterKey(rest, page.entries.at(-1)!.key, reverse) : null);
    const next = unread && owned.trim(unread, reverse);
    const stopsHere = page.more && unread === null;
    if (at !== null) {
      const shown = stopsHere ? rangeClaim(upToKey({ ...scan, ...rest }, entries.at(-1)!.key)) : claim;
      needsCheck ||= replica.parking.lateWrites.wasParked(shown, at);
    }
    if (!stopsHere && next === null) return { entries, cursor: null, position, needsCheck };
    // The page is full. The next page finds out whether the range has more entries.
    if (next === null || entries.length === scan.limit || bytes <= 0) {
      return { entries, cursor: formatCursor(reverse, entries.at(-1)!.key), position, needsCheck };
    }
    rest = next;
    // Many keys were examined, so yield to other requests.
    await pause(context, options);
  }
}

/** Estimates the bytes that a page copies. If one value can exceed `bytes`, a forward scan sums the actual sizes. */
function copiedBytes(
  machine: KvMachine,
  range: KeyRange,
  reverse: boolean,
  limit: number,
  bytes: number,
): number {
  const { largestBytes } = machine;
  if (largestBytes <= bytes) return Math.min(bytes, limit * largestBytes);
  if (reverse) return largestBytes;
  let sum = 0;
  for (const [, size] of machine.sizes(range, limit)) if ((sum += size) >= bytes) break;
  return sum;
}

/** The part of its range that a scan has seen when it stops at this key. */
export function upToKey({ from, to, reverse }: Scan, last: string): KeyRange {
  return reverse ? { from: last, to } : { from, to: `${last}\0` };
}

function afterKey({ from, to }: KeyRange, last: string, reverse: boolean): KeyRange {
  return reverse ? { from, to: last } : { from: `${last}\0`, to };
}

async function pause(context: Context, options: KvReadOptions | undefined): Promise<void> {
  await within(context, what, options, new Promise<void>((resolve) => void context.after(0, resolve)));
}

function later(a: string, b: string): string {
  return a > b ? a : b;
}

function earlier(a: string | null, b: string | null): string | null {
  return a === null || b !== null && b < a ? b : a;
}

function flag(value: boolean | undefined, name: string): boolean {
  if (value === undefined || typeof value === "boolean") return value ?? false;
  throw new CarillonError(
    "bad-request",
    `Cannot use ${name} ${JSON.stringify(value)}: it must be true or false`,
  );
}
