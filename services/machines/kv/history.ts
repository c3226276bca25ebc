/**
 * The recent changes of one KV machine. A watch can start after any position in this window, and a read can see the
 * state there. The history copies no value: it is an index of the changes, and retains the items that they replaced in
 * the data files.
 *
 * This is not replicated state: replicas may retain different amounts, and no command's effect depends on it.
 */
import type { Micros, Millis } from "../../../core/ids.ts";
import { comparePositions, formatPosition, latest, type Position, start } from "../../../core/position.ts";
import { kvService } from "../command.ts";
import { binaryBytes, binaryString, Reader } from "../../memory/bytes.ts";
import type { KeyRange } from "../keys.ts";
import type { DataFiles } from "../store/data_files.ts";
import { type Arrival, Arrivals } from "./arrivals.ts";
import { Changes, type Late } from "./changes.ts";
import { Cursor } from "./cursor.ts";
import { type Changed, itemAt, loadValue, takeChange } from "./cursor_values.ts";
import type { Entries } from "./entries.ts";
import { type ErasedRange, hullOf } from "./erased.ts";
import type { TenantOf } from "./holders.ts";
import { Listeners } from "./listeners.ts";
import { isKeepAlive, Renewals } from "./renewals.ts";
import { Evictor, type HistoryStats, type Large, type Retention } from "./retention.ts";
import { deadlineKind, deleteKind, isLate, keepAliveKind, noAddress, putKind, recordsMax } from "./run.ts";

export type { Changed, Cursor };

/** What a checkpoint has of a history. */
export interface StoredHistory {
  readonly changes: Changes;
  readonly large: Large | null;
  readonly arrivals: Uint8Array | null;
  readonly erased: Uint8Array | null;
}

/** Keys whose values may have to be erased from the node's files. */
export interface Remains extends KeyRange {
  /** `moved empty`: the range had no entries when it was handed over, but may have had some before. */
  readonly cause: "moved" | "moved empty" | "purged";
  /** The major of a purge's position. */
  readonly since?: number | undefined;
}

interface Listener extends KeyRange {
  readonly cursor: Cursor;
  readonly changed: () => void;
  readonly wantsRenewals: boolean;
}

/** A history is full after this many steps. */
const stepsMax = 32;
/** A waiting cursor is notified after this many steps even without a change in its range. */
export const quietSteps = 4;
/** A purge of a history with more records than these runs hold frees its values during the following polls. */
export const purgedRunsPerStep = 32;

export class History {
  /** Cursors ignore these: they read only the changes that this group has made. */
  readonly arrivals = new Arrivals();
  /** For the node's erasure, which empties it. */
  readonly remains: Remains[] = [];
  #changes: Changes;
  #renewals = new Renewals(start);
  readonly #evictor: Evictor;
  readonly #listeners = new Listeners<Listener>();
  onListen: (range: KeyRange) => void = () => {};
  readonly #reader = new Reader();
  /** The position of the last keep-alive, or of the last change before a restore. */
  #touched: Position = start;
  /** Set while a parked command is being executed. */
  #late: Late | null = null;
  /** Counts the changes by the part of the bounds that they take. */
  #steps = 0;
  /** The newest position when `shed` last notified all cursors. */
  #remindedAt: Position = start;
  /** The bytes that the current command has written. They take room in the history too, if a move clears them. */
  #written = 0;
  /** The pass that frees purged values, and the keys of later purges, which need another. */
  #purging: Generator<void, void> | null = null;
  #unpurged: KeyRange | null = null;

  constructor(files: DataFiles, bounds: Retention) {
    this.#changes = this.#attach(new Changes(start, files));
    this.#evictor = new Evictor(this.#changes, bounds);
    // A cursor may have found one of the evicted values already.
    this.#evictor.onHolders = (ranges) => this.#listeners.eachOverlapping(ranges, this.#schedule);
  }

  get changes(): Changes {
    return this.#changes;
  }

  get renewals(): Renewals {
    return this.#renewals;
  }

