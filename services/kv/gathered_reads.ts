/**
 * Scans and counts of ranges whose groups are on other nodes. A first round asks each group for its position. A second reads
 * every partition at the latest of these, so the result is one snapshot, as it is on a node that has all groups.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, formatPosition, type Position, start } from "../../core/position.ts";
import type { CallOptions, KvReadOptions, ReadOptions, ScanOptions, Version } from "../api.ts";
import { scanBytesOf } from "../limits.ts";
import type { Context } from "../call/context.ts";
import { parseAfter } from "../call/parse.ts";
import { type Partition, type Partitions, partitionsOf } from "../call/partitions.ts";
import { peerCall } from "../call/peers/operations.ts";
import { boundary, latestOf } from "../call/peers/positions.ts";
import { followingRedirects, keysMoving } from "../call/peers/redirects.ts";
import { ready } from "../call/ready.ts";
import type { KeyRange } from "../machines/keys.ts";
import type { Stored } from "../machines/kv/outcome.ts";
import { arrived } from "./arrived.ts";
import { parseAt } from "./at.ts";
import { count } from "./count.ts";
import { formatCursor } from "./cursor.ts";
import { limitsOf, linearizable, needsCheckCall, partsOf } from "./linearizable.ts";
import { type Scan, type ScanPage, scanPage, upToKey } from "./scan.ts";
import { groupedBy } from "../memory/grouped.ts";

/** Once the first partition has not filled a page, this many are read concurrently. */
const readAhead = 8;
/** Old versions may be evicted between the rounds, which rarely happens repeatedly. */
const triesMax = 3;

type State = Pick<KvReadOptions, "consistency" | "after" | "at">;

/** Throws unless this node's topology assigns all of the ranges to the group. */
export function checkOwner(
  context: Context,
  group: GroupId,
  ranges: readonly KeyRange[],
  what: string,
): void {
  const partitions = partitionsOf(context.orderer.topology);
  if (!ranges.every((range) => partitions.belongsTo(range, group))) throw keysMoving(what);
}

const positionCall = peerCall(
  "position",
  async (
    context,
    { group, ranges, state }: { group: GroupId; ranges: KeyRange[]; state: State },
    options,
  ) => {
    const what = (): string => "read these keys";
    const hosted = context.replicas.kv(group);
    await ready(context, hosted.replica, { ...options, ...state }, what);
    for (const range of ranges) await arrived(context, hosted, range, options, what);
    // Writes that have completed in the keys' new group may have later positions.
    checkOwner(context, group, ranges, what());
    if (ranges.some((range) => hosted.machine.moves.leftOf(range) !== null)) throw keysMoving(what());
    return formatPosition(hosted.replica.applied);
  },
);

const scanCall = peerCall(
  "scan",
  (context, { scan, state }: { scan: Scan; state: State }, options) =>
    scanPage(context, partitionsOf(context.orderer.topology), scan, { ...options, ...state }),
);

const countCall = peerCall(
  "count",
  (context, { range, state }: { range: KeyRange; state: State }, options) =>
    count(context, partitionsOf(context.orderer.topology), range, { ...options, ...state }),
);

/** The earliest position at which all of the partitions satisfy the consistency of `options`. */
export async function positionOf(
  context: Context,
  parts: readonly Partition[],
  options: ReadOptions | undefined,
  what: () => string,
): Promise<Version> {
  const [state, calling] = [stateOf(options), { what, options: limitsOf(options), avoidsLag: true }];
  const positions = Array.from(
    groupedBy(parts, ({ group }) => group),
    ([group, ranges]) => context.peers.call(positionCall, [group], { group, ranges, state }, calling),
  );
  return latestOf(await Promise.all(positions));
}

