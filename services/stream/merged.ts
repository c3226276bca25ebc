/**
 * A stream of the merged commands of some groups. It reports when it has caught up and when its merge stalls,
 * and fails when its next command has been trimmed, unless its filter can recall the events.
 *
 * It starts with its own source. Once caught up, it shares one with all equivalent streams. If its reader
 * falls behind them, it uses its own source until it has caught up again.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import {
  before as positionBefore,
  comparePositions,
  formatPosition,
  latest,
  parsePosition,
  type Position,
  start,
} from "../../core/position.ts";
import { metaId } from "../../core/topology.ts";
import type { Version } from "../api.ts";
import { Feed } from "./feed.ts";
import { followHistory } from "../call/reads/history_check.ts";
import { parseAfter } from "../call/arguments/parse.ts";
import { boundary } from "../call/peers/positions.ts";
import { type Loss, type Losses, lostError } from "../machines/kv/losses.ts";
import { learns, unreachableGroup } from "../replica/replicas.ts";
import { unreservedBytes } from "../call/memory/stream_room.ts";
import { type Joinable, Shared, type StreamContext, type Subscriber } from "./shared.ts";
import { type Filter, type Notice, type Positioned, Source, type StartPoint } from "./source.ts";

export interface MergedOptions {
  readonly after?: Version | "start";
  readonly signal?: AbortSignal;
  /** Called before the first event with a position to resume from, in case the caller stops before that event. */
  readonly onBegin?: (position: Version) => void;
}

export interface Merging<E extends Positioned> {
  readonly groups: readonly GroupId[];
  readonly after: StartPoint;
  /**
   * Creates the filter of an unshared source. It is called again whenever the stream falls behind, or after
   * `skip` has returned true.
   */
  readonly filter: (skip: Trimmed["skip"], trimmed?: Trimmed) => Filter<E>;
  /** Whether filters can recall the events of a trimmed part of the order. */
  readonly recalls?: boolean;
  /** A stream from the oldest event begins after this position at the earliest. */
  readonly oldest?: Position;
  /** Called repeatedly while this node's replica of one of the groups lags. It may replace the feed's source, or end it. */
  readonly onLag?: (handover: Handover<E>) => void;
  /** The sources that this stream may share, by their groups. Null if its events depend on where it began. */
  readonly joinable: Joinable<E> | null;
}

/** A part of the order that the journal no longer has. The filter emits its events before those of the first delivery. */
export interface Trimmed {
  readonly groups: readonly GroupId[];
  readonly after: Position;
  readonly upTo: Position;
  /** Lets the stream begin after this position instead. Returns false if its reader has a position to keep. */
  readonly skip: (position: Position) => boolean;
}

/** What another source needs to continue a stream. */
export interface Handover<E> {
  readonly feed: Feed<E | Notice>;
  readonly after: Version | "start";
  readonly hasCaughtUp: boolean;
}

export interface MergedFeed<E> extends Feed<E | Notice> {
  /** For a stream from the oldest event: the position after which it has all events. Final after the first event. */
  begunAfter(): Position;
  /** Emits another `caught-up`, at this position or later, without asking a quorum. Call it only after the last one. */
  advance(position: Position): void;
}

export function startPointOf(after: Version | "start" | undefined): StartPoint {
  return after === undefined ? "now" : after === "start" ? null : parseAfter(after);
}

/**
 * Opens a stream of the events that a filter produces from the merged commands of some groups. Throws
 * `closed`, or `unreachable` for a group that this node does not replicate.
 */
export function openMerged<E extends Positioned>(
  context: StreamContext,
  merging: Merging<E>,
  options: MergedOptions | undefined,
): MergedFeed<E> {
  if (context.requests.closed) {
    throw new CarillonError("closed", "Cannot stream deliveries: this node is closed");
  }
  for (const id of merging.groups) {
    if (!learns(context.orderer, id)) throw unreachableGroup(context.orderer, id);
  }
  const merged = new Merged(context, merging, options);
  return Object.assign(merged.open(), {
    advance: (position: Position) => merged.advance(position),
    begunAfter: () => merged.begunAfter,
  });
}

