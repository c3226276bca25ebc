/**
 * The logs of one home group. A log that has never been written is empty, not absent: only the catalog knows which
 * logs exist. An append to several groups therefore cannot succeed in one and fail in another.
 */
import type { GroupId, Micros } from "../../../core/ids.ts";
import { comparePositions, type Position } from "../../../core/position.ts";
import type { Retention } from "../../api.ts";
import { Reader, Writer } from "../../memory/bytes.ts";
import { type Content, skipType, typeBytes, writeType } from "../../memory/content.ts";
import { Hash } from "../../memory/hash.ts";
import { type Claim, leaseKeepingClaim, logClaim, logOf, logUpdateClaim } from "../parking/claims.ts";
import type { CertainVote, CommitVote, Draft, PendingWrites } from "../parking/parked.ts";
import { badRequest, type Machine, type Outcomes } from "../machine.ts";
import type { ItemLoader, Loader } from "../restore.ts";
import { DataFiles } from "../store/data_files.ts";
import {
  generationOf,
  isStoredName,
  opAppend,
  opAppendDated,
  opBegin,
  opDelete,
  opExempt,
  opSweep,
  opTrim,
} from "./command.ts";
import { blankInMemory } from "./erasure.ts";
import { tombstoneOffset } from "./tombstone.ts";
import { type Extent, logOutcomes, type LogResult, type Offsets, type Refusal } from "./outcome.ts";
import { type Records, runOfItem } from "./records.ts";
import type { LogsView } from "./view.ts";
import { firstKept } from "./retention.ts";
import { OldLogLoader } from "./legacy/loader.ts";
import { LogLoader } from "./restore.ts";
import { logItems } from "./snapshot.ts";
import { recordHeaderBytes, runBytes, type StoredRecord } from "./tail_run.ts";
import { dateBytes, readDate, writeDate } from "./time.ts";
import type { Items } from "../snapshot.ts";
import { floorTag, logStateTag } from "../store/metadata.ts";
import { lazyItems } from "./lazy_items.ts";
import type { Run } from "./runs.ts";
import { LogTable } from "./table.ts";
import { packedBytes } from "../../memory/packed_map.ts";

const empty: Extent = { first: 0, next: 0 };
const swept: LogResult = { kind: "deleted", existed: false };
const grownMax = 4_096;

export class LogMachine implements Machine {
  readonly outcomes: Outcomes = logOutcomes;
  readonly tags: readonly number[] = [logStateTag, floorTag];
  /** Set by moves.ts. Undefined for a log that has taken no part in a move here. */
  holding: (name: string) => { readonly data: string } | undefined = () => undefined;
  /** Set by moves.ts. Forgets how a deleted log has moved. Returns false if that is still needed. */
  forgetMoves: (name: string) => boolean = () => true;
  /** Set by the queues, whose totals depend on the extents of the logs. */
  onChange: (name: string) => void = () => {};
  onSubscribe: (claim: Claim) => void = () => {};
  /** Set by the queues. Unlike retention, a trim by a user also deletes unfinished jobs. */
  onTrim: (name: string, offset: number) => void = () => {};
  /** The logs that were deleted, for the node's erasure, which empties it. */
  readonly deleted: string[] = [];
  readonly #home: GroupId;
  /** Positions contain timestamps (merge `ts`). */
  readonly #isTimed: boolean;
  #logs: LogTable;
  /** The logs of restores in progress. */
  readonly #restoring = new WeakMap<DataFiles, LogTable>();
  #grown = new Set<string>();
  readonly #watchers = new Map<string, Set<() => void>>();
  readonly #onDelete: ((name: string) => void)[] = [];

  constructor(home: GroupId, files: DataFiles = new DataFiles(), isTimed: boolean = false) {
    this.#home = home;
    this.#isTimed = isTimed;
    this.#logs = new LogTable(files);
  }

  get files(): DataFiles {
    return this.#logs.files;
  }

  /** The memory of the logs, their runs and the tombstones. */
  get heldBytes(): number {
    return this.#logs.heldBytes;
  }

  apply(position: Position, reader: Reader, reply: boolean): LogResult | null {
    const op = reader.u8();
    const { names, mine } = this.#readNames(reader);
    if (!reader.ok || names.length === 0) return badRequest;
    if (mine.length === 0) return null;
    if (op === opAppend || op === opAppendDated) {
      return this.#append(position, reader, mine, names, reply, op === opAppendDated);
    }
    if (op === opTrim && names.length === 1) return this.#trim(reader, names[0]!);
    if (op === opBegin && names.length === 1) return this.#begin(reader, names[0]!);
    if (op === opDelete && names.length === 1) return this.#delete(reader, names[0]!);
    if (op === opExempt) return this.#exempt(reader, mine);
    if (op === opSweep) return this.#sweep(reader, mine);
    return badRequest;
  }