/** Like `scanPage`, on any node, and linearizable across groups. */
export async function gatherPage(
  context: Context,
  partitions: Partitions,
  scan: Scan,
  options: ScanOptions | undefined,
): Promise<ScanPage> {
  if (options?.cursor !== undefined) {
    const parts = partitions.within(scan.from, scan.to, scan.reverse);
    if (needsSnapshot(parts, options)) {
      // Each page after a cursor is its own snapshot, and most fill up before they reach the next group.
      const { from, to } = parts[0]!;
      const page = await snapshotPage(context, partitions, { ...scan, from, to }, options);
      if (page.cursor !== null && (!page.needsCheck || options.consistency === "session")) return page;
    }
  }
  return await linearizable(context, {
    what: () => "scan",
    options,
    ranges: ofUsers(context, partitions, scan),
    read: (options) => snapshotPage(context, partitions, scan, options),
    covered: ({ entries, cursor }) => [cursor === null ? scan : upToKey(scan, entries.at(-1)!.key)],
  });
}

/** The store of the configuration group has its own key space, which involves no data group. */
function ofUsers({ orderer }: Context, partitions: Partitions, range: KeyRange): KeyRange[] {
  return partitions === partitionsOf(orderer.topology) ? [range] : [];
}

function snapshotPage(
  context: Context,
  partitions: Partitions,
  scan: Scan,
  options: ScanOptions | undefined,
): Promise<ScanPage> {
  if (!context.peers.isNeeded) return scanPage(context, partitions, scan, options);
  const what = (): string => "scan";
  return followingRedirects(context, what, options, async () => {
    const parts = partitions.within(scan.from, scan.to, scan.reverse);
    if (await staysHere(context, parts, options)) return await scanPage(context, partitions, scan, options);
    return await inSnapshot(
      context,
      parts,
      options,
      what,
      (options) => readParts(context, scan, parts, options),
    );
  });
}

/** Like `count`, on any node, and linearizable across groups. */
export function gatherCount(
  context: Context,
  partitions: Partitions,
  range: KeyRange,
  options: KvReadOptions | undefined,
): ReturnType<typeof count> {
  return linearizable(context, {
    what: () => "count keys",
    options,
    ranges: ofUsers(context, partitions, range),
    read: (options) => snapshotCount(context, partitions, range, options),
  });
}

function snapshotCount(
  context: Context,
  partitions: Partitions,
  range: KeyRange,
  options: KvReadOptions | undefined,
): ReturnType<typeof count> {
  const { peers } = context;
  if (!peers.isNeeded) return count(context, partitions, range, options);
  const what = (): string => "count keys";
  return followingRedirects(context, what, options, async () => {
    const parts = partitions.within(range.from, range.to, false);
    if (await staysHere(context, parts, options)) return await count(context, partitions, range, options);
    return await inSnapshot(context, parts, options, what, async (options) => {
      const [state, calling] = [stateOf(options), { what, options: limitsOf(options), avoidsLag: true }];
      const counts = await Promise.all(
        parts.map(({ group, ...range }) => peers.call(countCall, [group], { range, state }, calling)),
      );
      return {
        count: counts.reduce((sum, { count }) => sum + count, 0),
        position: counts.map(({ position }) => position).sort(comparePositions).at(-1)!,
        needsCheck: counts.some((one, index) => one.needsCheck || parts[index]!.group !== parts[0]!.group),
      };
    });
  });
}

/**
 * A position at which reading all of the ranges is one linearizable read. Null if `candidate` will do: the latest position of
 * separate linearizable reads of the ranges.
 */
export async function linearizablePosition(
  context: Context,
  ranges: readonly KeyRange[],
  { candidate, ...options }: CallOptions & { readonly candidate?: Version } = {},
): Promise<Version | null> {
  const [group, other] = new Set(partsOf(context, ranges).map(({ group }) => group));
  if (group === undefined) return null;
  if (!await context.upgraded.supports(3, options)) return null;
  const what = (): string => "read these keys";
  if (other === undefined && candidate !== undefined) {
    const asked = { group, ranges, at: parseAfter(candidate) };
    if (!await context.peers.call(needsCheckCall, [group], asked, { what, options, avoidsLag: true })) {
      return null;
    }
  }
  const latest = (): Promise<Version> => positionOf(context, partsOf(context, ranges), options, what);
  const { position } = await linearizable(context, {
    what,
    options,
    ranges,
    read: async (state) => ({
      position: parseAfter(state?.at ?? await followingRedirects(context, what, options, latest)),
      needsCheck: true,
    }),
  });
  return boundary(context, formatPosition(position));
}

