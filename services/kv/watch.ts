/**
 * The changes to a key range after a position. For a replica on this node nothing is buffered: a watch only holds a cursor
 * into the group's history, and fails with `compacted` if its next change is evicted. Its groups are fixed, so it ends when some
 * of its keys move. dispatch/gather/watch.ts then continues with other groups.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, formatPosition, latest, type Position, start } from "../../core/position.ts";
import { groupName } from "../../core/topology.ts";
import type { Change, Renewal, Stall } from "../api.ts";
import type { Context } from "../call/context.ts";
import { followHistory } from "../call/reads/history_check.ts";
import type { KeyRange } from "../machines/keys.ts";
import { lostError } from "../machines/kv/losses.ts";
import type { KvMachine } from "../machines/kv/machine.ts";
import { keysOf, overlaps, rangeClaim } from "../machines/parking/claims.ts";
import type { Parked } from "../machines/parking/parked.ts";
import { binaryBytes } from "../memory/bytes.ts";
import { binaryText } from "../memory/text.ts";
import type { Hosted } from "../replica/replicas.ts";
import { Feed } from "../stream/feed.ts";
import { type GroupSource, Merger } from "../stream/merger.ts";
import { mayLack } from "./arrived.ts";
import { type KeyChange, LocalChanges, type WatchEvent } from "./local_changes.ts";
import { withReach } from "./as_of.ts";
import { OwnedKeys } from "./owned_keys.ts";
import { owns } from "./owner.ts";
import { RenewedEntries } from "./renewed.ts";
import type { Share } from "./shares.ts";

export interface StallOptions {
  readonly onStalled?: ((stall: Stall) => void) | undefined;
  /** The reader first gets the existing entries, so it also waits for parked commands up to `after`. */
  readonly readsEntries?: boolean | undefined;
  readonly renewals?: boolean | undefined;
}

export interface Watched extends StallOptions {
  readonly keys: KeyRange;
  /** The groups, each with the ranges that must not leave it. */
  readonly owned: ReadonlyMap<GroupId, readonly Share[]>;
  readonly after: Position;
  /** The changes end here. For groups that owned the keys in the past, which have no ranges in `owned`. */
  readonly until?: Position | undefined;
  /**
   * Called at `until`, or once keys have moved. All changes up to the position have been emitted. Without it, a move throws an
   * error for which `isMoved` holds.
   */
  readonly onEnd?: (position: Position) => void;
  /** The groups have just confirmed `after` as their current position. */
  readonly isCurrent?: boolean;
  /** Without it, all groups are read on this node. */
  readonly sources?: OtherSources;
}

/** Where the caller has a group read, if not on this node. */
export interface OtherSources {
  /** Returns null for a group that is read on this node. `passed`: it has been read here so far, up to this position. */
  open(group: GroupId, merger: Merger<KeyChange>, passed?: Position): GroupSource<KeyChange> | null;
  /** Whether the group should no longer be read on this node. */
  avoids(group: GroupId): boolean;
}

/**
 * Streams the changes in this node's replica of one group. Without `owned`, it need not own the keys. `Event` includes
 * `Renewal` with `renewals`.
 */
export function watchGroup<Event extends WatchEvent = Change>(
  context: Context,
  group: GroupId,
  keys: KeyRange,
  { after, signal, owned = [], ...stalls }: StallOptions & {
    readonly after: Position;
    readonly signal: AbortSignal;
    readonly owned?: readonly Share[];
  },
): Feed<Event> & Pick<Changes, "catchUp"> {
  context.replicas.kv(group);
  const changes = new Changes(context, { keys, owned: new Map([[group, owned]]), after, ...stalls });
  const feed = new Feed(changes, context.feeds, signal);
  changes.open(feed);
  return Object.assign(feed as unknown as Feed<Event>, {
    catchUp: (position: Position) => changes.catchUp(position),
  });
}

/** Whether a group has ended its changes because keys have moved. */
export function isMoved(error: unknown): boolean {
  return error instanceof CarillonError && error.code === "compacted" && "moved" in error.facts;
}

/** A group that is late for this many polls is named. Until then, it may turn out to wait for another group itself. */
const latePolls = 3;

const watching = (): string => "watch these keys";

/** The changes of all groups of a watch, in one order. */
export class Changes {
  readonly #context: Context;
  readonly #watched: Watched;
  readonly #merger: Merger<KeyChange>;
  readonly #local: LocalChanges[] = [];
  /** Of the groups that are read here. */
  readonly #keys = new Map<GroupId, readonly OwnedKeys[]>();
  #feed: Feed<WatchEvent> | null = null;
  #hasMoved = false;
  #isStopped = false;
  #cancelHistoryCheck = (): void => {};
  #cancelPoll = (): void => {};
  #cancelLagPoll = (): void => {};
  /** The number of successive polls that have found the reader waiting for the same event; -1 if it does not wait. */
  #polls = -1;
  /** The group that the last poll found late, and `#polls` when it was first found so. */
  #late: { readonly group: GroupId; readonly since: number } | null = null;

