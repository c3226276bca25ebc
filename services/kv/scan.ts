/**
 * Reads one page of a range, in key order. If the range crosses partitions, all are read at one position, so
 * the page is a consistent snapshot.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, type Position, start } from "../../core/position.ts";
import type { ScanOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { scanBytesOf, type ServiceLimits } from "../limits.ts";
import { executed, readable } from "../call/blocked.ts";
import { rangeClaim } from "../machines/parking/claims.ts";
import { parseCount } from "../call/parse.ts";
import type { Partitions } from "../call/partitions.ts";
import { passed, ready, within } from "../call/ready.ts";
import type { Replica } from "../replica/replica.ts";
import { learns } from "../replica/replicas.ts";
import { arrived } from "./arrived.ts";
import { parseAt, scanAt, waitingFor } from "./at.ts";
import { formatCursor, parseCursor } from "./cursor.ts";
import { type KeyRange, parseBound, prefixEnd } from "../machines/keys.ts";
import type { Stored } from "../machines/kv/outcome.ts";
import type { Snapshot } from "./linearizable.ts";
import { remapped } from "./remapped.ts";

const what = (): string => "scan";

export interface Scan {
  /** Inclusive; binary string. */
  readonly from: string;
  /** Exclusive; null for no end. */
  readonly to: string | null;
  readonly limit: number;
  readonly reverse: boolean;
  readonly keysOnly: boolean;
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

export async function scanPage(
  context: Context,
  partitions: Partitions,
  scan: Scan,
  options: ScanOptions | undefined,
): Promise<ScanPage> {
  const at = parseAt(options);
  const waiting = waitingFor(options, at);
  const wait = (replica: Replica): Promise<void> => ready(context, replica, waiting, what);
  const scanEach = (scan: Scan): Promise<ScanPage> =>
    scanParts(context, partitions, scan, { options, at, wait });
  if (at !== null || options?.consistency === "local") return await scanEach(scan);

  const groups = groupsOf(context, partitions, scan);
  // Separate partitions of one group need a common position too.
  if (
    groups.length === 1 && options?.consistency !== "session" &&
    partitions.within(scan.from, scan.to, false).length > 1
  ) {
    return await scanTogether(context, partitions, scan, options, groups);
  }
  if (groups.length < 2) return await scanEach(scan);
  return await scanTogether(context, partitions, scan, options, groups);
}

/**
 * The groups of the range, up to the first that this node does not replicate. Another node continues from
 * there.
 */
function groupsOf({ orderer }: Context, partitions: Partitions, { from, to, reverse }: Scan): GroupId[] {
  const groups = [...new Set(partitions.within(from, to, reverse).map(({ group }) => group))];
  const end = groups.findIndex((group) => !learns(orderer, group));
  return end === -1 ? groups : groups.slice(0, end);
}

/** A checkpoint may take a replica past the position, which rarely happens repeatedly. */
const triesMax = 3;

/** Reads all groups at the furthest position that one of them has reached. */
async function scanTogether(
  context: Context,
  partitions: Partitions,
  scan: Scan,
  options: ScanOptions | undefined,
  groups: readonly GroupId[],
): Promise<ScanPage> {
  const hosts = groups.map((group) => context.replicas.kv(group));
  await Promise.all(hosts.map(({ replica }) => ready(context, replica, options, what)));
  for (let tries = 1;; tries++) {
    // Keys have moved to a group whose position has not been confirmed.
    if (groupsOf(context, partitions, scan).join() !== groups.join()) {
      return await scanPage(context, partitions, scan, options);
    }
    const at = hosts.map(({ replica }) => replica.applied).reduce((a, b) =>
      comparePositions(a, b) > 0 ? a : b
    );
    const wait = (replica: Replica): Promise<void> => passed(context, replica, at, options, what);
    const releases = hosts.map(({ machine }) => machine.oldVersions.hold(at));
    try {
      return await scanParts(context, partitions, scan, { options, at, wait });
    } catch (error) {
      const isForgotten = error instanceof CarillonError && error.code === "compacted";
      if (!isForgotten || tries === triesMax) throw error;
    } finally {
      for (const release of releases) release();
    }
  }
}

