/**
 * Makes a snapshot linearizable (docs/design/reads.md). Positions need not follow real time: neither those of different groups,
 * nor those of a parked command and the writes that overtake it. So a snapshot may show a write without an earlier one,
 * and is returned only if all of it was current at one moment. If writes prevent that, a read lock creates such a moment.
 */
import { CarillonError, factsWithoutReason } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { before, comparePositions, formatPosition, type Position, start } from "../../../core/position.ts";
import type { CallOptions, KvReadOptions } from "../../api.ts";
import { executed } from "../../call/reads/blocked.ts";
import type { Context } from "../../call/context.ts";
import { timerOf, withTimer } from "../../phases.ts";
import { isRelaxed } from "../../call/reads/freshness.ts";
import { pausingMoves } from "../../move/steps/move_pause.ts";
import { orderParts } from "../../call/order.ts";
import { partitionsOf } from "../../call/partitions.ts";
import { type PeerCall, peerCall } from "../../call/peers/operations.ts";
import type { Calling } from "../../call/peers/peers.ts";
import { boundary } from "../../call/peers/positions.ts";
import { followingRedirects } from "../../call/peers/redirects.ts";
import { passed, ready } from "../../call/ready.ts";
import { kvService } from "../../machines/command.ts";
import type { KeyRange } from "../../machines/keys.ts";
import { encodeReadLock } from "../../machines/kv/command.ts";
import { type Claim, overlaps, rangeClaim } from "../../machines/parking/claims.ts";
import { nameOf } from "../../machines/parking/parked.ts";
import type { Snapshot } from "../../kv/at.ts";
import { haveLeft } from "../../kv/owner.ts";
import { type GroupShare, type Share, sharesOf } from "../../kv/shares.ts";
import { recentContention, rememberContention } from "./contention.ts";

export interface SnapshotRead<T> {
  readonly what: () => string;
  readonly options: KvReadOptions | undefined;
  readonly ranges: readonly KeyRange[];
  /** Reads one snapshot. Without `at`, it must include all writes that were acknowledged before. */
  readonly read: (options: KvReadOptions | undefined) => Promise<T>;
  /** The keys that a result depends on. Default: all of `ranges`. */
  readonly covered?: (result: T) => readonly KeyRange[];
}

type Ranges = ReadonlyMap<GroupId, readonly Share[]>;

/** Returns the plain snapshot for other consistencies, and under `rr`, which has no read locks. */
export function linearizable<T extends Snapshot>(context: Context, read: SnapshotRead<T>): Promise<T> {
  return pausingMoves(context, read.ranges, () => validated(context, read));
}

