/**
 * The key-value state of one group: its entries, their recent changes, and the key ranges that have moved in or out.
 */
import type { Micros, Millis } from "../../../core/ids.ts";
import { comparePositions, formatPosition, type Position, start } from "../../../core/position.ts";
import { defaultServiceLimits } from "../../limits.ts";
import { binaryString, Reader, Writer } from "../../memory/bytes.ts";
import { readType, skipType, typeBytes, writeType } from "../../memory/content.ts";
import { Hash } from "../../memory/hash.ts";
import { type Claim, keysOf, rangeClaim } from "../parking/claims.ts";
import type { CommitVote } from "../parking/parked.ts";
import { AdoptedRecords } from "../idempotency/adopted.ts";
import { badRequest, type Machine, type Outcomes } from "../machine.ts";
import type { ItemLoader, Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import { DataFiles } from "../store/data_files.ts";
import { deadlinesTag } from "../store/metadata.ts";
import {
  always,
  ifAbsent,
  ifAtVersion,
  ifPresent,
  ifWithin,
  type KvOp,
  opAdd,
  opDelete,
  opErase,
  opExpire,
  opPurge,
  opPurgeEntries,
  opPurgeThrough,
  opPut,
  opPutFor,
  opReadLock,
  opRenew,
  readBounds,
  ttlBytes,
} from "./command.ts";
import { claimsOf } from "./claims.ts";
import { deadlineAfter, type Deadlines } from "./deadlines.ts";
import { Entries, type KvPage, type KvRange, longestKey } from "./entries.ts";
import { counterKey } from "./etcd_layout.ts";
import { EtcdRevisions } from "./etcd_revisions.ts";
import { History } from "./history.ts";
import { historyItems } from "./history_snapshot.ts";
import { contains, type KeyRange } from "../keys.ts";
import { Losses, opAnnounce, readAnnounce } from "./losses.ts";
import { MoveSteps } from "./move_steps.ts";
import { type MoveOp, Moves } from "./moves.ts";
import { kvOutcomes, type KvResult, type Stored } from "./outcome.ts";
import { type Former, HistoricalEntries } from "./historical_entries.ts";
import { applyPurge } from "./purge.ts";
import { applyErase, applyPurgeEntries, eraseRange } from "./range_deletion.ts";
import { OldKvLoader } from "./legacy/loader.ts";
import { KvLoader, type KvState } from "./restore.ts";
import { KvItems } from "./snapshot.ts";
import { refuseUnretained } from "./unretained.ts";

export type { KvPage, KvRange };

const created: KvResult = { kind: "written", created: true };
const replaced: KvResult = { kind: "written", created: false };
const deleted: KvResult = { kind: "deleted", existed: true };
const absent: KvResult = { kind: "deleted", existed: false };
const moved: KvResult = { kind: "moved" };
const locked: KvResult = { kind: "locked" };

export { erasedPerCommand } from "./range_deletion.ts";
/** Bounds the deletions of one command, so that it does not block others. */
export const expiredPerCommand = 500;

/** The entries copy a change, so small ones need no array of their own. */
const scratch = new Uint8Array(4 << 10);

export class KvMachine implements Machine {
  readonly outcomes: Outcomes = kvOutcomes;
  readonly tags: readonly number[] = [deadlinesTag];
  /** Not part of the replicated state: replicas may retain different amounts of history. */
  readonly history: History;
  /** The key ranges that have moved in or out. */
  readonly moves = new Moves();
  readonly losses: Losses = new Losses();
  readonly adopted: AdoptedRecords;
  readonly revisions: EtcdRevisions = new EtcdRevisions({
    writtenAt: () => this.moves.isForeign(counterKey) ? undefined : this.versionOf(counterKey)?.major,
    write: (position, value) => this.#store(position, counterKey, "", value, null),
  });
  readonly #steps: MoveSteps;
  /** Called when `firstDeadline` may be earlier than before. */
  onDeadline: () => void = () => {};
  onSubscribe: (claim: Claim) => void = () => {};
  /** Whether a parked command touches the key. Such a key does not expire, since commit votes may depend on it. */
  isHeld: (key: string) => boolean = () => false;
  #entries: Entries;
  readonly #part = new Reader();
  /** Whether the group had no keys when this node started. */
  readonly #isKeyless: boolean;

  constructor(
    {
      historyBytes,
      historyIndexBytes = defaultServiceLimits.historyIndexBytes,
      deletionIndexBytes = defaultServiceLimits.deletionIndexBytes,
      idempotencyKeys = defaultServiceLimits.idempotencyKeys,
      isKeyless = false,
    }: {
      readonly historyBytes: number;
      readonly historyIndexBytes?: number;
      readonly deletionIndexBytes?: number;
      readonly idempotencyKeys?: number;
      readonly isKeyless?: boolean;
    } = defaultServiceLimits,
    files: DataFiles = new DataFiles(),
  ) {
    this.#isKeyless = isKeyless;
    const bounds = { bytes: historyBytes, indexBytes: historyIndexBytes, deletionIndexBytes, after: null };
    this.history = new History(files, bounds);
    this.history.onListen = (range) => this.onSubscribe(rangeClaim(range));
    this.adopted = new AdoptedRecords(idempotencyKeys, files);
    this.#steps = new MoveSteps(this.moves, this.adopted, this.history);
    this.#entries = this.#listening(new Entries(files));
    this.#steps.onAdopt = (...copy) => this.revisions.adopt(...copy);
  }

  apply(position: Position, reader: Reader, reply: boolean, isOurs: boolean = reply): KvResult | null {
    const op = reader.u8();
    if (op > opDelete && op !== opPutFor) return this.#applyRare(op as RareOp, position, reader, isOurs);
    const condition = reader.u8();
    const version = condition === ifAtVersion ? reader.position() : start;
    const length = reader.u16();
    const key = reader.at;
    reader.skip(length);
    if (op !== opDelete) skipType(reader);
    if (
      !reader.ok || length === 0 || length > longestKey || condition > ifAtVersion ||
      op === opDelete && !reader.done || op === opPutFor && reader.left < ttlBytes || op === 0
    ) return badRequest;

    const { index } = this.#entries;
    const exists = index.findBytes(reader.bytes, key, length);
    if (!this.moves.isEmpty && this.moves.hasLeft(binaryString(reader.bytes, key, key + length))) {
      return moved;
    }
    if (condition !== always) {
      const holds = condition === ifAbsent
        ? !exists
        : exists && (condition === ifPresent || index.isAt(version));
      if (!holds) {
        if (isOurs) return { kind: "refused", current: exists ? this.#entries.current() : null };
        // The other replicas only store the version under the idempotency key, so they do not load the value.
        return reply ? { kind: "lost", version: exists ? index.version : null } : null;
      }
    }
    if (!this.revisions.isBlank && this.revisions.concerns(binaryString(reader.bytes, key, key + length))) {
      reader.rewind(key);
      return this.#applyCounted(op, exists, position, reader.binary(length), reader);
    }
    if (op === opDelete && !exists) return absent;
    reader.rewind(key);
    if (op === opPut) this.history.put(this.#entries, exists, position, reader, length, null);
    else if (op === opDelete) this.history.delete(this.#entries, position, reader.bytes, key, length);
    else this.#putFor(exists, position, reader, length);
    this.history.publish();
    return op === opDelete ? deleted : exists ? replaced : created;
  }

  claims(position: Position, reader: Reader): readonly Claim[] {
    return claimsOf(position, reader);
  }

  mayExpire(claim: Claim): boolean {
    const keys = this.deadlines.size === 0 ? null : keysOf(claim);
    return keys !== null && (claim.to !== null || this.deadlines.of(keys.from) !== null);
  }

  /** Only read locks address several groups. */
  commitVote(_position: Position, reader: Reader): CommitVote | null {
    return reader.u8() === opReadLock ? { isYes: true, result: locked } : null;
  }

  commit(): KvResult {
    return locked;
  }

  hasLeft(claim: Claim): boolean {
    const key = keysOf(claim)?.from;
    // Commands also claim etcd's counter without naming it.
    return key !== undefined && key !== counterKey && this.moves.hasLeft(key);
  }

  /** A command that only reads a key still delays its expiry. */
  isWatched(claim: Claim): boolean {
    const keys = claim.writes || this.mayExpire(claim) ? keysOf(claim) : null;
    return keys !== null && this.history.hasListener(keys);
  }

  hold(position: Position, claims: readonly Claim[], isRestored: boolean): void {
    const written: KeyRange[] = [];
    for (const claim of claims) {
      const keys = claim.writes ? keysOf(claim) : null;
      if (keys !== null) written.push(keys);
    }
    if (isRestored) this.history.holdAgain(position, written);
    else if (written.length > 0) this.history.hold(position, written);
  }

  release(position: Position, _claims: readonly Claim[], act: () => void): void {
    this.history.release(position, act);
  }

  released(claims: readonly Claim[], isRestored: boolean): void {
    if (isRestored) this.history.endRestore();
    if (this.deadlines.size > 0 && claims.some((claim) => keysOf(claim) !== null)) this.onDeadline();
  }

  /** The earliest deadline among the keys that can expire now. */
  get firstDeadline(): Micros | null {
    return this.deadlines.firstExcept(this.isHeld);
  }

  /** The version that a key has now; null if there is no such entry. */
  versionOf(key: string): Position | null {
    return this.#entries.index.find(key) ? this.#entries.index.version : null;
  }

  /**
   * This and the next two methods are for commands that change several keys. All changes get the command's position,
   * and `publish` must be called after the last. The keys must not have moved away (see `moves`). `deadline` is the
   * expiry time; see deadlines.ts. Returns the type as stored; see `EtcdRevisions.beforeWrite`.
   */
  write(
    position: Position,
    key: string,
    type: string,
    value: Uint8Array,
    deadline: Micros | null = null,
  ): string | null {
    const { revisions } = this;
    const stamped = revisions.concerns(key) ? revisions.beforeWrite(position, key, type, value) : type;
    if (stamped !== null) this.#store(position, key, stamped, value, deadline);
    return stamped;
  }

  #store(position: Position, key: string, type: string, value: Uint8Array, deadline: Micros | null): void {
    const size = key.length + typeBytes(type) + value.byteLength;
    const writer = new Writer(size <= scratch.length ? scratch : size).binary(key);
    writeType(writer, type);
    const { out } = writer.bytes(value);
    const exists = this.#entries.index.findBytes(out, 0, key.length);
    this.history.put(this.#entries, exists, position, this.#part.reset(out, 0, size), key.length, deadline);
  }

  /** Returns whether there was such an entry. */
  erase(position: Position, key: string): boolean {
    const isCounted = this.revisions.concerns(key) && this.#entries.index.find(key);
    if (isCounted && !this.revisions.beforeErase(position, key)) return false;
    const bytes = new Writer(key.length <= scratch.length ? scratch : key.length).binary(key).out;
    if (!this.#entries.index.findBytes(bytes, 0, key.length)) return false;
    this.history.delete(this.#entries, position, bytes, 0, key.length);
    return true;
  }

  /** Deletes the entries from `from` up to `to` (null: no end), or the first of them. Returns how many. */
  eraseRange(position: Position, from: string, to: string | null, limit: number = Infinity): number {
    return eraseRange(this, this.#entries, position, { from, to }, limit);
  }

  /** Notifies watchers of the changes since the last call. */
  publish(): void {
    this.history.publish();
  }

  /** A put or a deletion of one of etcd's keys. The reader is after the key. */
  #applyCounted(op: number, exists: boolean, position: Position, key: string, reader: Reader): KvResult {
    const wasDeleted = op === opDelete && this.erase(position, key);
    if (op !== opDelete) {
      const [type, value] = [readType(reader), reader.slice(reader.left - (op === opPut ? 0 : ttlBytes))];
      this.write(position, key, type, value, op === opPut ? null : deadlineAfter(position, reader.u53()));
    }
    this.publish();
    return op !== opDelete ? exists ? replaced : created : wasDeleted ? deleted : absent;
  }

  #putFor(exists: boolean, position: Position, reader: Reader, keyLength: number): void {
    const { bytes, at, left } = reader;
    const end = at + left - ttlBytes;
    const deadline = deadlineAfter(position, this.#part.reset(bytes, end, end + ttlBytes).u53());
    this.history.put(this.#entries, exists, position, this.#part.reset(bytes, at, end), keyLength, deadline);
  }

  #applyRare(op: RareOp, position: Position, reader: Reader, reply: boolean): KvResult | null {
    switch (op) {
      case opAdd:
        return this.#add(position, reader);
      case opRenew:
        return this.#renew(position, reader, reply);
      case opErase:
        return applyErase(this, position, reader);
      case opPurgeEntries:
        return applyPurgeEntries(this, this.#entries, position, reader);
      case opPurge:
      case opPurgeThrough:
        return applyPurge(this.history, op, position, reader);
      case opReadLock:
        return locked;
      case opExpire:
        return this.#expire(position, reader);
      case opAnnounce:
        return this.#announce(position, reader);
      default: {
        const result = this.#steps.apply(op satisfies MoveOp, position, reader, this.#entries);
        this.publish();
        return result;
      }
    }
  }

  /** Appending the position makes the key unique, and makes keys with the same prefix sort in write order. */
  #add(position: Position, reader: Reader): KvResult {
    const condition = reader.u8();
    const key = reader.binary(reader.u16()) + formatPosition(position);
    const bounds = condition === ifWithin ? readBounds(reader) : null;
    const type = readType(reader);
    const value = reader.slice(reader.left - ttlBytes);
    const micros = reader.u53();
    if (!reader.done || key.length > longestKey) return badRequest;
    if (this.moves.hasLeft(key) || bounds !== null && !contains(bounds, key)) return moved;
    this.write(position, key, type, value, micros === 0 ? null : deadlineAfter(position, micros));
    this.publish();
    return created;
  }

  /** Never shortens a TTL, so a delayed command is harmless. */
  #renew(position: Position, reader: Reader, reply: boolean): KvResult | null {
    reader.skip(1);
    const version = reader.position();
    const key = reader.binary(reader.u16());
    const micros = reader.u53();
    if (!reader.done || key === "") return badRequest;
    if (this.moves.hasLeft(key)) return moved;
    const { index, deadlines } = this.#entries;
    const exists = index.find(key);
    if (!exists || !index.isAt(version)) {
      return reply ? { kind: "refused", current: exists ? this.#entries.current() : null } : null;
    }
    const before = deadlines.of(key);
    if (before === null) return { kind: "renewed", deadline: null };
    const deadline = Math.max(before, deadlineAfter(position, micros));
    if (deadline > before) {
      this.history.renew(this.#entries, position, key);
      deadlines.set(key, deadline);
    }
    deadlines.noteRenewal(key, position.major);
    if (deadline > before) this.publish();
    return { kind: "renewed", deadline };
  }

  /**
   * After a crash, timestamps can be seconds ahead of all clocks. `until` keeps older entries from expiring early
   * then.
   */
  #expire(position: Position, reader: Reader): KvResult {
    reader.skip(1);
    const until = reader.left >= ttlBytes ? reader.u53() : Infinity;
    const { deadlines, index } = this.#entries;
    const keys = deadlines.due(Math.min(position.major, until), expiredPerCommand, this.isHeld);
    for (const key of keys) {
      // In a move that a release before 0.2.0 has begun, a copy of another group's entry expires silently.
      if (!this.moves.isForeign(key)) this.erase(position, key);
      else if (index.find(key)) {
        this.history.drop(this.#entries);
        this.#entries.delete();
      }
    }
    this.publish();
    return { kind: "erased", count: keys.length, more: keys.length === expiredPerCommand };
  }

  #announce(position: Position, reader: Reader): KvResult {
    const loss = readAnnounce(position, reader);
    if (loss === null) return badRequest;
    if (!this.losses.has(loss)) {
      this.losses.add({
        ...loss,
        revision: loss.revision && this.revisions.skipLost(position, loss.revision),
      });
      this.history.wake({ from: "", to: null });
    }
    return { kind: "announced" };
  }

  read(key: string): Stored | Promise<Stored> | null {
    return this.#entries.get(key);
  }

  scan(range: KvRange): KvPage | Promise<KvPage> {
    return this.#entries.scan(range);
  }

  count({ from, to }: KeyRange): number {
    return this.#entries.index.count(from, to);
  }

  spread(max: number): readonly string[] {
    return this.#entries.index.spread(max);
  }

  /** The keys of a range that can be deleted, in order. */
  keys(range: KeyRange, limit: number = Infinity): readonly string[] {
    if (this.revisions.isBlank) return this.#entries.keys(range, limit);
    return this.#entries.keys(range, limit + 1).filter((key) => !this.revisions.isPinned(key)).slice(
      0,
      limit,
    );
  }

  /** The latest version in a range; null if it is empty. */
  newestIn(range: KeyRange): Position | null {
    return this.#entries.newestIn(range);
  }

  /** Whether a command after this position may have changed the range, or is parked and may change it. */
  hasChanged(range: KeyRange, after: Position): boolean {
    if (this.history.arrivals.after(after, [range]).length > 0 || this.losses.after(after)) return true;
    const cursor = this.history.open(after, range.from, range.to);
    if (cursor === null || this.history.seek(cursor) !== null || cursor.heldAt !== null) return true;
    const { renewals } = this.history;
    if (comparePositions(renewals.oldest, after) > 0) return true;
    // A cursor does not see the extension of a TTL.
    let isRenewed = false;
    renewals.each(after, range, () => isRenewed = true);
    return isRenewed;
  }

  /** See `Entries.sizes`. */
  sizes(range: KeyRange, limit: number): readonly (readonly [string, number])[] {
    return this.#entries.sizes(range, limit);
  }

  /** The state immediately after `position`, which the replica must have passed. Throws `compacted`. */
  at(position: Position, range: KeyRange): HistoricalEntries {
    const arrival = this.history.movedInAt(range.from, range.to);
    refuseUnretained(this, { at: position, ranges: [range], arrival });
    return new HistoricalEntries(position, this.#entries, this.history);
  }

  /**
   * The entry that this group's first change of the key after `position` has replaced, even if the key has moved since.
   * Null if that change created the key, undefined if there is none up to `until`. Throws `compacted`.
   */
  replaced(key: string, position: Position, until: Position): Stored | Promise<Stored> | null | undefined {
    refuseUnretained(this, { at: position, until, ranges: [{ from: key, to: `${key}\0` }] });
    return new HistoricalEntries(position, this.#entries, this.history).replaced(key, until);
  }

  /**
   * Like `at`, for keys of which some have arrived since. It lacks the entries that other groups have replaced. This group
   * has changed none of the keys from `position` to `since`.
   */
  partAt(position: Position, range: KeyRange, since: Position): HistoricalEntries {
    refuseUnretained(this, { at: position, until: since, since, ranges: [range] });
    return new HistoricalEntries(position, this.#entries, this.history);
  }

  /** The entries at `position` that this group has replaced before it handed their keys over. Throws `compacted`. */
  formerly(position: Position, ranges: readonly KeyRange[], former: Former): HistoricalEntries {
    refuseUnretained(this, { at: position, until: former.until, ranges });
    return new HistoricalEntries(position, this.#entries, this.history, former);
  }

  /** Whether the state of these keys at this position is neither evicted, erased nor lost. */
  retains(position: Position, range: KeyRange = { from: "", to: null }): boolean {
    return comparePositions(this.history.retainedAfter(range), position) <= 0 &&
      !this.losses.between(position);
  }

  /** The number of entries in the range, and the total size of their keys and values. */
  measure(range: KeyRange): { readonly entries: number; readonly bytes: number } {
    return this.#entries.measure(range);
  }

  /** The estimated memory of the key index, with the deadlines. */
  get keyBytes(): number {
    return this.#entries.index.heldBytes + this.deadlines.heldBytes;
  }

  /** See `Entries.largestBytes`. */
  get largestBytes(): number {
    return this.#entries.largestBytes;
  }

  /** The stored size of an entry; 0 if there is none. */
  sizeOf(key: string): number {
    const { index, files } = this.#entries;
    return index.find(key) ? files.size(index.address) : 0;
  }

  get deadlines(): Deadlines {
    return this.#entries.deadlines;
  }

  get footprints(): Entries["footprints"] {
    return this.#entries.footprints;
  }

  get digests(): Entries["digests"] {
    return this.#entries.digests;
  }

  stats(): { readonly entries: number; readonly bytes: number; readonly heldBytes: number } {
    const { index, bytes, files } = this.#entries;
    return { entries: index.size, bytes, heldBytes: files.heldBytes };
  }

  digest(): string {
    const hash = this.#entries.addTo(new Hash());
    if (!this.moves.isEmpty) hash.text(binaryString(this.moves.write()));
    if (this.losses.all.length > 0) hash.bytes(this.losses.write()!);
    this.adopted.addTo(hash);
    return hash.digest();
  }

  /** The number of steps of moves that this replica has applied. */
  get moveSteps(): number {
    return this.#steps.applied;
  }

  /** See `MoveSteps.departures`. */
  get departures(): number {
    return this.#steps.departures;
  }

  get isBlank(): boolean {
    return this.#isKeyless && this.#entries.index.size === 0 && this.moves.isEmpty &&
      this.losses.all.length === 0 && this.history.changes.erased.purges.length === 0;
  }

  snapshot(_position?: Position, hasMetadata = false): KvItems {
    const { index, bytes, deadlines } = this.#entries;
    return new KvItems(
      { newest: this.#newest, entries: index.size, bytes },
      this.moves.isEmpty ? null : this.moves.write(),
      deadlines.size === 0 ? null : hasMetadata ? deadlines.size : deadlines.view(),
      this.losses.write(),
    );
  }

  snapshotHistory(): Items {
    return historyItems(this.history.stored);
  }

  poll(now: Millis, unreadMs: Millis): void {
    this.history.poll(now, unreadMs);
  }

  restore(position: Position, files: DataFiles, hasMetadata = false): ItemLoader {
    return new KvLoader(position, new Entries(files), hasMetadata, (state) => this.#replace(position, state));
  }

  restoreOld(position: Position, files: DataFiles): Loader {
    return new OldKvLoader(position, new Entries(files), (restored) => this.#replace(position, restored));
  }

  clear(position: Position, files: DataFiles): void {
    this.#replace(position, { entries: new Entries(files), newest: start, moves: null, history: null });
  }

  moved(head: Reader, from: number, to: number): boolean {
    return this.#entries.moved(head, from, to);
  }

  metadataMoved(_tag: number, head: Reader, from: number, to: number): boolean {
    return this.deadlines.moved(head, from, to);
  }

  get #newest(): Position {
    const { newest } = this.history;
    const { changedAt } = this.#steps;
    return comparePositions(newest, changedAt) >= 0 ? newest : changedAt;
  }

  #replace(position: Position, { entries, newest, moves, history, losses = [] }: KvState): void {
    this.moves.restore(moves);
    this.#steps.changedAt = newest;
    this.#entries = this.#listening(entries);
    this.losses.restore(losses);
    this.history.restart(position, newest, entries.files, history);
    this.onDeadline();
  }

  #listening(entries: Entries): Entries {
    entries.deadlines.onFirst = () => this.onDeadline();
    this.#steps.suspend(entries);
    return entries;
  }
}

/** The ops that `apply` does not handle inline. Unknown ones are rejected with the move steps. */
type RareOp = Exclude<KvOp, typeof opPut | typeof opDelete | typeof opPutFor> | MoveOp | typeof opAnnounce;