async function scanParts(
  context: Context,
  partitions: Partitions,
  scan: Scan,
  { options, at, wait }: {
    readonly options: ScanOptions | undefined;
    /** Null reads the current state of each group. */
    readonly at: Position | null;
    /** Resolves once a replica may be read. */
    readonly wait: (replica: Replica) => Promise<void>;
  },
): Promise<ScanPage> {
  const entries: Stored[] = [];
  const asked = new Set<GroupId>();
  let bytes = 0;
  let position = at ?? start;
  let needsCheck = false;
  for (const { group, ...part } of partitions.within(scan.from, scan.to, scan.reverse)) {
    const hosted = context.replicas.kv(group);
    for (let rest: KeyRange | null = part; rest !== null;) {
      const limit = scan.limit - entries.length;
      const bytesLeft = scanBytesOf(context.limits) - bytes;
      // The page is full. The next page finds out whether the range has more entries.
      if (limit === 0 || bytesLeft <= 0) {
        return { entries, cursor: formatCursor(scan.reverse, entries.at(-1)!.key), position, needsCheck };
      }
      // Many keys were examined, so yield to other requests.
      if (rest !== part) await pause(context, options);
      if (!asked.has(group)) await wait(hosted.replica);
      asked.add(group);
      const turn = scan.keysOnly
        ? null
        : context.readGate.pass(Math.min(bytesLeft, limit * hosted.machine.largestBytes));
      if (turn !== null) await turn;
      const arrival = arrived(context, hosted, rest, options, what);
      if (arrival !== null) await arrival;
      const { machine, replica } = hosted;
      const claim = rangeClaim(rest);
      if (at !== null) await executed(context, replica, claim, at, options, what);
      else if (rest === part) await readable(context, replica, claim, options, what);
      const left = machine.moves.isEmpty ? null : machine.moves.leftOf(rest);
      if (left !== null) {
        await remapped(context, partitions, { key: left, group, what, options });
        return await scanPage(context, partitions, scan, options);
      }
      const complete = replica.parking.executedUpTo(replica.applied, claim);
      if (at === null && comparePositions(complete, position) > 0) position = complete;
      // The current state includes later commands but lacks a parked one, which another group may already
      // show.
      if (at === null && complete !== replica.applied && options?.consistency !== "local") {
        if (comparePositions(machine.oldVersions.oldest, complete) > 0) {
          return await scanPage(context, partitions, scan, options);
        }
        const release = machine.oldVersions.hold(complete);
        try {
          return await scanParts(context, partitions, scan, {
            options,
            at: complete,
            wait: (one) => passed(context, one, complete, options, what),
          });
        } finally {
          release();
        }
      }
      const { reverse, keysOnly } = scan;
      const found = scanAt(hosted, at, { ...rest, reverse, keysOnly, limit, bytes: bytesLeft });
      const page = found instanceof Promise ? await within(context, what, options, found) : found;
      for (const entry of page.entries) {
        entries.push(entry);
        bytes += entry.key.length + entry.bytes.byteLength;
      }
      const isFull = page.more && page.rest === undefined;
      if (at !== null) {
        const shown = isFull ? rangeClaim(upToKey({ ...scan, ...rest }, entries.at(-1)!.key)) : claim;
        needsCheck ||= asked.size > 1 || replica.parking.lateWrites.wasParked(shown, at);
      }
      if (isFull) {
        return { entries, cursor: formatCursor(scan.reverse, entries.at(-1)!.key), position, needsCheck };
      }
      rest = page.rest ?? null;
    }
  }
  return { entries, cursor: null, position, needsCheck };
}

/** The part of its range that a scan has seen when it stops at this key. */
export function upToKey({ from, to, reverse }: Scan, last: string): KeyRange {
  return reverse ? { from: last, to } : { from, to: `${last}\0` };
}

async function pause(context: Context, options: ScanOptions | undefined): Promise<void> {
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