  /** For a checkpoint; not a copy. */
  get stored(): StoredHistory {
    const changes = this.#changes;
    changes.erased.trim(changes.oldest);
    const erased = changes.erased.write();
    return { changes, large: this.#evictor.large, arrivals: this.arrivals.write(), erased };
  }

  /** All changes after this position are retained, with the versions that they replaced, unless they are erased. */
  get oldest(): Position {
    return this.#changes.oldest;
  }

  /** Like `oldest`, also for the tenants whose values were evicted first. */
  get oldestOfAll(): Position {
    return latest(this.oldest, this.#changes.erased.evictedThrough);
  }

  /** The position of the group's first change; null if it has none, and `start` if that is no longer known. */
  get firstWrite(): Position | null {
    const changes = this.#changes;
    if (comparePositions(this.oldest, start) > 0) return start;
    if (changes.first === changes.end) return null;
    const run = changes.runOf(changes.first);
    return run.position(changes.first - run.first);
  }

  /** No change is later, not even an evicted one. */
  get newest(): Position {
    return latest(this.#changes.last, this.#touched);
  }

  /** This group has all changes of these keys after this position. */
  oldestOf(from: string, to: string | null): Position {
    return latest(this.movedInAt(from, to), this.retainedAfter({ from, to }));
  }

  /** All changes that this group has made to these keys after this position are retained. */
  retainedAfter(range: KeyRange): Position {
    return latest(this.oldest, this.#changes.erased.through(range));
  }

  /** The position at which keys of this range last moved here from another group. */
  movedInAt(from: string, to: string | null): Position {
    return this.arrivals.after(start, [{ from, to }]).at(-1)?.at ?? start;
  }

  stats(): HistoryStats {
    const { bytes, indexBytes, first, end, purged } = this.#changes;
    const { evictedBy, owedBytes } = this.#evictor;
    return {
      bytes: bytes - owedBytes,
      indexBytes: indexBytes + this.#renewals.indexBytes + purged.bytes,
      changes: end - first,
      evictedBy,
    };
  }

  retain(bounds: Partial<Retention>): void {
    this.#evictor.retain(bounds);
    this.#listeners.callDue();
  }

  /** Keeps a reserve beyond the bound on bytes, from which the largest tenant's values are evicted first. */
  share(tenantOf: TenantOf | null): void {
    this.#evictor.tenantOf = tenantOf;
  }

  /** Keeps the changes after a position beyond the bound on bytes, until the returned function is called. Erasures of `keys` wait too. */
  keep(after: Position, keys?: KeyRange): () => void {
    return this.#evictor.keep(after, keys);
  }

  /** Evicts the oldest changes, whatever keeps them, until `bytes` are freed. Returns the bytes freed, including those left for later steps. */
  shed(bytes: number): number {
    const freed = this.#evictor.shed(bytes);
    this.#remindOfEviction();
    this.#listeners.callDue();
    return freed;
  }

  /** Notes that another group may own these keys soon, so that they may have to be erased here. */
  depart({ from, to }: KeyRange, hadEntries: boolean): void {
    this.remains.push({ from, to, cause: hadEntries ? "moved" : "moved empty" });
  }

  /** Has the range's dead items erased from the files, wherever its keys are: after a purge, or a cancelled move. */
  discard(position: Position, { from, to }: KeyRange, since?: number): void {
    this.#changes.erased.addPurge({ from, to, through: position });
    this.remains.push({ from, to, cause: "purged", since });
  }

  /** See `Changes.lastChanges`. */
  lastChanges<Range extends KeyRange>(ranges: readonly Range[]): Generator<void, Map<Range, Position>> {
    return this.#changes.lastChanges(ranges);
  }

  /** What keeps these changes from being erased after a move: `store.history`, or `keep`. */
  keeperOf(range: ErasedRange): "time" | "hold" | null {
    return this.#evictor.keeperOf(range);
  }

  /** Frees the old values of these ranges, and of no other key. Readers are refused immediately. Yields after each run. */
  *erase(ranges: readonly ErasedRange[]): Generator<void, void> {
    if (ranges.length === 0) return;
    this.#refuse(ranges);
    for (const _ of this.#strip(hullOf(ranges))) yield this.publish();
  }

  #refuse(ranges: readonly ErasedRange[]): void {
    const changes = this.#changes;
    changes.erased.trim(changes.oldest);
    for (const range of ranges) if (comparePositions(range.through, start) > 0) changes.erased.add(range);
  }

  *#strip(hull: KeyRange): Generator<void, void> {
    const changes = this.#changes;
    for (const run of [...changes.runs]) {
      if (changes !== this.#changes) return;
      const records = changes.erasedIn(run, hull);
      for (const record of records) changes.strip(run, record);
      // A cursor may have found one of them already.
      if (records.length > 0) this.#listeners.eachOverlapping([hull], this.#schedule);
      yield;
    }
  }

  /** Whether an erased change in this range still retains a value. Yields after each run. */
  *retainsErased(range: KeyRange): Generator<void, boolean> {
    const changes = this.#changes;
    for (const run of [...changes.runs]) {
      if (changes.erasedIn(run, range).some((record) => run.previous(record) !== noAddress)) return true;
      yield;
    }
    return false;
  }

  /** Erases the values that this range has had before the current command, whatever keeps them. None was replaced after `through`. */
  purge(position: Position, { from, to }: KeyRange, through?: Position): void {
    const purge = { from, to, through: through ?? position };
    this.discard(position, purge, position.major);
    if (through !== undefined && comparePositions(through, this.oldest) <= 0) return;
    // With a record, the purge counts towards the bounds. One that was parked has its record already.
    if (through === undefined && this.#late === null) this.#addPlaceholder(position);
    this.#refuse([purge]);
    if (this.#changes.end - this.#changes.first > purgedRunsPerStep * recordsMax) {
      this.#unpurged = hullOf([purge, this.#unpurged ?? purge]);
      this.#changes.isPurging = true;
    } else for (const _ of this.#strip(purge));
    this.#publishPurge();
  }

  /** Deletes these sorted keys of a range, and erases its history. Neither their values nor their names take room in it. */
  purgeEntries(entries: Entries, position: Position, range: KeyRange, keys: readonly string[]): void {
    const changes = this.#changes;
    const { index, files } = entries;
    // As retained items, they are no longer current for the records that wrote them.
    const items = keys.map((key) => {
      index.find(key);
      const { address } = index;
      files.retain(address);
      entries.delete();
      return address;
    });
    this.#refuse([{ ...range, through: position }]);
    for (const _ of this.#strip(range));
    for (const address of items) files.free(address);
    if (this.#late === null) this.#addPlaceholder(position);
    const placeholder = this.#late === null ? changes.end - 1 : changes.heldAt(position)?.placeholder ?? -1;
    let isWatched = false;
    this.#listeners.eachOverlapping([range], (listener) => {
      isWatched = true;
      if (this.#late === null) this.#tell(listener);
    });
    const page = { ...range, keys: isWatched ? keys : null };
    if (placeholder >= changes.first) changes.purged.add(placeholder, page, this.#evictor.purgedBytes);
    this.#publishPurge();
  }

  /** Open watches must learn a position from which they can resume. */
  #publishPurge(): void {
    this.#steps += quietSteps;
    this.#remind();
    this.publish();
  }

  /** Steps assume a history as long as its bounds, so a quiet watch may no longer be able to resume from its last position. */
  #remindOfEviction(): void {
    if (comparePositions(this.oldestOfAll, this.#remindedAt) <= 0) return;
    this.#remindedAt = this.newest;
    this.#steps += quietSteps;
    this.#remind();
    this.#listeners.callDue();
  }

  /** Lets an idle history shrink to its bounds. A large command counts once no cursor has read it for `unreadMs`. */
  poll(now: Millis, unreadMs: Millis): void {
    const isShedding = this.#evictor.owedBytes > 0;
    this.#evictor.poll(now, unreadMs);
    this.#changes.purged.poll(now, unreadMs);
    if (this.#evictor.expire() || isShedding) this.#remindOfEviction();
    this.#listeners.callDue();
    if (this.#changes.isPurging) this.#continuePurge();
  }

  #continuePurge(): void {
    if (this.#purging === null) [this.#purging, this.#unpurged] = [this.#strip(this.#unpurged!), null];
    for (let runs = 0; runs < purgedRunsPerStep && this.#purging !== null; runs++) {
      if (this.#purging.next().done) this.#purging = null;
    }
    this.#changes.isPurging = this.#purging !== null || this.#unpurged !== null;
    this.publish();
  }

  /**
   * Writes the entry last looked up in the index; see `Entries.put`. Positions must not descend. Listeners are not
   * notified until `publish`.
   */
  put(
    entries: Entries,
    exists: boolean,
    position: Position,
    entry: Reader,
    keyLength: number,
    deadline: Micros | null,
  ): void {
    if (exists && deadline === null && this.#late === null && isKeepAlive(entries, entry, keyLength)) {
      this.#keepAlive(entries, position, entry, keyLength);
      entries.put(true, position, entry, keyLength, null);
      return;
    }
    this.#written += entry.left;
    this.#add(putKind, position, entry.bytes, entry.at, keyLength, exists ? entries : null, deadline);
    const run = this.#changes.open!;
    run.addresses[2 * run.count - 2] = entries.put(exists, position, entry, keyLength, deadline);
  }

  /** Like `put`, for deleting the entry that the index has found. Its key is in the `length` bytes at `from`. */
  delete(entries: Entries, position: Position, key: Uint8Array, from: number, length: number): void {
    this.noteDeletion(entries, position, key, from, length);
    entries.delete();
  }

  /** Like `delete`, if the caller removes the entry. */
  noteDeletion(entries: Entries, position: Position, key: Uint8Array, from: number, length: number): void {
    this.#add(deleteKind, position, key, from, length, entries, null);
    this.#evictor.boundDeletion();
  }

  /**
   * Call before the entry that the index has found is replaced or deleted without a change that watches see. Frees its
   * item, unless a retained change has written it.
   */
  drop({ index: { key, version, address }, files }: Entries): void {
    const writer = this.#changes.writerOf(key, version, address);
    if (writer === null) files.free(address);
    else this.#changes.keepWritten(writer);
  }

  /** Call before the deadline of the entry that the index has found is extended, and `publish` afterwards. */
  renew(entries: Entries, position: Position, key: string): void {
    const flags = deadlineKind | (this.#late === null ? 0 : isLate);
    this.#renewals.note(flags, position, this.#reader.reset(binaryBytes(key)), key.length, entries);
    this.#renewals.evictDownTo(this.#evictor.renewalsBytes);
    this.#listeners.eachOf(key, (listener) => listener.wantsRenewals && this.#schedule(listener));
  }

  #keepAlive(entries: Entries, position: Position, entry: Reader, keyLength: number): void {
    this.#renewals.note(keepAliveKind, position, entry, keyLength, entries);
    this.#renewals.evictDownTo(this.#evictor.renewalsBytes);
    this.#touched = position;
    this.drop(entries);
    this.#listeners.eachOf(entries.index.key, this.#schedule);
  }

  #add(
    kind: number,
    position: Position,
    key: Uint8Array,
    from: number,
    length: number,
    replaces: Entries | null,
    deadline: Micros | null,
  ): void {
    const changes = this.#changes;
    const late = this.#late;
    const size = changes.add(
      late === null ? kind : kind | isLate,
      position,
      key,
      from,
      length,
      replaces,
      deadline,
    );
    changes.account(changes.open!, changes.open!.count - 1);
    if (late !== null) late.count++;
    changes.files.announce(size);
    if (late === null && !this.#listeners.isEmpty) {
      this.#listeners.eachOf(binaryString(key, from, from + length), this.#tell);
    }
  }

  /** A command that writes these keys has been parked. */
  hold(position: Position, ranges: readonly KeyRange[]): void {
    const changes = this.#changes;
    this.#addPlaceholder(position);
    changes.held.set(formatPosition(position), { position, ranges, placeholder: changes.end - 1 });
    this.#listeners.eachOverlapping(ranges, this.#tell);
    this.publish();
  }

  #addPlaceholder(position: Position): void {
    const changes = this.#changes;
    changes.files.announce(changes.addPlaceholder(position));
    changes.account(changes.open!, changes.open!.count - 1);
  }

  /** A checkpoint's parked command writes these keys. Until this is known, its placeholder stops all cursors. */
  holdAgain(position: Position, ranges: readonly KeyRange[]): void {
    const held = this.#changes.heldAt(position);
    if (held === undefined) return;
    held.ranges = ranges;
    this.#listeners.each((listener) => listener.cursor.heldAt !== null && this.#schedule(listener));
    this.publish();
  }

  /**
   * Releases a parked command; `act` applies its changes. After the restore of a checkpoint without history it has no
   * placeholder, and no cursor needs one.
   */
  release(position: Position, act: () => void): void {
    const changes = this.#changes;
    const late = this.#late = { from: changes.end, count: 0 };
    act();
    this.#late = null;
    // Its tenant's values may have been evicted beyond this position meanwhile.
    const evicted = comparePositions(position, changes.erased.evictedThrough) > 0
      ? []
      : changes.erasedKeys(late);
    if (evicted.length > 0) { for (const _ of this.#strip(hullOf(evicted))); }
    const held = changes.heldAt(position);
    if (held !== undefined) {
      changes.held.delete(formatPosition(position));
      if (late.count > 0 && held.placeholder >= changes.first) changes.lates.set(held.placeholder, late);
      this.#listeners.eachOverlapping(held.ranges, this.#schedule);
    }
    this.publish();
  }

  arrive(arrival: Arrival): void {
    this.arrivals.add(arrival);
    this.wake(arrival);
  }

  /** Notifies the listeners of these keys, whose owner has changed. */
  wake(range: KeyRange): void {
    this.#listeners.eachOverlapping([range], this.#schedule);
    this.publish();
  }

  /**
   * Evicts what is too much, and notifies the listeners. Call it after the last change at a position, so that a listener
   * can tell whether more changes follow at that position.
   */
  publish(): void {
    if (this.#late !== null) return;
    const step = this.#step;
    const share = Math.max(this.#evictor.settle(), this.#written / this.#evictor.bounds.bytes);
    this.#written = 0;
    this.#steps += Math.min(share, 1) * stepsMax;
    if (this.#step > step) this.#remind();
    this.#listeners.callDue();
  }

  get #step(): number {
    return Math.floor(this.#steps);
  }

  /**
   * A cursor that is not waiting may have lost its next change to eviction, and one that has waited long should learn
   * of a newer position.
   */
  #remind(): void {
    const step = this.#step;
    this.#listeners.each((listener) => {
      const { cursor } = listener;
      if (cursor.state === "waits") {
        if (step - cursor.step < quietSteps) return;
        cursor.step = step;
      }
      this.#schedule(listener);
    });
  }

  readonly #schedule = (listener: Listener): void => void this.#listeners.due.add(listener);

  /** Schedules a listener for the newest record. */
  readonly #tell = (listener: Listener): void => {
    listener.cursor.wake(this.#step);
    this.#listeners.due.add(listener);
  };

  /**
   * Switches to a restored state at `position`, which last changed at `newest`. Cursors continue in its history, if that
   * reaches back to them. The listeners wait for `endRestore`: until then, they would see the old parked commands.
   */
  restart(position: Position, newest: Position, files: DataFiles, stored: StoredHistory | null): void {
    this.#changes = this.#attach(stored?.changes ?? new Changes(newest, files));
    this.#renewals = new Renewals(position);
    this.#touched = newest;
    this.#purging = this.#unpurged = null;
    this.#evictor.restart(this.#changes, stored?.large ?? null);
    this.arrivals.restore(stored?.arrivals ?? null);
    this.#listeners.each(({ cursor }) => void this.seek(cursor));
  }

  endRestore(): void {
    this.#listeners.each(this.#schedule);
    this.#listeners.callDue();
  }

  #attach(changes: Changes): Changes {
    changes.files.keepers.set(kvService, {
      fill: () => changes.close(),
      leave: (file) => changes.leave(file),
      lose: (address) => changes === this.#changes && this.#evictor.evictDamaged(changes.endOfNeed(address)),
    });
    return changes;
  }

  /**
   * Opens a cursor for the changes after `after`, which may be in the future. Null if some of them have been evicted or erased.
   */
  open(after: Position, from: string, to: string | null): Cursor | null {
    if (comparePositions(this.retainedAfter({ from, to }), after) > 0) return null;
    const cursor = new Cursor({ from, to }, after, this.#changes, this.#renewals);
    cursor.step = this.#step;
    return cursor;
  }

  /**
   * Calls `changed` after each command with a change in the cursor's range, and occasionally without one. The
   * listener must `seek` each time, because eviction does not wait for it. A listener that keeps up misses nothing.
   */
  listen(cursor: Cursor, changed: () => void, wantsRenewals = false): () => void {
    cursor.state = "reads";
    this.onListen(cursor);
    return this.#listeners.add({ from: cursor.from, to: cursor.to, cursor, changed, wantsRenewals });
  }

  hasListener(range: KeyRange): boolean {
    let isFound = false;
    this.#listeners.eachOverlapping([range], () => isFound = true);
    return isFound;
  }

  /**
   * Moves the cursor to the next change in its range and returns its position; null if there is none yet,
   * "lost" if it may have been evicted.
   */
  seek(cursor: Cursor): Position | null | "lost" {
    return cursor.seek(this.#changes, this.#renewals, this.#step);
  }

  /**
   * Returns null if the change that `seek` has found can be taken now. Otherwise it reads the value from the disk:
   * afterwards, seek and load again. The cursor must not be lost.
   */
  load(cursor: Cursor): Promise<void> | null {
    return loadValue(this.#changes, cursor, this.#isCurrent);
  }

  readonly #isCurrent = (changes: Changes): boolean => changes === this.#changes;

  /** The stored size of the change that `seek` has found. */
  sizeAt(cursor: Cursor): number {
    const address = itemAt(this.#changes, cursor);
    return address === noAddress ? 0 : this.#changes.files.size(address);
  }

  /** Returns the change that `seek` has found and `load` has made ready, and moves the cursor past it. */
  take(cursor: Cursor): Changed {
    if (cursor.keepAlive === null && cursor.purged === null) this.#evictor.noteRead(cursor.next);
    return takeChange(this.#changes, cursor);
  }
}