async function validated<T extends Snapshot>(
  context: Context,
  { what, options, ranges, read, covered = () => ranges }: SnapshotRead<T>,
): Promise<T> {
  const { orderer, peers, limits } = context;
  const isWanted = options?.at === undefined && (options?.consistency ?? "linearizable") === "linearizable" &&
    !isRelaxed(options);
  const canLock = orderer.topology.order.merge === "ts";
  const all = isWanted && canLock ? byGroup(context, ranges) : null;
  if (all === null || all.size === 0) return await read(options);
  const first = all.size === 1 ? await read(options) : null;
  if (first !== null && !first.needsCheck) return first;

  const calling = { what, options: limitsOf(options), avoidsLag: true };
  /** For each group, a position up to which all writes had taken effect when it responded. */
  const baselines = new Map<GroupId, Promise<Position>>();
  for (const [group, parts] of byGroup(context, ranges)) {
    // Without a baseline, the group counts as changed. It may be down, which matters only if the read gets that far.
    baselines.set(
      group,
      peers.call(baselineCall, [group], { group, ranges: parts }, calling).catch(() => start),
    );
  }
  /** The groups whose baseline was taken before the attempt began. */
  const early = new Set([...baselines.keys()].filter((group) => peers.serves(group)));
  // The range of a scan includes its limit and direction.
  const identity = (): string => JSON.stringify(ranges);
  let contended = recentContention(context, identity);

  const optimistically = async (): Promise<T | null> => {
    const result = await read(options);
    const shown = byGroup(context, covered(result));
    if (shown.size < 2 && !result.needsCheck) return result;
    const groups = [...shown.keys()];
    const since = await Promise.all(groups.map((group) => baselines.get(group) ?? start));
    const checks = await Promise.all(groups.map((group, index) => {
      const asked = { group, ranges: shown.get(group)!, at: result.position, since: since[index]! };
      return peers.call(checkCall, [group], asked, calling);
    }));
    if (checks.includes("moved")) return null;
    const changed = groups.filter((_, index) => checks[index] !== "unchanged");
    if (changed.length === 0) return result;
    if (changed.length > 1 || checks.includes("overtaken")) {
      rememberContention(context, identity, contended = groups);
      return null;
    }
    // The changed group's part was current at some moment of this attempt, and the others throughout.
    if (groups.every((group) => group === changed[0] || early.has(group))) return result;
    for (const group of groups) early.add(group);
    return null;
  };

  const underLock = async (): Promise<T | null> => {
    const locked = new Map([...byGroup(context, ranges)].filter(([group]) => contended.includes(group)));
    if (locked.size === 0) return await optimistically();
    const result = await readLocked(context, locked, calling, read);
    // A page reaches further if keys have been deleted.
    const more = [...byGroup(context, result ? covered(result) : []).keys()].filter((id) => !locked.has(id));
    contended = [...contended, ...more];
    return more.length === 0 ? result : null;
  };

  const owners = (): string => JSON.stringify(partsOf(context, ranges));
  let isLate = false;
  let cancel: (() => void) | undefined;
  try {
    while (!isLate) {
      const before = owners();
      const result = await followingRedirects(
        context,
        what,
        options,
        contended.length > 0 ? underLock : optimistically,
      );
      // After a move, keys may have been read in one group, and checked in another.
      if (before !== owners()) baselines.clear();
      else if (result !== null) return result;
      cancel ??= context.after(options?.timeoutMs ?? limits.timeoutMs, () => isLate = true);
    }
    throw notInTime(what());
  } finally {
    cancel?.();
  }
}

/** Null if the attempt has to be repeated. */
async function readLocked<T extends Snapshot>(
  context: Context,
  ranges: Ranges,
  calling: Calling,
  read: SnapshotRead<T>["read"],
): Promise<T | null> {
  const { peers, orderer } = context;
  const release = holdVersions(context, ranges.keys());
  try {
    const at = await lock(context, ranges, calling);
    const name = nameOf({ position: at, origin: orderer.origin });
    const [result, ...checks] = await Promise.all([
      read({ ...calling.options, at: boundary(context, formatPosition(at)) }),
      ...[...ranges].map(([group, ranges]) =>
        peers.call(heldCall, [group], { group, ranges, at, name }, calling)
      ),
    ]);
    return checks.includes(false) ? null : { ...result, position: at };
  } catch (error) {
    if (error instanceof CarillonError && error.code === "compacted") return null;
    throw error;
  } finally {
    release();
  }
}

/** Keeps this node's replicas of the groups readable at any position from now on. Returns the release function. */
export function holdVersions({ replicas }: Context, groups: Iterable<GroupId>): () => void {
  const releases = [...groups].flatMap((group) => replicas.kvs.get(group) ?? [])
    .map(({ machine, replica }) => machine.history.keep(replica.applied));
  return () => releases.forEach((release) => release());
}

/** Resolves to the position of a read lock, once all groups have granted it. */
async function lock(context: Context, ranges: Ranges, { what, options }: Calling): Promise<Position> {
  const groups = [...ranges.keys()].sort((a, b) => a - b);
  try {
    const replies = await orderParts(context, {
      service: kvService,
      group: groups[0]!,
      groups,
      bytes: encodeReadLock([...ranges.values()].flat()),
      partOf: (group) => encodeReadLock(ranges.get(group)!),
      isReadLock: true,
      what,
      options,
    }, groups);
    return replies.get(groups[0]!)!.position;
  } catch (cause) {
    if (!(cause instanceof CarillonError) || cause.outcome === "none") throw cause;
    // The error is worded for a write that may have been applied.
    throw notInTime(what(), cause);
  }
}