  constructor(context: Context, watched: Watched) {
    this.#context = context;
    this.#watched = watched;
    this.#merger = new Merger(watched.after, watched.until);
  }

  /** `feed` takes from this, and stops it. */
  open(feed: Feed<WatchEvent>): void {
    const [context, merger] = [this.#context, this.#merger];
    const { keys, owned, after, until, isCurrent = false, sources } = this.#watched;
    this.#feed = feed;
    feed.isDrained = () => this.#isDrained;
    feed.guard(() => {
      if (feed.hasEnded) return;
      context.restoreGate.check(owned.keys(), watching);
      if (!isCurrent) this.#cancelHistoryCheck = followHistory(context, after, feed);
      for (const group of owned.keys()) {
        if (feed.hasEnded) return;
        let source = sources?.open(group, merger) ?? null;
        if (source === null) {
          const hosted = context.replicas.kv(group);
          const own = owned.get(group)!.map((share) => OwnedKeys.of(context, group, share));
          if (!own.every((one) => one !== null)) return this.interrupt();
          this.#keys.set(group, own);
          // The group may have evicted the position, since it has only the changes after the arrival.
          if (this.#hasArrivals(hosted)) return this.interrupt();
          const cursor = hosted.machine.history.open(after, keys.from, keys.to);
          if (cursor === null) throw this.#compacted();
          this.#refuseLost(hosted.machine);
          const renewed = this.#watched.renewals ? new RenewedEntries(context, hosted, keys, after) : null;
          const local = source = new LocalChanges(context, hosted, cursor, feed, renewed);
          this.#local.push(local);
          if (isCurrent || until !== undefined) local.hasCaughtUp = true;
          else local.confirm(after, merger);
        }
        merger.sources.push(source);
      }
      context.remaps.add(this.#checkOwners);
      if (sources !== undefined && this.#local.length > 0 && !feed.hasEnded) {
        this.#cancelLagPoll = context.lagPoll.listen(feed.guard(() => this.#leaveLagging(sources)));
      }
      if (this.#watched.onStalled !== undefined) this.#pollForStall();
      this.#checkOwners();
    })();
  }

  /** Emits a `caught-up` at this position or later, without asking a quorum. */
  catchUp(position: Position): void {
    this.#merger.catchUp(position);
    this.#feed!.wake();
  }

  /** Ends the changes after those of the current position, because keys have moved. */
  interrupt(): void {
    this.#hasMoved = true;
    this.#feed!.wake();
  }

  take(): WatchEvent | null {
    const merger = this.#merger;
    // A source may wake the reader before `open` has added the others.
    if (merger.sources.length < this.#watched.owned.size && !this.#hasMoved) return null;
    let isStale = false;
    let isBetweenOwners = false;
    for (const local of this.#local) {
      this.#hasMoved ||= this.#hasArrivals(local.hosted);
      isBetweenOwners ||= this.#isBetweenOwners(local);
      isStale ||= local.isStale;
    }
    if (!merger.continues) {
      for (const { hosted } of this.#local) this.#refuseLost(hosted.machine);
      if (this.#hasMoved) return this.#end();
      if (isBetweenOwners) return null;
    }
    for (const { isLost } of this.#local) if (isLost) throw this.#compacted();
    if (isStale && merger.isIdle) merger.catchUp(merger.furthest);
    const renewal = this.#watched.renewals && !merger.continues ? this.#takeRenewal() : null;
    if (renewal !== null) return renewal;
    const change = merger.take();
    if (change === null) return null;
    if (change.kind === "caught-up" && this.#watched.until !== undefined) return this.#end();
    this.#polls = -1;
    this.#late = null;
    if (merger.continues) return Object.assign(change, { more: true as const });
    for (const local of this.#local) local.markEmitted();
    return change;
  }

  stop(): void {
    this.#isStopped = true;
    this.#context.remaps.delete(this.#checkOwners);
    this.#cancelHistoryCheck();
    this.#cancelPoll();
    this.#cancelLagPoll();
    this.#merger.stop();
  }

  get #isDrained(): boolean {
    const { owned, after } = this.#watched;
    return !this.#isStopped && !this.#hasMoved && this.#local.length === owned.size && this.#merger.isIdle &&
      this.#local.every((local) => comparePositions(local.passed, after) >= 0 && !local.hasRenewals);
  }

  #takeRenewal(): Renewal | null {
    for (const source of this.#merger.sources) {
      const renewal = source.takeRenewal?.(this.#merger);
      if (renewal) return renewal;
    }
    return null;
  }

  #end(): null {
    const { onEnd } = this.#watched;
    if (onEnd === undefined) throw this.#compacted(this.#merger.furthest, { moved: true });
    onEnd(this.#merger.emitted);
    return null;
  }

  #refuseLost({ losses, history }: KvMachine): void {
    const { emitted } = this.#merger;
    const loss = losses.after(emitted);
    // A reader that has seen nothing has nothing to discard.
    if (loss === undefined || comparePositions(emitted, start) === 0) return;
    // Nor has one that began in this cluster, for which a restore consists of ordinary writes.
    if (loss.cause === "restore" && this.#watched.readsEntries) return;
    throw lostError("continue this watch", loss, history.oldest);
  }

  /** Whether some of the changes were made in another group, even if this node's topology has never shown that. */
  #hasArrivals({ replica, machine }: Hosted<KvMachine>): boolean {
    const { after } = this.#watched;
    return !machine.moves.isEmpty &&
      this.#keys.get(replica.home)!.some((keys) => keys.arrivalsIn(machine, after).length > 0);
  }

  /**
   * Whether another group may have changes before the replica's next one: it has handed keys over, which the topology shows
   * slightly later, or it has yet to apply an arrival that the topology shows already.
   */
  #isBetweenOwners({ hosted, group, hasCaughtUp }: LocalChanges): boolean {
    const { moves } = hosted.machine;
    if (moves.isEmpty && hasCaughtUp) return false;
    return this.#keys.get(group)!.some((keys) =>
      keys.leftIn(hosted.machine) !== null || keys.areComingIn(hosted.machine) ||
      !hasCaughtUp && mayLack(this.#context, hosted, keys.bounds)
    );
  }

  /** Continues at another node for each lagging replica that has nothing left to emit. */
  #leaveLagging(sources: OtherSources): void {
    const { after } = this.#watched;
    const merger = this.#merger;
    for (const local of [...this.#local]) {
      if (this.#feed!.hasEnded || this.#hasMoved) return;
      // The replica may have passed changes of another group, so only the emitted position is safe to continue from.
      if (this.#isBetweenOwners(local) || this.#hasArrivals(local.hosted)) {
        if (sources.avoids(local.group)) this.interrupt();
        continue;
      }
      if (local.head !== null || local.isLost || local.hasRenewals) continue;
      this.#refuseLost(local.hosted.machine);
      const source = sources.open(local.group, merger, latest(after, local.passed));
      if (source === null) continue;
      local.stop();
      this.#local.splice(this.#local.indexOf(local), 1);
      merger.sources[merger.sources.indexOf(local)] = source;
    }
  }

  #pollForStall(): void {
    const feed = this.#feed!;
    if (feed.hasEnded) return;
    const poll = (): void => {
      this.#pollForStall();
      if (feed.hasPendingRead) this.#reportStall();
    };
    this.#cancelPoll = this.#context.after(this.#context.limits.stalledMs, feed.guard(poll));
  }

  /** A replica on another node reports its own parked commands. */
  #reportStall(): void {
    const { limits, orderer: { topology } } = this.#context;
    const { keys, after, readsEntries, onStalled } = this.#watched;
    const writers = this.#local.flatMap((local) => local.awaitedWriter(readsEntries ? after : start) ?? []);
    const { awaited } = this.#merger;
    this.#polls = writers.length === 0 && awaited === undefined ? -1 : this.#polls + 1;
    const forMs = this.#polls * limits.stalledMs;
    const blocked = writers.find(({ blockedBy }) => blockedBy !== null);
    if (blocked !== undefined || awaited?.isStalled !== false) this.#late = null;
    else if (this.#late?.group !== awaited.group) this.#late = { group: awaited.group, since: this.#polls };
    if (blocked !== undefined) {
      const key = firstWritten(blocked, keys);
      const group = groupName(topology, blocked.blockedBy![0]!);
      onStalled!({ group, forMs, key: binaryText(key), keyBytes: binaryBytes(key) });
    } else if (this.#late !== null && this.#polls - this.#late.since >= latePolls) {
      onStalled!({ group: groupName(topology, this.#late.group), forMs });
    }
  }

  readonly #checkOwners = (): void => {
    for (const [group, ranges] of this.#watched.owned) {
      const refusal = this.#context.restoreGate.refusal(group, watching);
      if (refusal !== null) return this.#feed!.fail(refusal);
      if (!owns(this.#context, group, ranges)) return this.interrupt();
    }
  };

  #compacted(position: Position = start, facts?: { readonly moved: true }): CarillonError {
    const { owned, keys } = this.#watched;
    const bounds = [...owned].flatMap(([group, ranges]) => {
      const history = this.#context.replicas.kvs.get(group)?.machine.history;
      return history
        ? [history.retainedAfter(keys), ...ranges.map(({ from, to }) => history.oldestOf(from, to))]
        : [];
    });
    const oldest = formatPosition(bounds.reduce(latest, position));
    const isErased = [...owned.keys()].some((group) =>
      this.#context.replicas.kvs.get(group)?.machine.history.changes.erased.isPurgedAfter(
        keys,
        this.#merger.emitted,
      )
    );
    const why = `changes up to ${oldest} have been ${
      isErased ? "purged, or erased after a move" : "compacted"
    }`;
    const details = { facts: { oldest, ...facts } };
    return withReach(
      this.#context,
      new CarillonError("compacted", `Cannot continue this watch: ${why}`, details),
    );
  }
}

/** The command's other keys may be ones that the reader has no right to know. */
function firstWritten({ claims }: Parked, keys: KeyRange): string {
  const { from } = keysOf(claims.find((claim) => claim.writes && overlaps(claim, rangeClaim(keys)))!)!;
  return from > keys.from ? from : keys.from;
}
