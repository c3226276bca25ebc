/**
 * Scans and counts on any node. A range of one group is read at its nearest replica. For several, a first round asks each
 * group for its position, and a second reads all at the latest of these, so the result is one snapshot.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { formatPosition, latest, type Position, start } from "../../../core/position.ts";
import { metaId } from "../../../core/topology.ts";
import type { CallOptions, KvReadOptions, ReadOptions, ScanOptions, Version } from "../../api.ts";
import { scanBytesOf } from "../../limits.ts";
import type { Context } from "../../call/context.ts";
import { gateOf } from "../../call/gate.ts";
import { isRelaxed } from "../../call/reads/freshness.ts";
import { parseAfter } from "../../call/arguments/parse.ts";
import { type Partitions, partitionsOf } from "../../call/partitions.ts";
import { type PeerCall, peerCall } from "../../call/peers/operations.ts";
import type { Calling } from "../../call/peers/peers.ts";
import { boundary } from "../../call/peers/positions.ts";
import { followingRedirects, keysMoving } from "../../call/peers/redirects.ts";
import { type Trail, trailOf } from "../../call/peers/trail.ts";
import { ready } from "../../call/ready.ts";
import { type KeyRange, within } from "../../machines/keys.ts";
import { arrived } from "../../kv/arrived.ts";
import { parseAt, type Snapshot } from "../../kv/at.ts";
import { type Count, countGroup } from "../../kv/count.ts";
import { formatCursor } from "../../kv/cursor.ts";
import { holdVersions, limitsOf, linearizable, needsCheckCall, partsOf } from "./linearizable.ts";
import { rangeClaim } from "../../machines/parking/claims.ts";
import { bytesOf, mergedPage } from "../../kv/merged_page.ts";
import { haveLeft, owns } from "../../kv/owner.ts";
import { coveringShares, type GroupShare, leadingPart, type Share } from "../../kv/shares.ts";
import { type Scan, scanGroup, type ScanPage, upToKey } from "../../kv/scan.ts";

/** Once the first partition has not filled a page, this many are read from other nodes concurrently. */
const readAhead = 8;
/** A page is first looked for in as many ranges of each group as it has entries, and then in this many times more. */
const widening = 32;
/** Old versions may be evicted between the rounds, which rarely happens repeatedly. */
const triesMax = 3;

type State = Pick<KvReadOptions, "consistency" | "after" | "at" | "maxStalenessMs" | "session" | "strict">;

const positionCall = peerCall(
  "position",
  async (
    context,
    { group, ranges, state }: { group: GroupId; ranges: Share[]; state: State },
    options,
  ) => {
    const what = (): string => "read these keys";
    const hosted = context.replicas.kv(group);
    await ready(
      context,
      hosted.replica,
      { ...options, ...state },
      what,
      () => ranges.map((one) => rangeClaim(one)),
    );
    for (const range of ranges) await arrived(context, hosted, range, options, what);
    // Writes that have completed in the keys' new group may have later positions.
    if (!owns(context, group, ranges) || haveLeft(context, group, ranges)) throw keysMoving(what());
    return formatPosition(hosted.replica.applied);
  },
);

const scanCall = peerCall(
  "scan",
  (context, { group, scan, state }: { group: GroupId; scan: Scan; state: State }, options) =>
    scanGroup(context, group, scan, { ...options, ...state }),
);

const countCall = peerCall(
  "count",
  (context, { group, range, state }: { group: GroupId; range: Share; state: State }, options) =>
    countGroup(context, group, range, { ...options, ...state }),
);

/** The earliest position at which all of the partitions satisfy the consistency of `options`. */
export async function positionOf(
  context: Context,
  parts: readonly GroupShare[],
  options: ReadOptions | undefined,
  what: () => string,
  trail?: Trail,
): Promise<Position> {
  const positions = Array.from(
    Map.groupBy(parts, ({ group }) => group),
    ([group, ranges]) =>
      readGroup(context, positionCall, { group, ranges, state: stateOf(options) }, { what, options, trail }),
  );
  return (await Promise.all(positions)).map((position) => parseAfter(position)).reduce(latest);
}

