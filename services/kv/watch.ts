/**
 * Watches: streams the changes to a key range. A watch that does not resume from a position first gets the
 * existing entries. Nothing is buffered per watch: it only holds a cursor into the history of each partition,
 * and fails with `compacted` if its next change is evicted.
 *
 * Partitions are merged by position. A change is emitted once every other partition of the range has passed
 * its position. An idle partition confirms that by its group's clock.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { before, comparePositions, formatPosition, type Position, start } from "../../core/position.ts";
import { metaId } from "../../core/topology.ts";
import type { Change, Watch, WatchOptions, WatchRange } from "../api.ts";
import type { Context } from "../call/context.ts";
import { Feed } from "../stream/feed.ts";
import { followHistory } from "../call/history_check.ts";
import { binaryBytes } from "../memory/bytes.ts";
import { binaryText } from "../memory/text.ts";
import { rangeClaim } from "../machines/parking/claims.ts";
import { parseAfter } from "../call/parse.ts";
import { type Partitions, partitionsOf } from "../call/partitions.ts";
import type { Hosted } from "../replica/replicas.ts";
import { KvEntry } from "./entry.ts";
import { type Changed, type Cursor, quietChunks } from "../machines/kv/history.ts";
import { type KeyRange, parseRange } from "../machines/keys.ts";
import type { KvMachine, KvPage } from "../machines/kv/machine.ts";
import type { Stored } from "../machines/kv/outcome.ts";

/** The page size for reading the existing entries. */
const pageEntries = 256;
const pageBytes = 64 << 10;

/**
 * Throws `bad-key`, `bad-position`, `bad-request`, `too-large`, `no-partition`, `unreachable` or `closed`.
 */
export function watch(
  context: Context,
  partitions: Partitions,
  range: WatchRange,
  options: WatchOptions | undefined,
): Feed<Change> & Watch {
  if (context.requests.closed) throw new CarillonError("closed", "Cannot watch: this node is closed");
  const keys = parseRange(range, context.limits);
  const after = options?.after === undefined ? null : parseAfter(options.after);
  if (range.key !== undefined) partitions.groupOf(keys.from);
  const owned = partitions.within(keys.from, keys.to, false);
  const groups = new Set(owned.map(({ group }) => group));
  if (groups.size === 0) {
    throw new CarillonError("no-partition", "Cannot watch these keys: no group owns any of them");
  }
  const parts = Array.from(groups, (group) => new WatchedPartition(context.replicas.kv(group)));
  const watcher = new Watcher(context, parts, keys, after, options?.signal);
  const feed = watcher.open({
    areKnown: () => owned.every((part) => partitions.belongsTo(part, part.group)),
    haveLeft: () =>
      owned.some((part) => {
        const { moves } = context.replicas.kv(part.group).machine;
        return !moves.isEmpty && moves.leftOf(part) !== null;
      }),
  });
  return Object.assign(feed, { requestProgress: () => watcher.requestProgress() });
}

/**
 * Tracks which groups own the watched keys. A watch ends when some of them move, and can resume immediately.
 */
interface Ownership {
  /** Whether the topology still maps the keys to the groups that the watch started with. */
  areKnown(): boolean;
  /** Whether one of those groups has handed some of them over. The topology shows that slightly later. */
  haveLeft(): boolean;
}

/** Streams one group's changes to a range, whether or not it owns the keys. Used for key moves. */
export function watchGroup(
  context: Context,
  group: GroupId,
  keys: KeyRange,
  { after, signal }: { readonly after: Position; readonly signal: AbortSignal },
): Feed<Change> {
  const parts = [new WatchedPartition(context.replicas.kv(group))];
  return new Watcher(context, parts, keys, after, signal).open({
    areKnown: () => true,
    haveLeft: () => false,
  });
}

/** One group's share of a watch on another node. It ends if some of the ranges `owned` leave the group. */
export function watchOwned(
  context: Context,
  group: GroupId,
  keys: KeyRange,
  owned: readonly KeyRange[],
  { after, signal }: { readonly after: Position; readonly signal: AbortSignal },
): Feed<Change> & { advance(position: Position): void } {
  const hosted = context.replicas.kv(group);
  const partitions = partitionsOf(context.orderer.topology);
  const watcher = new Watcher(context, [new WatchedPartition(hosted)], keys, after, signal);
  const feed = watcher.open({
    areKnown: () => owned.every((range) => partitions.belongsTo(range, group)),
    haveLeft: () =>
      !hosted.machine.moves.isEmpty && owned.some((range) => hosted.machine.moves.leftOf(range) !== null),
  });
  return Object.assign(feed, { advance: (position: Position) => watcher.advance(position) });
}