class Merged<E extends Positioned> implements Subscriber {
  position: Version = "";
  next = 0;
  /** See `MergedFeed`. */
  begunAfter: Position = start;
  readonly #context: StreamContext;
  readonly #merging: Merging<E>;
  readonly #feed: Feed<E | Notice>;
  readonly #onBegin: (position: Version) => void;
  /** The stream begins now, and has yet to report where that is. */
  #isUnplaced = false;
  /** The stream's own source, or else the shared one. Both are null before it starts. */
  #own: Source<E> | null = null;
  #shared: Shared<E> | null = null;
  /** Where to restart when the reader next asks for an event; null unless the stream has been dropped. */
  #droppedAfter: Position | null = null;
  /** Where the stream's own source has begun. */
  #ownAfter: StartPoint = null;
  /** Where the reader has begun, or its last `caught-up`. Null while a stream from the oldest event has emitted nothing. */
  #reported: Position | null = null;
  /** The lowest position that `caught-up` may report. */
  #floor: Position = start;
  /** The position up to which events must be read before `caught-up` is emitted; null while unknown. */
  #caughtUpAt: Version | null = null;
  #sentCaughtUp = false;
  /** The pending `caught-up` was requested with `advance`. */
  #isAdvancing = false;
  /** The source has delivered everything that was ordered before the last confirmation request. */
  #isCaughtUp = false;
  /** Events that come before all others. */
  readonly #first: (E | Notice)[] = [];
  #cancelConfirm = () => {};
  #cancelHistoryCheck = () => {};
  /** The first loss of history that the stream has to cross. It ends there. */
  #loss: Loss | undefined;
  #unlisten: readonly (() => void)[] = [];
  #stopped = false;

  constructor(
    context: StreamContext,
    merging: Merging<E>,
    { signal, onBegin = () => {} }: MergedOptions = {},
  ) {
    this.#context = context;
    this.#merging = merging;
    this.#feed = new Feed(
      { take: () => this.#takeUntilLoss(), stop: () => this.#stop() },
      context.feeds,
      signal,
    );
    this.#onBegin = this.#feed.guard(onBegin);
  }