  /** The logs of a command, and those among them whose home is this group. Fails the reader if they are malformed. */
  #readNames(reader: Reader): { readonly names: readonly string[]; readonly mine: readonly string[] } {
    const names: string[] = [];
    const mine: string[] = [];
    for (let left = reader.u8(); left > 0 && reader.ok; left--) {
      const home = reader.u16();
      const name = reader.binary(reader.u8());
      const isElsewhere = home === 0 && name === "";
      if (!isElsewhere && (!isStoredName(name) || names.includes(name))) reader.fail();
      names.push(name);
      if (home === this.#home) mine.push(name);
    }
    return { names, mine };
  }

  claims(_position: Position, reader: Reader): readonly Claim[] {
    const op = reader.u8();
    return this.#readNames(reader).mine.map((name) =>
      op === opDelete
        ? logClaim(name, true)
        : op === opAppend
        ? leaseKeepingClaim(name)
        : logUpdateClaim(name)
    );
  }

  /**
   * Evaluates appends only. If a log is deleted or has moved, the commit vote on a multi-group append is no, so that nothing is appended.
   */
  commitVote(position: Position, reader: Reader, draft: Draft | null): CommitVote | null {
    const op = reader.u8();
    const { names, mine } = this.#readNames(reader);
    if (op !== opAppend && op !== opAppendDated || reader.u8() !== 0) return null;
    const count = reader.u16();
    for (let i = 0; i < count && reader.ok; i++) takeRecord(null, position, reader, op === opAppendDated);
    if (!reader.done || count === 0 || mine.length === 0) return null;
    const refusal = this.#refusalOfAny(mine);
    if (refusal !== null) return draft === null ? { isYes: false, result: refusal } : null;
    const parts = mine.map((name): Offsets => {
      const first = this.nextIn(draft, name);
      return { first, next: first + count };
    });
    const changes = mine.map((name, index) => [logClaim(name).from, { next: parts[index]!.next }] as const);
    return { isYes: true, result: appended(parts, names, mine), changes };
  }

  certainVote(
    position: Position,
    reader: Reader,
    pending: readonly (PendingWrites | null)[],
  ): CertainVote | null {
    if (pending.some((writes) => writes?.change === Infinity)) return null;
    return { isYes: this.commitVote(position, reader, null)?.isYes ?? false };
  }

  hasLeft(claim: Claim): boolean {
    const name = logOf(claim);
    return name !== null && this.isElsewhere(name);
  }

  commit(position: Position, reader: Reader): LogResult {
    return this.apply(position, reader, true)!;
  }

  /** The offset that the next record gets after the changes of a draft. */
  nextIn(draft: Draft | null, name: string): number {
    return draft?.(logClaim(name).from)?.next ?? this.extent(name).next;
  }

  /**
   * Appends records on behalf of another service's command, at that command's position. Returns null if there is a
   * `refusal`, which can be checked beforehand. No further call is needed: this notifies the log's readers, and
   * the replica settles the data files after every command. `name`: see `Homed`.
   */
  appendAt(position: Position, name: string, records: readonly Content[], atMs?: number): Offsets | null {
    if (this.refusal(name) !== null) return null;
    return this.#grow(name, (log) => {
      for (const { type, bytes } of records) {
        const size = (atMs === undefined ? 0 : dateBytes) + typeBytes(type) + bytes.byteLength;
        const writer = new Writer(size);
        if (atMs !== undefined) writeDate(writer, atMs);
        writeType(writer, type);
        log.append(position, new Reader().reset(writer.bytes(bytes).out), size, bytes.byteLength);
      }
    });
  }

  /** Trims a log that is not deleted, to an offset up to its tail. Also for commands of another service; see `appendAt`. */
  trimTo(name: string, offset: number): void {
    if (this.#logs.get(name) !== undefined) this.#logs.change(name, (log) => log.trim(offset));
    this.#changed(name);
  }

  /**
   * Adds the copied records of an item (see move_command.ts) that continue the log. Returns false if it is malformed.
   * `now`: the position of the command.
   */
  adopt(now: Position, name: string, item: Reader): boolean {
    const first = item.u53();
    let offset = item.u53();
    if (!item.ok || first >= tombstoneOffset) return false;
    if (first > this.extent(name).next) this.#restart(name, first);
    else this.trimTo(name, first);
    for (; !item.done; offset++) {
      const [length, position, start] = [item.u32(), item.position(), item.at];
      readDate(item);
      skipType(item);
      const size = item.at - start + length;
      if (!item.ok || length > item.left || comparePositions(position, now) >= 0) return false;
      if (offset !== this.extent(name).next) {
        item.skip(length);
        continue;
      }
      item.rewind(start);
      this.#grow(name, (log) => log.append(position, item, size, length));
    }
    return true;
  }

  /** Frees the records and the dependent state of a log that another group has. A tombstone stays. */
  drop(name: string): void {
    if (this.isDeleted(name)) return;
    this.#restart(name, 0);
    this.#logs.floor.setExempt(name, false);
    for (const deleted of this.#onDelete) deleted(name);
  }

  /** Replaces the log by a tombstone. It must not be deleted yet. */
  delete(name: string): void {
    this.deleted.push(name);
    this.#restart(name, tombstoneOffset);
    this.#logs.floor.setExempt(name, false);
    for (const deleted of this.#onDelete) deleted(name);
    this.#changed(name);
  }

  /** See erasure.ts. */
  blankTrimmed(name: string): void {
    if (this.extent(name).first > 0) this.#logs.change(name, (log) => blankInMemory(log, this.files));
  }

  /** Reports that `holding` has changed. */
  relocated(name: string): void {
    this.#changed(name);
  }

  /** Whether the log has been handed over to another group, or is still being copied from one. */
  isElsewhere(name: string): boolean {
    return (this.holding(name)?.data ?? "live") !== "live";
  }

  /** The result of every command for a log that this group does not serve; null if it does. */
  refusal(name: string): Refusal | null {
    return this.isDeleted(name) ? { kind: "gone" } : this.isElsewhere(name) ? { kind: "moved" } : null;
  }

  #refusalOfAny(names: readonly string[]): Refusal | null {
    for (const name of names) {
      const refusal = this.refusal(name);
      if (refusal !== null) return refusal;
    }
    return null;
  }

  /** Registers a callback that removes the dependent state of a log that is deleted or dropped. */
  onDelete(deleted: (name: string) => void): void {
    this.#onDelete.push(deleted);
  }

  /** Whether the log has been deleted. */
  isDeleted(name: string): boolean {
    const log = this.#logs.get(name);
    if (log !== undefined) return log.first === tombstoneOffset;
    return this.#logs.floor.covers(name) && this.holding(name) === undefined;
  }

  /** Whether a higher floor would make the log count as deleted. */
  isUnknown(name: string): boolean {
    return this.#logs.get(name) === undefined && this.holding(name) === undefined &&
      !this.#logs.floor.isExempt(name) && !this.isDeleted(name);
  }

  get tombstones(): number {
    return this.#logs.totals.tombstones;
  }

  /** See floor.ts. */
  get floor(): number {
    return this.#logs.floor.generation;
  }

  /** With `files`: in the state that is being restored into these. */
  extent(name: string, files?: DataFiles): Extent {
    const log = (files === undefined ? this.#logs : this.#restoring.get(files))?.get(name);
    return log === undefined ? empty : { first: log.first, next: log.next };
  }

  /** Payload bytes that the log keeps. */
  bytes(name: string): number | Promise<number> {
    return this.#logs.get(name)?.bytes ?? 0;
  }

  /** See `Records.roughBytes`. */
  roughBytes(name: string): number {
    return this.#logs.get(name)?.roughBytes ?? 0;
  }

  /** See `Records.largeBytesAt`. */
  largeBytesAt(name: string, offset: number): number {
    return this.#logs.get(name)?.largeBytesAt(offset) ?? 0;
  }

  /** See `Records.longTypeBytes`. */
  longTypeBytes(name: string): number {
    return this.#logs.get(name)?.longTypeBytes ?? 0;
  }

  /** Major of the oldest record's position; see `Records.begin`. */
  begin(name: string): number | null {
    return this.#logs.get(name)?.begin ?? null;
  }

  /** See `Records.appendedBy`. */
  appendedBy(name: string, offset: number): number {
    return this.#logs.get(name)!.appendedBy(offset);
  }

  /** The first offset that the retention keeps; see `firstKept`. */
  firstKept(name: string, retention: Retention, now: Micros): number {
    const log = this.#logs.get(name);
    return log === undefined ? 0 : Math.max(log.first, firstKept(log.pieces, retention, now));
  }

  /** The first few thousand logs that have got records since the last call, and thus the busy ones. */
  takeGrown(): ReadonlySet<string> {
    const grown = this.#grown;
    this.#grown = new Set();
    return grown;
  }

  /** About what the log adds to `heldBytes` of a group that gets a copy. */
  heldBytesOf(name: string): number {
    const { first, next } = this.extent(name);
    const runs = Math.ceil((this.roughBytes(name) + recordHeaderBytes * (next - first)) / runBytes);
    return packedBytes(1 + runs, name.length + 16 + 40 * runs);
  }

  /** The runs of records that are in data files, oldest first. */
  runs(name: string): Iterable<Run> {
    return this.#logs.get(name)?.runs ?? [];
  }

  /** See `Records.read`. */
  read(name: string, from: number, limit: number, bytes: number): StoredRecord[] | Promise<StoredRecord[]> {
    return this.#logs.get(name)?.read(from, limit, bytes, this.#isTimed) ?? [];
  }

  /**
   * Calls `changed` after every change of the log. The callback runs inside `apply`, so it may only schedule work.
   * Returns a function that ends the watch.
   */
  watch(name: string, changed: () => void): () => void {
    this.onSubscribe(logClaim(name));
    const watchers = this.#watchers.get(name) ?? new Set();
    this.#watchers.set(name, watchers.add(changed));
    return () => {
      watchers.delete(changed);
      if (watchers.size === 0 && this.#watchers.get(name) === watchers) this.#watchers.delete(name);
    };
  }

  isWatched(claim: Claim): boolean {
    return claim.writes && this.#watchers.size > 0 && this.#watchers.has(logOf(claim) ?? "");
  }

  stats(): {
    readonly logs: number;
    readonly records: number;
    readonly bytes: number;
    readonly heldBytes: number;
  } {
    const { logs, records, bytes, bufferBytes } = this.#logs.totals;
    return { logs, records, bytes, heldBytes: this.heldBytes + bufferBytes };
  }

  digest(): string {
    const hash = new Hash();
    for (const [key, value] of this.#logs.floor.entries()) hash.text(key).number(value);
    for (const { name, first, next, tail, runs } of this.#logs.all()) {
      // Each replica blanks trimmed records at its own time.
      const kept = tail.data.subarray(tail.start(Math.max(first, tail.first)), tail.used);
      hash.text(name).number(first).number(next).bytes(kept);
      for (const run of runs) hash.number(run.first < first ? run.payload : this.files.checksum(run.address));
    }
    return hash.digest();
  }

  /** See `LogTable.view`. */
  view(only?: string): LogsView {
    return this.#logs.view(this.#isTimed, only);
  }

  /** The stored names of the logs that have been written or deleted, sorted. */
  names(from?: string): Iterable<string> {
    return this.#logs.rows.keys(from);
  }

  snapshot(): Items {
    return lazyItems(logItems(this.view()));
  }

  restore(position: Position, files: DataFiles, hasMetadata = false): ItemLoader {
    const logs = new LogTable(files);
    this.#restoring.set(files, logs);
    return new LogLoader(position, logs, hasMetadata, () => this.#replace(logs));
  }

  restoreOld(position: Position, files: DataFiles): Loader {
    const logs = new LogTable(files);
    return new OldLogLoader(position, logs, () => this.#replace(logs));
  }

  metadataMoved(tag: number, head: Reader, from: number, to: number): boolean {
    if (tag === floorTag) return this.#logs.floor.moved(head, from, to);
    const name = head.binary(head.u8());
    if (this.#logs.get(name)?.firstAddress !== from) return false;
    this.#logs.change(name, (log) => log.firstAddress = to);
    return true;
  }

  moved(head: Reader, from: number, to: number): boolean {
    const { log, first } = runOfItem(head);
    return this.#logs.get(log)?.moved(first, from, to) ?? false;
  }

  #replace(logs: LogTable): void {
    this.#logs = logs;
    for (const name of [...this.#watchers.keys()]) this.#changed(name);
  }

  #append(
    position: Position,
    reader: Reader,
    mine: readonly string[],
    names: readonly string[],
    reply: boolean,
    isDated: boolean,
  ): LogResult | null {
    const alone = names.length === 1;
    const expecting = reader.u8();
    const expect = expecting === 1 ? reader.u53() : 0;
    const count = reader.u16();
    const records = reader.at;
    // All records are checked before any is written.
    for (let i = 0; i < count && reader.ok; i++) takeRecord(null, position, reader, isDated);
    if (!reader.done || count === 0 || expecting > 1 || expecting === 1 && !alone) return badRequest;
    // Other groups append their part regardless, so the remaining logs of this group must get theirs too.
    const refusal = this.#refusalOfAny(mine);
    if (refusal !== null && names.length === mine.length) return refusal;

    if (expecting === 1) {
      const { next } = this.extent(mine[0]!);
      if (next !== expect) return { kind: "unexpected", next };
    }
    const parts: Offsets[] = [];
    for (const name of mine) {
      if (refusal !== null && this.refusal(name) !== null) {
        parts.push({ first: tombstoneOffset, next: tombstoneOffset + count });
        continue;
      }
      reader.rewind(records);
      parts.push(this.#grow(name, (log) => {
        for (let i = 0; i < count; i++) takeRecord(log, position, reader, isDated);
      }));
    }
    return reply ? appended(parts, names, mine) : null;
  }

  #trim(reader: Reader, name: string): LogResult {
    const offset = reader.u53();
    if (!reader.done) return badRequest;
    const refusal = this.refusal(name);
    if (refusal !== null) return refusal;
    const { next } = this.extent(name);
    if (offset > next) return { kind: "past-tail", tail: next };
    if (offset > this.extent(name).first) this.onTrim(name, offset);
    this.trimTo(name, offset);
    return { kind: "trimmed", extent: this.extent(name) };
  }

  /** Moves the start of an empty log to a later offset. */
  #begin(reader: Reader, name: string): LogResult {
    const offset = reader.u53();
    // The offset must not be mistaken for a tombstone.
    if (!reader.done || offset >= tombstoneOffset) return badRequest;
    const refusal = this.refusal(name);
    if (refusal !== null) return refusal;
    const { first, next } = this.extent(name);
    if (first < next || offset < next) return { kind: "unexpected", next };
    this.#restart(name, offset);
    this.#changed(name);
    return { kind: "trimmed", extent: this.extent(name) };
  }

  #delete(reader: Reader, name: string): LogResult {
    if (!reader.done) return badRequest;
    if (this.isDeleted(name)) return { kind: "deleted", existed: false };
    if (this.isElsewhere(name)) return { kind: "moved" };
    this.delete(name);
    return { kind: "deleted", existed: true };
  }

  #exempt(reader: Reader, names: readonly string[]): LogResult {
    if (!reader.done) return badRequest;
    for (const name of names) if (this.isUnknown(name)) this.#logs.floor.setExempt(name, true);
    return swept;
  }

  #sweep(reader: Reader, names: readonly string[]): LogResult {
    const floor = reader.u53();
    if (!reader.done) return badRequest;
    this.#logs.floor.raise(floor);
    for (const name of names) {
      if (generationOf(name) < floor && this.isDeleted(name) && this.forgetMoves(name)) {
        this.#restart(name, 0);
      }
    }
    return swept;
  }

  /** Frees all records. The next one gets this offset. */
  #restart(name: string, offset: number): void {
    this.#logs.change(name, (log) => log.restart(offset));
  }

  #grow(name: string, append: (log: Records) => void): Offsets {
    const first = this.#logs.get(name)?.next ?? 0;
    this.#logs.change(name, append);
    const next = this.#logs.get(name)?.next ?? 0;
    this.#logs.evict();
    if (this.#grown.size < grownMax) this.#grown.add(name);
    this.#changed(name);
    return { first, next };
  }

  #changed(name: string): void {
    this.onChange(name);
    const watchers = this.#watchers.get(name);
    if (watchers !== undefined) { for (const changed of watchers) changed(); }
  }
}

function appended(parts: readonly Offsets[], names: readonly string[], mine: readonly string[]): LogResult {
  if (names.length === 1) return { kind: "appended", parts };
  return { kind: "appended", parts, indices: mine.map((name) => names.indexOf(name)) };
}

/**
 * Appends the record at the reader, with type and payload as they came. Without a log, only moves past it.
 */
function takeRecord(log: Records | null, position: Position, reader: Reader, isDated: boolean): void {
  const length = reader.u32();
  const start = reader.at;
  if (isDated) readDate(reader);
  skipType(reader);
  const size = reader.at - start + length;
  reader.rewind(start);
  if (log === null) reader.skip(size);
  else log.append(position, reader, size, length);
}