interface GroupRanges {
  readonly group: GroupId;
  readonly ranges: readonly Share[];
}

/** Needs no quorum: a baseline that is too old only makes the group count as changed. */
const baselineCall = peerCall("read.baseline", ({ replicas }, { group, ranges }: GroupRanges) => {
  const { parking, applied } = replicas.kv(group).replica;
  for (const { claims, isSpeculated, position } of parking.all) {
    const writes = claims.some((claim) =>
      claim.writes && ranges.some((one) => overlaps(claim, rangeClaim(one)))
    );
    if (writes && !isSpeculated) return Promise.resolve(before(position));
  }
  return Promise.resolve(applied);
});

/**
 * When the state at `at` was the current one. `unchanged`: from the baseline `since` until this call. `changed`: at some
 * moment. `overtaken`: perhaps never.
 */
const checkCall = peerCall(
  "read.check",
  async (context, part: GroupRanges & { at: Position; since: Position }, options) => {
    const after = comparePositions(part.since, part.at) < 0 ? part.since : part.at;
    const { machine } = context.replicas.kv(part.group);
    const hasChanged = (after: Position): boolean =>
      part.ranges.some((one) => machine.hasChanged(one, after));
    const reads = (): Claim[] => part.ranges.map((one) => rangeClaim(one));
    if (!await stillOwns(context, part, options, reads)) return "moved";
    if (!hasChanged(after)) return "unchanged";
    return await needsCheckCall.run(context, part, options) && hasChanged(part.at) ? "overtaken" : "changed";
  },
);

/** `Snapshot.needsCheck` for a position that the group has reported. Needs no quorum. */
export const needsCheckCall: PeerCall<GroupRanges & { readonly at: Position }, boolean> = peerCall(
  "read.needs-check",
  async (context, { group, ranges, at }, options) => {
    const what = (): string => "read these keys";
    const { replica } = context.replicas.kv(group);
    await passed(context, replica, at, options, what);
    for (const range of ranges) await executed(context, replica, rangeClaim(range), at, options, what);
    return haveLeft(context, group, ranges) ||
      ranges.some((range) => replica.parking.lateWrites.wasParked(rangeClaim(range), at));
  },
);

/** Whether the group has kept the read lock until all others had granted it. */
const heldCall = peerCall(
  "read.held",
  async (context, part: GroupRanges & { at: Position; name: string }, options) =>
    await stillOwns(context, part, options) &&
    context.replicas.kv(part.group).replica.parking.hasHeld(part.name),
);

/** Waits for `at`, and for all acknowledged writes, or at least those to `reads`. False if some of the keys have moved away. */
async function stillOwns(
  context: Context,
  { group, ranges, at }: GroupRanges & { readonly at: Position },
  options: CallOptions,
  reads?: () => Claim[],
): Promise<boolean> {
  const what = (): string => "read these keys";
  const { replica } = context.replicas.kv(group);
  await Promise.all([
    ready(context, replica, options, what, reads),
    passed(context, replica, at, options, what),
  ]);
  return !haveLeft(context, group, ranges);
}

function byGroup(context: Context, ranges: readonly KeyRange[]): Ranges {
  return Map.groupBy(partsOf(context, ranges), ({ group }) => group);
}

export function partsOf(context: Context, ranges: readonly KeyRange[]): GroupShare[] {
  return ranges.flatMap((range) => sharesOf(context, partitionsOf(context.orderer.topology), range));
}

export function limitsOf(options: CallOptions = {}): CallOptions {
  const { signal, timeoutMs } = options;
  return withTimer(
    { ...signal && { signal }, ...timeoutMs !== undefined && { timeoutMs } },
    timerOf(options),
  );
}

function notInTime(what: string, cause?: CarillonError): CarillonError {
  return new CarillonError(
    cause?.code ?? "timeout",
    `Cannot ${what}: the keys are being written, and the call ended before all groups involved had ` +
      `responded; try again, or read a snapshot with consistency "session"`,
    { retryable: cause?.retryable ?? true, facts: factsWithoutReason(cause), cause },
  );
}