/** One partition of the range. */
class WatchedPartition {
  readonly #hosted: Hosted<KvMachine>;
  cursor: Cursor | null = null;
  /** The position of the next change to emit; null if there is none yet. */
  head: Position | null = null;
  /** The next change has been evicted from the history. */
  lost = false;
  /** The cursor's chunk when the last resumable position was emitted. */
  emittedChunk = 0;
  /** The position of the initial state. Entries written later are emitted as changes. */
  began: Position = start;
  /** Cancels the pending confirmation, if there is one. */
  cancel: (() => void) | null = null;
  #passed: Position = start;

  constructor(hosted: Hosted<KvMachine>) {
    this.#hosted = hosted;
  }

  get machine(): KvMachine {
    return this.#hosted.machine;
  }

  get replica(): Hosted<KvMachine>["replica"] {
    return this.#hosted.replica;
  }

  /** Every change up to this position has been added to the history. */
  get passed(): Position {
    const heldAt = this.cursor?.heldAt;
    return heldAt ? before(heldAt) : latest(this.#passed, this.replica.applied);
  }

  pass(position: Position): void {
    this.#passed = latest(this.#passed, position);
  }

  seek(): void {
    if (this.cursor === null) return;
    const found = this.machine.history.seek(this.cursor);
    this.lost = found === "lost";
    this.head = found === "lost" ? null : found;
  }
}

class Watcher {
  readonly #context: Context;
  readonly #parts: readonly WatchedPartition[];
  readonly #keys: KeyRange;
  readonly #after: Position | null;
  readonly #feed: Feed<Change>;
  #unlisten: (() => void)[] = [];
  #cancelHistoryCheck = () => {};
  #cancelParked = () => {};
  /** Number of partitions that may still lack changes completed before the watch began. */
  #unconfirmed = 0;
  /**
   * The partitions whose existing entries remain to be read, the key up to which the first has been read, and
   * the entries read but not yet emitted.
   */
  #reading: WatchedPartition[] = [];
  #readTo = "";
  #page: Stored[] = [];
  /** A page is being read from the disk, or waits for a parked command. */
  #waiting = false;
  /** The position at which to emit `caught-up`; null if none is due. */
  #caughtUpAt: Position | null = null;
  /** Cancels the confirmations for a progress request; null if none is pending. */
  #cancelProgress: (() => void)[] | null = null;
  /** Another request arrived meanwhile, which those confirmations may not cover. */
  #isProgressQueued = false;
  /** A request is confirmed, and its `caught-up` is not scheduled yet. */
  #isProgressDue = false;
  #stopped = false;
  #haveLeft = (): boolean => false;

  constructor(
    context: Context,
    parts: readonly WatchedPartition[],
    keys: KeyRange,
    after: Position | null,
    signal: AbortSignal | undefined,
  ) {
    this.#context = context;
    this.#parts = parts;
    this.#keys = keys;
    this.#after = after;
    this.#feed = new Feed({ take: () => this.#take(), stop: () => this.#stop() }, context.feeds, signal);
  }