/** One page of a scan, by default linearizable across groups. */
export async function gatherPage(
  context: Context,
  partitions: Partitions,
  scan: Scan,
  options: ScanOptions | undefined,
): Promise<ScanPage> {
  if (options?.cursor !== undefined) {
    const parts = inOrder(context, partitions, scan, scan.reverse);
    if (needsSnapshot(parts, options)) {
      // Each page after a cursor is its own snapshot, and most fill up before they reach the next group.
      const [first, second] = parts as [GroupShare, GroupShare];
      const { from, to } = within(
        first,
        scan.reverse ? { from: second.to!, to: null } : { from: "", to: second.from },
      );
      const page = await snapshotPage(context, partitions, { ...scan, from, to }, options);
      const isWeak = options.consistency === "session" || isRelaxed(options);
      if (page.cursor !== null && (!page.needsCheck || isWeak)) return page;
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
  const what = (): string => "scan";
  return followingRedirects(context, what, options, () => {
    const parts = coveringShares(context, partitions, scan);
    if (parts.length !== 1) {
      const read = (options: KvReadOptions | undefined) => readParts(context, partitions, scan, options);
      return inSnapshot(context, parts, options, what, read);
    }
    const { group, ...share } = parts[0]!;
    const args = { group, scan: { ...scan, ...share }, state: stateOf(options) };
    return readGroup(context, scanCall, args, { what, options, trail: trailOf(options) });
  });
}

/** By default linearizable across groups. */
export function gatherCount(
  context: Context,
  partitions: Partitions,
  range: KeyRange,
  options: KvReadOptions | undefined,
): Promise<Count> {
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
): Promise<Count> {
  const what = (): string => "count keys";
  return followingRedirects(context, what, options, () => {
    const parts = coveringShares(context, partitions, range);
    const trail = parts.length === 1 ? trailOf(options) : undefined;
    return inSnapshot(context, parts, options, what, async (options) => {
      const counts = await Promise.all(
        parts.map(({ group, ...range }) =>
          readGroup(context, countCall, { group, range, state: stateOf(options) }, {
            what,
            options,
            trail,
          })
        ),
      );
      return {
        count: counts.reduce((sum, { count }) => sum + count, 0),
        position: counts.map(({ position }) => position).reduce(latest, parseAt(options) ?? start),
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
  const what = (): string => "read these keys";
  const gate = gateOf(context);
  if (!gate.isOpen) {
    return await gate.pass(
      what,
      options,
      (rest) => linearizablePosition(context, ranges, { ...rest, ...candidate && { candidate } }),
    );
  }
  const [group, other] = new Set(partsOf(context, ranges).map(({ group }) => group));
  if (group === undefined) return null;
  if (other === undefined && candidate !== undefined) {
    const asked = { group, ranges, at: parseAfter(candidate) };
    if (!await context.peers.call(needsCheckCall, [group], asked, { what, options, avoidsLag: true })) {
      return null;
    }
  }
  const current = (): Promise<Position> => positionOf(context, partsOf(context, ranges), options, what);
  const { position } = await linearizable(context, {
    what,
    options,
    ranges,
    read: async (state) => ({
      position: parseAt(state) ?? await followingRedirects(context, what, options, current),
      needsCheck: true,
    }),
  });
  return boundary(context, formatPosition(position));
}

/** The shares of a range, in the order in which a scan reaches them. */
function inOrder(context: Context, partitions: Partitions, range: KeyRange, reverse: boolean): GroupShare[] {
  const shares = coveringShares(context, partitions, range);
  return reverse ? shares.sort((a, b) => a.to === null || b.to !== null && a.to > b.to ? -1 : 1) : shares;
}

/** Only a `local` read stays at a replica that lags, and the configuration is always read here. */
function readGroup<Args extends { readonly group?: GroupId; readonly state: State }, Result>(
  context: Context,
  call: PeerCall<Args, Result>,
  args: NoInfer<Args> & { readonly group: GroupId },
  { what, options = {}, trail }: Calling,
): Promise<Result> {
  if (args.group === metaId) return call.run(context, args, options);
  const avoidsLag = args.state.consistency !== "local";
  return context.peers.call(call, [args.group], args, { what, options, trail, avoidsLag });
}

function needsSnapshot(parts: readonly GroupShare[], options: KvReadOptions | undefined): boolean {
  // A snapshot waits until every group has passed the latest one's position, so it would not be local.
  const isPerGroup = options?.consistency === "local" || isRelaxed(options) && options.session === undefined;
  return parseAt(options) === null && !isPerGroup && parts.length > 1;
}

/** Calls `read` with options that select the same state in all of the partitions. */
function inSnapshot<T extends Snapshot>(
  context: Context,
  parts: readonly GroupShare[],
  options: KvReadOptions | undefined,
  what: () => string,
  read: (options: KvReadOptions | undefined) => Promise<T>,
): Promise<T> {
  if (!needsSnapshot(parts, options)) return read(options);
  const attempt = async (tries: number): Promise<T> => {
    const position = await positionOf(context, parts, options, what);
    try {
      const at = boundary(context, formatPosition(position));
      return { ...await read({ ...limitsOf(options), at }), position };
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== "compacted" || tries === triesMax) throw error;
      return await attempt(tries + 1);
    }
  };
  const release = holdVersions(context, new Set(parts.map(({ group }) => group)));
  return attempt(1).finally(release);
}

/** Fills one page from the groups, each of which is read separately with `options`. */
export async function readParts(
  context: Context,
  partitions: Partitions,
  scan: Scan,
  options: KvReadOptions | undefined,
): Promise<ScanPage> {
  let page: ScanPage = { entries: [], cursor: null, position: parseAt(options) ?? start, needsCheck: false };
  const groups = new Set<GroupId>();
  // Moves beyond the ranges that a page needs do not disturb it.
  for (let rest: KeyRange = scan, count = scan.limit + 1;; count *= widening) {
    const part = leadingPart(context, partitions, rest, count, scan.reverse);
    page = await extend(
      context,
      page,
      scan,
      inOrder(context, partitions, part, scan.reverse),
      groups,
      options,
    );
    if (page.cursor !== null || part.from === rest.from && part.to === rest.to) {
      return { ...page, needsCheck: page.needsCheck || groups.size > 1 };
    }
    rest = scan.reverse ? { from: rest.from, to: part.from } : { from: part.to!, to: rest.to };
  }
}

/** Merges the shares into the page, until it is complete before the next one begins. Adds the groups that it has read. */
async function extend(
  context: Context,
  page: ScanPage,
  scan: Scan,
  shares: readonly GroupShare[],
  groups: Set<GroupId>,
  options: KvReadOptions | undefined,
): Promise<ScanPage> {
  const { reverse, limit, bytes = scanBytesOf(context.limits) } = scan;
  // Only groups at other nodes are read ahead, and such reads may have to be cancelled.
  const stop = shares.every(({ group }) => context.peers.serves(group)) ? null : new AbortController();
  const abort = (): void => stop?.abort();
  options?.signal?.addEventListener("abort", abort);
  if (options?.signal?.aborted) abort();
  const limits = limitsOf(options);
  const calling = {
    what: () => "scan",
    options: stop === null ? limits : { ...limits, signal: stop.signal },
  };
  const reads: Promise<ScanPage>[] = [];
  let pending = 0;
  const read = (index: number, room: Pick<Scan, "limit" | "bytes">): Promise<ScanPage> => {
    if (reads[index] !== undefined) return reads[index];
    const { group, ...share } = shares[index]!;
    pending++;
    const args = { group, scan: { ...scan, ...share, ...room }, state: stateOf(options) };
    reads[index] = readGroup(context, scanCall, args, calling);
    // Its failure matters only if the page gets that far.
    reads[index].catch(() => {});
    return reads[index];
  };
  try {
    for (const [index, { group, from, to }] of shares.entries()) {
      const earlier = page.entries.filter(({ key }) => reverse ? to !== null && key >= to : key < from);
      const room = {
        limit: limit - earlier.length,
        bytes: earlier.reduce((left, one) => left - bytesOf(one), bytes),
      };
      if (
        earlier.length === page.entries.length &&
        (page.cursor !== null || room.limit === 0 || room.bytes <= 0)
      ) {
        return { ...page, cursor: formatCursor(reverse, earlier.at(-1)!.key) };
      }
      const reading = read(index, room);
      for (let ahead = index + 1; index > 0 && ahead < Math.min(index + readAhead, shares.length); ahead++) {
        if (!context.peers.serves(shares[ahead]!.group)) void read(ahead, room);
      }
      const next = await reading;
      pending--;
      groups.add(group);
      page = {
        ...mergedPage(page, next, { reverse, limit, bytes }),
        position: latest(page.position, next.position),
        needsCheck: page.needsCheck || next.needsCheck,
      };
    }
    return page;
  } finally {
    options?.signal?.removeEventListener("abort", abort);
    if (pending > 0) abort();
  }
}

function stateOf({ consistency, after, at, maxStalenessMs, session, strict }: KvReadOptions = {}): State {
  return {
    ...consistency !== undefined && { consistency },
    ...after !== undefined && { after },
    ...at !== undefined && { at },
    ...maxStalenessMs !== undefined && { maxStalenessMs },
    ...session !== undefined && { session },
    ...strict === true && { strict },
  };
}