  open(): Feed<E | Notice> {
    const { after, groups, oldest, onLag } = this.#merging;
    if (after !== null && after !== "now" && !this.#stopped) {
      this.#cancelHistoryCheck = followHistory(this.#context, after, this.#feed, groups);
    }
    if (this.#stopped) return this.#feed;
    const losses = groups.flatMap((id) => this.#context.replicas.kvs.get(id)?.machine.losses ?? []);
    const lastLoss = lostCommands(losses).at(-1)?.until ?? start;
    this.#floor = after === "now" ? latest(this.#behindNow(groups), lastLoss) : after ?? start;
    // A reader that asks for the oldest command has seen nothing that could have been lost.
    this.#followLosses(losses, comparePositions(this.#floor, start) === 0 ? lastLoss : this.#floor);
    this.#reported = after === null ? null : this.#floor;
    if (oldest !== undefined) this.#skip(oldest);
    this.#begin(after ?? (this.begunAfter === start ? null : this.begunAfter));
    if (onLag !== undefined) {
      const stop = this.#context.lagPoll.listen(this.#feed.guard(() => this.#checkLag(onLag)));
      this.#unlisten = [...this.#unlisten, stop];
    }
    if (after === "now") {
      this.#isUnplaced = true;
      const source = this.#shared?.source ?? this.#own!;
      source.whenPlaced((position) => this.#place(position, source.filter));
    } else this.#onBegin(formatPosition(this.#floor));
    return this.#feed;
  }

  /** Reports where a stream from now begins. Only its source can tell, since the replicas may have applied less. */
  #place(position: Position, filter?: Filter<E>): void {
    if (!this.#isUnplaced) return;
    this.#isUnplaced = false;
    this.#reported = this.#floor = latest(this.#floor, position);
    this.#onBegin(formatPosition(filter?.resumeFrom?.(this.#floor) ?? this.#floor));
  }

  advance(position: Position): void {
    if (this.#stopped) return;
    if (comparePositions(position, this.#floor) > 0) this.#floor = position;
    [this.#sentCaughtUp, this.#isAdvancing, this.#caughtUpAt] = [false, true, null];
    this.#cancelConfirm();
    if (this.#droppedAfter === null) this.#ask(this.#shared?.source ?? this.#own!);
  }

  /** A position that "now" has passed in all groups. A stream begins there if its source ends before it is placed. */
  #behindNow(groups: readonly GroupId[]): Position {
    const positions = groups.map((id) => this.#context.replicas.messages(id).replica.applied);
    return positions.reduce((least, position) => comparePositions(position, least) < 0 ? position : least);
  }

  #begin(after: StartPoint): void {
    const { joinable, groups, filter } = this.#merging;
    const shared = joinable?.get(this.#key);
    this.#ownAfter = after;
    if (shared !== undefined && this.#canJoin(shared, after)) {
      const position = after === "now" ? shared.source.position : after;
      this.#join(shared, position === null ? "" : formatPosition(position));
      this.#ask(shared.source);
      return;
    }
    const source = new Source(
      this.#context,
      filter(this.#beginAgain),
      { groups, after },
      this,
    );
    if (after === "now" && shared === undefined && joinable !== null) {
      this.#join(new Shared(this.#context, source, { joinable, key: this.#key, hasCaughtUp: true }), "");
    } else this.#own = source;
    this.#ask(source);
  }

  /** The reader has every event up to this position. */
  get #passed(): Position {
    const emitted = this.position === "" ? start : parsePosition(this.position)!;
    return [emitted, this.#reported ?? this.begunAfter, this.#droppedAfter ?? start].reduce(latest);
  }

  /** See `Trimmed.skip`. */
  #skip(position: Position): boolean {
    if (this.#reported !== null) return false;
    if (comparePositions(position, this.begunAfter) > 0) this.begunAfter = this.#boundary(position);
    return true;
  }

  /** A source that only skipped the events would withhold them from the streams that come to share it. */
  readonly #beginAgain = (position: Position): boolean => {
    if (!this.#skip(position)) return false;
    // Unlike `drop`, this must not wake the feed, which is taking an event.
    this.#cancelConfirm();
    [this.#droppedAfter, this.#caughtUpAt] = [this.begunAfter, null];
    return true;
  };

  /** There may have been no command at the position, and a reader that resumed from it would fail the history check. */
  #boundary(position: Position): Position {
    return parsePosition(boundary(this.#context, formatPosition(position)))!;
  }

  #checkLag(onLag: (handover: Handover<E>) => void): void {
    const lags = this.#merging.groups.some((group) => group !== metaId && this.#context.peers.lags(group));
    // `position` is past an event that the reader has yet to take.
    if (!lags || this.#first.length > 0 || this.#stopped) return;
    // A handover cancels the check of the reader's position. Only a replica of that position's group would repeat it.
    const { after: first, groups } = this.#merging;
    const isRepeated = typeof first === "object" && first !== null && groups.includes(first.group) &&
      comparePositions(this.#passed, first) === 0;
    if (this.#feed.isPaused && !isRepeated) return;
    const after = this.#reported === null ? "start" : formatPosition(this.#passed);
    onLag({ feed: this.#feed, after, hasCaughtUp: this.#sentCaughtUp });
  }

  get #key(): string {
    return this.#merging.groups.toSorted((a, b) => a - b).join();
  }

  #canJoin(shared: Shared<E>, after: StartPoint): boolean {
    if (after === "now") return shared.hasCaughtUp;
    return after !== null && shared.evictedUpTo !== null && formatPosition(after) >= shared.evictedUpTo;
  }

  #join(shared: Shared<E>, position: Version): void {
    this.#own = null;
    this.#shared = shared;
    this.position = position;
    shared.join(this);
  }

  /** Requests a callback for when everything ordered so far has been delivered. */
  #ask(source: Source<E>): void {
    const isAdvancing = this.#isAdvancing;
    this.#isCaughtUp = false;
    this.#cancelConfirm = source.confirm(isAdvancing ? [] : this.#merging.groups, (delivered) => {
      this.#isCaughtUp = true;
      if (!this.#sentCaughtUp) {
        const position = comparePositions(delivered, this.#floor) > 0 ? delivered : this.#floor;
        this.#caughtUpAt = formatPosition(
          isAdvancing ? position : source.filter.resumeFrom?.(position) ?? position,
        );
      }
      this.#feed.wake();
    }, isAdvancing ? this.#floor : undefined);
  }

  #followLosses(losses: readonly Losses[], after: Position): void {
    const find = (): void => {
      this.#loss = lostCommands(losses).find(({ until }) => comparePositions(until, after) > 0);
    };
    find();
    this.#unlisten = losses.map((one) =>
      one.listen(() => {
        find();
        // The replica is in the middle of a command.
        void Promise.resolve().then(() => this.#feed.wake());
      })
    );
  }

  /** The surviving events come first, so a reader that resumes after the loss misses none of them. */
  #takeUntilLoss(): E | Notice | null {
    const [event, loss] = [this.#take(), this.#loss];
    if (loss === undefined || event === null && this.#feed.isPaused) return event;
    const isReached = event === null
      ? this.#sentCaughtUp && this.#isEmpty && this.#own?.isCaughtUp !== false
      : "position" in event && event.position >= formatPosition(loss.until);
    if (isReached) throw lostError("continue these deliveries", loss);
    return event;
  }

  #take(): E | Notice | null {
    for (;;) {
      const first = this.#first.shift();
      if (first !== undefined) return first;
      if (this.#droppedAfter !== null) this.#restart(this.#droppedAfter);
      const before = this.position;
      const event = this.#shared === null ? this.#own!.take() : this.#shared.take(this);
      if (event === null && this.#droppedAfter !== null) continue;
      if (event !== null) {
        if (!this.#reserveFor(event, before)) return null;
        this.position = event.position;
        this.#reported ??= start;
      }
      const caughtUpAt = this.#caughtUpAt;
      if (caughtUpAt !== null && (event === null ? this.#isEmpty : event.position > caughtUpAt)) {
        this.#caughtUpAt = null;
        this.#sentCaughtUp = true;
        this.#isAdvancing = false;
        if (event !== null) this.#first.push(event);
        // An earlier position would promise the events that a stream from the oldest one has skipped.
        const position = [caughtUpAt, before, formatPosition(this.begunAfter)].reduce((a, b) =>
          a > b ? a : b
        );
        this.#reported = parsePosition(position);
        return { kind: "caught-up", position };
      }
      if (event !== null || this.#shared !== null || !this.#share()) return event;
    }
  }

  /** Whether there is room for the event, and for those that the stream's own source has buffered. */
  #reserveFor(event: E, emitted: Version): boolean {
    if (this.#feed.room === undefined) return true;
    const { filter } = this.#shared?.source ?? this.#own!;
    const bytes = filter.sizeOf(event) + (this.#own?.filter.buffered?.()?.bytes ?? 0);
    return bytes <= unreservedBytes || this.#reserve(bytes, event, emitted);
  }

  /** Without room, the stream keeps nothing, and continues with the event `first` once there is. */
  #reserve(bytes: number, first: E, emitted: Version): boolean {
    const wait = this.#feed.room!.reserve(bytes);
    if (wait === null) return true;
    void wait.then(this.#feed.pause());
    this.position = emitted;
    if (this.#own === null) this.next--;
    else {
      this.#own.close();
      this.#own = null;
      this.drop(positionBefore(parsePosition(first.position)!));
    }
    return false;
  }

  /** Whether no message is waiting for its duplicate check. */
  get #isEmpty(): boolean {
    return (this.#shared?.source ?? this.#own!).filter.isEmpty;
  }

  /**
   * Shares the stream's own source, or replaces it with a shared one. Returns false if that is not possible
   * yet. Call when the reader has taken every available event.
   */
  #share(): boolean {
    const source = this.#own!;
    const { position } = source;
    const { joinable, groups } = this.#merging;
    if (
      joinable === null || !this.#isCaughtUp || !this.#sentCaughtUp || position === null || !this.#isEmpty
    ) {
      return false;
    }
    const shared = joinable.get(this.#key);
    if (shared === undefined) {
      const mine = new Shared(this.#context, source, { joinable, key: this.#key, hasCaughtUp: false });
      this.#join(mine, formatPosition(position));
      source.confirm(groups, () => mine.markCaughtUp());
      return true;
    }
    const { evictedUpTo } = shared;
    if (evictedUpTo === null) return false;
    if (formatPosition(position) >= evictedUpTo) {
      this.#join(shared, formatPosition(position));
      source.close();
      return true;
    }
    // The gap may be empty, and then no command would arrive to show that it has been crossed.
    this.#isCaughtUp = false;
    this.#cancelConfirm = source.confirm([], () => {
      this.#isCaughtUp = true;
      this.#feed.wake();
    }, parsePosition(evictedUpTo)!);
    return false;
  }

  // ── What a supply calls ──────────────────────────────────────────────────────────────────────────────────

  get hasPendingRead(): boolean {
    return this.#feed.hasPendingRead;
  }

  wake(): void {
    this.#feed.wake();
    const buffered = this.#feed.room && !this.#stopped && this.#own?.filter.buffered?.();
    if (buffered) this.#reserve(buffered.bytes, buffered.first, this.position);
  }

  stall(notice: Notice): void {
    this.#first.push(notice);
    this.#feed.wake();
  }

  fail(error: unknown): void {
    this.#feed.fail(error);
  }

  lose(oldest: Position): void {
    const upTo = this.#boundary(oldest);
    const began = this.#own === null || this.#ownAfter === "now" ? null : this.#ownAfter ?? start;
    // A source that began in what the journal still has was not lost by a trim: its commands are being rolled back.
    if (this.#merging.recalls && (began === null || comparePositions(began, oldest) < 0)) {
      return this.#feed.guard(() => this.#cross(upTo))();
    }
    const position = formatPosition(upTo);
    this.#feed.fail(
      new CarillonError(
        "compacted",
        `Cannot continue these deliveries: commands up to ${position} have been trimmed`,
        { facts: { oldest: position } },
      ),
    );
  }

  /** Continues with a source that begins where the journal does. Its filter recalls the events before that. */
  #cross(upTo: Position): void {
    MARK: mark?.("deliveries: cross a trimmed part of the journal");
    this.#place(start);
    if (this.#stopped) return;
    const { groups, filter } = this.#merging;
    const [own, shared] = [this.#own, this.#shared];
    const after = latest(this.#passed, own?.filter.isEmpty ? own.position ?? start : start);
    const skip = (position: Position): boolean => this.#skip(position);
    const trimmed = comparePositions(after, upTo) < 0 ? { groups, after, upTo, skip } : undefined;
    this.#cancelConfirm();
    own?.close();
    [this.#shared, this.#droppedAfter, this.#caughtUpAt] = [null, null, null];
    shared?.leave(this);
    this.#ownAfter = latest(after, upTo);
    this.#own = new Source(this.#context, filter(this.#beginAgain, trimmed), {
      groups,
      after: this.#ownAfter,
    }, this);
    this.#ask(this.#own);
    this.#feed.wake();
  }

  /** The restart is deferred until the reader asks for an event, so an idle stream costs nothing. */
  drop(after: Position): void {
    this.#droppedAfter = after;
    this.#cancelConfirm();
    this.#caughtUpAt = null;
    this.#feed.wake();
  }

  #restart(after: Position): void {
    this.#droppedAfter = null;
    const shared = this.#shared;
    this.#own?.close();
    [this.#own, this.#shared] = [null, null];
    this.#begin(after);
    shared?.leave(this);
  }

  #stop(): void {
    this.#stopped = true;
    for (const unlisten of this.#unlisten) unlisten();
    this.#cancelHistoryCheck();
    this.#cancelConfirm();
    this.#own?.close();
    this.#shared?.leave(this);
    this.#place(start);
  }
}

/** Oldest first. The announcement of a restore concerns only keys, and may cover commands that this cluster has ordered. */
function lostCommands(losses: readonly Losses[]): readonly Loss[] {
  return losses.flatMap(({ all }) => all).filter(({ cause }) => cause !== "restore")
    .sort((a, b) => comparePositions(a.until, b.until));
}