/** In a cluster with older nodes, the local read reports the group that this node lacks. */
async function staysHere(
  { peers }: Context,
  parts: readonly Partition[],
  options?: KvReadOptions,
): Promise<boolean> {
  const mayLag = options?.consistency === "local";
  return parts.every(({ group }) => peers.has(group) && (mayLag || !peers.lags(group))) ||
    !await peers.whenReady(options);
}

function needsSnapshot(parts: readonly Partition[], options: KvReadOptions | undefined): boolean {
  return parseAt(options) === null && options?.consistency !== "local" && parts.length > 1;
}

/** Calls `read` with options that select the same state in all of the partitions. */
async function inSnapshot<T extends { readonly position: Position }>(
  context: Context,
  parts: readonly Partition[],
  options: KvReadOptions | undefined,
  what: () => string,
  read: (options: KvReadOptions | undefined) => Promise<T>,
): Promise<T> {
  if (!needsSnapshot(parts, options)) return await read(options);
  for (let tries = 1;; tries++) {
    const position = await positionOf(context, parts, options, what);
    try {
      const result = await read({ ...limitsOf(options), at: boundary(context, position) });
      return { ...result, position: parseAfter(position) };
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== "compacted" || tries === triesMax) throw error;
    }
  }
}

/** Fills one page from the partitions, each of which is read separately with `options`. */
export async function readParts(
  context: Context,
  scan: Scan,
  parts: readonly Partition[],
  options: KvReadOptions | undefined,
): Promise<ScanPage> {
  const entries: Stored[] = [];
  let [bytes, position, needsCheck] = [0, start, false];
  const isFull = (): boolean => entries.length === scan.limit || bytes >= scanBytesOf(context.limits);
  const partial = (): ScanPage => ({
    entries,
    cursor: formatCursor(scan.reverse, entries.at(-1)!.key),
    position,
    needsCheck,
  });
  const stop = new AbortController();
  const abort = (): void => stop.abort();
  options?.signal?.addEventListener("abort", abort);
  if (options?.signal?.aborted) abort();
  const calling = {
    what: () => "scan",
    options: { ...limitsOf(options), signal: stop.signal },
    avoidsLag: true,
  };
  const reads: Promise<ScanPage>[] = [];
  try {
    for (let index = 0; index < parts.length; index++) {
      if (isFull()) return partial();
      for (
        const { group, from, to } of parts.slice(index + reads.length, index === 0 ? 1 : index + readAhead)
      ) {
        const part = { ...scan, from, to, limit: scan.limit - entries.length };
        const read = context.peers.call(scanCall, [group], { scan: part, state: stateOf(options) }, calling);
        // Its failure matters only if the page gets that far.
        read.catch(() => {});
        reads.push(read);
      }
      const page = await reads.shift()!;
      if (comparePositions(page.position, position) > 0) position = page.position;
      needsCheck ||= page.needsCheck || parts[index]!.group !== parts[0]!.group;
      for (const entry of page.entries) {
        if (isFull()) return partial();
        entries.push(entry);
        bytes += entry.key.length + entry.bytes.byteLength;
      }
      if (page.cursor !== null) return partial();
    }
    return { entries, cursor: null, position, needsCheck };
  } finally {
    options?.signal?.removeEventListener("abort", abort);
    if (reads.length > 0) abort();
  }
}

function stateOf({ consistency, after, at }: KvReadOptions = {}): State {
  return {
    ...consistency !== undefined && { consistency },
    ...after !== undefined && { after },
    ...at !== undefined && { at },
  };
}