  open({ areKnown, haveLeft }: Ownership): Feed<Change> {
    this.#haveLeft = haveLeft;
    const remapped = this.#feed.guard(() => {
      if (!areKnown()) this.#feed.fail(this.#compacted(this.#furthest()));
    });
    this.#context.remaps.add(remapped);
    this.#unlisten.push(() => this.#context.remaps.delete(remapped));
    if (this.#after !== null && !this.#stopped) {
      this.#cancelHistoryCheck = followHistory(this.#context, this.#after, (error) => this.#feed.fail(error));
    }
    if (this.#stopped) return this.#feed;
    if (this.#after !== null && !this.#openCursors(() => this.#after!)) {
      this.#feed.fail(this.#compacted());
      return this.#feed;
    }
    this.#unconfirmed = this.#parts.length;
    for (const part of this.#parts) {
      const unwatch = this.#failWithoutQuorum(part);
      if (this.#stopped) break;
      const confirmed = (): void => {
        part.cancel = null;
        unwatch();
        if (this.#after !== null) part.pass(this.#after);
        if (--this.#unconfirmed === 0) this.#begin();
        else this.#feed.wake();
      };
      part.cancel = part.replica.confirm(
        part.replica.groups,
        this.#feed.guard(confirmed),
        this.#after ?? undefined,
      );
    }
    return this.#feed;
  }

  /** Emits a `caught-up` at this position or later, without asking a quorum. Call it only after the first. */
  advance(position: Position): void {
    this.#caughtUpAt = latest(this.#caughtUpAt ?? position, position);
    this.#feed.wake();
  }

  requestProgress(): void {
    this.#isProgressQueued = this.#cancelProgress !== null;
    if (this.#isProgressQueued || this.#stopped) return;
    let left = this.#parts.length;
    const confirmed = this.#feed.guard(() => {
      if (--left > 0) return;
      this.#cancelProgress = null;
      this.#isProgressDue = true;
      if (this.#isProgressQueued) this.requestProgress();
      this.#feed.wake();
    });
    const cancels: (() => void)[] = this.#cancelProgress = [];
    for (const { replica } of this.#parts) cancels.push(replica.confirm(replica.groups, confirmed));
  }

  /**
   * The existing entries are a linearizable read, which fails without a quorum. A resumed watch waits for the
   * group instead, and so does a node's own watch of the configuration.
   */
  #failWithoutQuorum({ replica }: WatchedPartition): () => void {
    if (this.#after !== null || replica.home === metaId) return () => {};
    const fail = (error: unknown): void => this.#feed.fail(error);
    try {
      const unwatch = this.#context.outages.watchStream(replica, () => "watch these keys", fail);
      this.#unlisten.push(unwatch);
      return unwatch;
    } catch (error) {
      fail(error);
      return () => {};
    }
  }

  /** Called once every partition has all writes that completed before the watch began. */
  #begin(): void {
    if (this.#after === null) {
      for (const part of this.#parts) part.began = part.replica.applied;
      this.#openCursors(({ began }) => began);
      this.#reading = [...this.#parts];
    }
    this.#caughtUpAt = this.#furthest();
    this.#feed.wake();
  }

  /**
   * Opens a cursor in each partition and subscribes. Returns false if a history does not reach back that far.
   */
  #openCursors(after: (part: WatchedPartition) => Position): boolean {
    for (const part of this.#parts) {
      part.cursor = part.machine.history.open(after(part), this.#keys.from, this.#keys.to);
      if (part.cursor === null) return false;
      part.emittedChunk = part.cursor.chunk;
      const changed = (): void => {
        part.seek();
        this.#feed.wake();
      };
      this.#unlisten.push(part.machine.history.listen(part.cursor, this.#feed.guard(changed)));
      part.seek();
    }
    return true;
  }

  #stop(): void {
    this.#stopped = true;
    for (const unlisten of this.#unlisten) unlisten();
    this.#unlisten = [];
    this.#cancelHistoryCheck();
    this.#cancelParked();
    for (const cancel of this.#cancelProgress ?? []) cancel();
    for (const part of this.#parts) part.cancel?.();
  }

  #take(): Change | null {
    // A client that resumed from a later position would miss earlier changes in the keys' new group.
    if (this.#haveLeft()) return null;
    for (const { lost } of this.#parts) if (lost) throw this.#compacted();
    const entry = this.#entry();
    return entry !== null || this.#waiting ? entry : this.#change();
  }

  /**
   * Returns the next entry that existed when the watch began. Entries are read page by page, so that a large
   * range is never held in memory twice.
   */
  #entry(): Change | null {
    for (;;) {
      const stored = this.#page.shift();
      if (stored !== undefined) return { kind: "put", entry: new KvEntry(stored, this.#context) };
      const part = this.#reading[0];
      if (part === undefined || this.#waiting) return null;
      if (this.#awaitsParked(part)) return null;
      const page = part.machine.scan({
        from: later(this.#readTo, this.#keys.from),
        to: this.#keys.to,
        reverse: false,
        keysOnly: false,
        limit: pageEntries,
        bytes: pageBytes,
      });
      if (page instanceof Promise) {
        this.#waiting = true;
        page.then((page) => {
          this.#waiting = false;
          this.#acceptPage(part, page);
          this.#feed.wake();
        }).catch((error: unknown) => this.#feed.fail(error));
        return null;
      }
      this.#acceptPage(part, page);
    }
  }

  /** The initial state includes all commands up to `began`, so wait for those that are still parked. */
  #awaitsParked({ replica, began }: WatchedPartition): boolean {
    const parked = replica.parking.firstWriter(rangeClaim(this.#keys));
    if (parked === undefined || comparePositions(parked.position, began) > 0) return false;
    const changed = this.#feed.guard(() => {
      this.#cancelParked();
      this.#waiting = false;
      this.#feed.wake();
    });
    this.#waiting = true;
    parked.waiters.add(changed);
    this.#cancelParked = () => void parked.waiters.delete(changed);
    return true;
  }

  #acceptPage({ began }: WatchedPartition, { entries, more }: KvPage): void {
    // Entries written later are emitted as changes.
    this.#page = entries.filter(({ version }) => comparePositions(version, began) <= 0);
    this.#readTo = more ? `${entries.at(-1)!.key}\0` : "";
    if (!more) this.#reading.shift();
    // Entries written in the meantime were omitted above, so the watch is caught up only after those changes.
    if (this.#reading.length === 0) this.#caughtUpAt = this.#furthest();
  }

  /**
   * Returns the next change, or `caught-up` if there is none up to `#caughtUpAt`. Null until all partitions
   * have passed its position.
   */
  #change(): Change | null {
    let best: WatchedPartition | null = null;
    for (const part of this.#parts) {
      if (part.head !== null && (best === null || comparePositions(part.head, best.head!) < 0)) best = part;
    }
    const isFree = this.#caughtUpAt === null && this.#unconfirmed === 0;
    if (isFree && (this.#isProgressDue || best === null && this.#isStale())) {
      this.#isProgressDue = false;
      this.#caughtUpAt = this.#furthest();
    }
    const caughtUpAt = this.#caughtUpAt;
    if (best !== null && (caughtUpAt === null || comparePositions(best.head!, caughtUpAt) <= 0)) {
      return this.#allPassed(best.head!) ? this.#emit(best) : null;
    }
    if (caughtUpAt === null || !this.#allPassed(caughtUpAt)) return null;
    this.#caughtUpAt = null;
    this.#markEmitted();
    return { kind: "caught-up", position: formatPosition(caughtUpAt) };
  }

  #emit(part: WatchedPartition): Change {
    const changed = part.machine.history.take(part.cursor!);
    part.seek();
    // All changes of a command, in all partitions, are in the histories before any listener is notified.
    const follows = this.#parts.some(({ head }) =>
      head !== null && comparePositions(head, changed.position) === 0
    );
    if (!follows) this.#markEmitted();
    return { ...this.#toChange(changed), ...(follows ? { more: true } : {}) };
  }

  #toChange({ key, position, content, ...ending }: Changed): Change {
    if (content !== null) {
      const stored = { key, version: position, ...content, ...ending };
      return { kind: "put", entry: new KvEntry(stored, this.#context) };
    }
    return {
      kind: "delete",
      key: binaryText(key),
      keyBytes: binaryBytes(key),
      position: formatPosition(position),
    };
  }

  /**
   * Whether all partitions have passed the position. Requests a confirmation from those that have not. A
   * partition with a pending change has passed everything before it.
   */
  #allPassed(position: Position): boolean {
    let all = true;
    for (const part of this.#parts) {
      if (part.head !== null || comparePositions(part.passed, position) >= 0) continue;
      all = false;
      // The history notifies its listeners when a parked command is released.
      if (!part.cursor?.heldAt) this.#ask(part, latest(position, this.#furthest()));
    }
    return all;
  }

  /**
   * Keeps at most one confirmation pending per partition. It covers everything known so far, so that a busy
   * partition does not cause a request to an idle one for each change.
   */
  #ask(part: WatchedPartition, position: Position): void {
    if (part.cancel !== null) return;
    part.cancel = part.replica.confirm([], () => {
      part.cancel = null;
      part.pass(position);
      this.#feed.wake();
    }, position);
  }

  #furthest(): Position {
    return this.#parts.map(({ replica }) => replica.applied).reduce(latest, this.#after ?? start);
  }

  /** Whether the last emitted position is about to become too old to resume from. */
  #isStale(): boolean {
    return this.#parts.some(({ cursor, emittedChunk }) =>
      cursor !== null && cursor.chunk - emittedChunk >= quietChunks
    );
  }

  #markEmitted(): void {
    for (const part of this.#parts) part.emittedChunk = part.cursor!.chunk;
  }

  #compacted(position: Position = start): CarillonError {
    const { from, to } = this.#keys;
    const oldest = formatPosition(
      this.#parts.map(({ machine }) => machine.history.oldestOf(from, to)).reduce(latest, position),
    );
    return new CarillonError(
      "compacted",
      `Cannot continue this watch: changes up to ${oldest} have been compacted`,
      {
        facts: { oldest },
      },
    );
  }
}

function latest(a: Position, b: Position): Position {
  return comparePositions(a, b) >= 0 ? a : b;
}

function later(a: string, b: string): string {
  return a > b ? a : b;
}
