/**
 * The durable part of a history: its records, and the items that they retain in the data files. A replaced item belongs
 * to the record that replaced it, and is freed when that is evicted. The record that wrote the item is older, so no
 * record outlives an item that it refers to. An item that leaves without a change, as after a move, belongs to the record
 * that wrote it.
 *
 *   item of a run: head length u16 · 255 u8 · last position 10 bytes · ordinal u32 · records
 *
 * A parked command is executed after later ones. It leaves a placeholder at its position, where cursors over its keys
 * stop until it is released. Its changes are then appended, marked as late, and read only through the placeholder.
 */
import {
  before,
  comparePositions,
  formatPosition,
  latest,
  type Position,
  start,
} from "../../../core/position.ts";
import { positionBytes, Writer } from "../../memory/bytes.ts";
import type { KeyRange } from "../keys.ts";
import { rangeFrom } from "../sorted_ranges.ts";
import type { DataFile } from "../store/data_file.ts";
import { type DataFiles, itemsMax } from "../store/data_files.ts";
import { Erased, hullOf } from "./erased.ts";
import { PurgedKeys } from "./purged_keys.ts";
import { type Found, RecordLog } from "./record_log.ts";
import { noAddress, placeholderKind, type Run } from "./run.ts";

/** In place of a service number. */
export const runMark = 255;
export const runHeadBytes = 1 + positionBytes + 4;
/** What a data file's table has for an entry's item, besides its key. */
const tableBytes = 21;

/** Consecutive late records. */
export interface Late {
  from: number;
  count: number;
}

/**
 * The changes of released commands, by the number of a retained placeholder. They are stored in its run: an object for each
 * would slow every garbage collection for as long as the history lasts.
 */
class Lates {
  readonly #log: RecordLog;

  constructor(log: RecordLog) {
    this.#log = log;
  }

  get(placeholder: number): Late | undefined {
    const { addresses, first } = this.#log.runOf(placeholder);
    const at = 2 * (placeholder - first);
    const count = noAddress - addresses[at + 1]!;
    return count === 0 ? undefined : { from: noAddress - addresses[at]!, count };
  }

  set(placeholder: number, { from, count }: Late): void {
    const { addresses, first } = this.#log.runOf(placeholder);
    const at = 2 * (placeholder - first);
    addresses[at] = noAddress - from;
    addresses[at + 1] = noAddress - count;
  }
}

/** A command that is still parked. */
export interface Held {
  readonly position: Position;
  ranges: readonly KeyRange[];
  /** The number of its placeholder. */
  readonly placeholder: number;
}

export class Changes extends RecordLog {
  readonly files: DataFiles;
  /** What the retained records and their items take on disk. */
  bytes = 0;
  erased = new Erased();
  /** Some purged records still have their items. */
  isPurging = false;
  /** By formatted position. */
  readonly held = new Map<string, Held>();
  readonly lates: Lates = new Lates(this);
  readonly purged = new PurgedKeys();

  constructor(oldest: Position, files: DataFiles) {
    super(oldest);
    this.files = files;
    this.onClosed = (run) => this.#store(run);
    this.onEvicted = ({ address }) => address !== noAddress && files.free(files.follow(address));
  }

  /** Takes over the item that the record has replaced. Call it once for each record. */
  account(run: Run, record: number): void {
    const previous = run.previous(record);
    if (previous !== noAddress) this.files.retain(previous);
    this.bytes += this.weight(run, record);
  }

  /** Takes over the item that the record has written. */
  keepWritten({ run, record }: Found): void {
    const address = this.files.follow(run.written(record));
    this.files.retain(address);
    run.ownWritten(record);
    this.bytes += this.#itemWeight(run, record, address);
  }

  override shift(): void {
    const run = this.runs[0]!;
    const record = this.first - run.first;
    const previous = run.previous(record);
    this.bytes -= this.weight(run, record);
    if (previous !== noAddress) this.files.free(this.files.follow(previous));
    else if (run.kind(record) === placeholderKind) this.purged.delete(this.first);
    if (run.ownsWritten(record)) this.files.free(this.files.follow(run.written(record)));
    super.shift();
  }

  /** The retained changes of a run in this range that `erased` covers, for each key the oldest first. */
  erasedIn(run: Run, range: KeyRange): number[] {
    const records: number[] = [];
    run.each(Math.max(this.first - run.first, 0), range, (record) => {
      if (this.isErased(run, record)) records.push(record);
    });
    return records;
  }

  /** The position of the last retained change in each of these sorted ranges that has one. Yields after each run. */
  *lastChanges<Range extends KeyRange>(ranges: readonly Range[]): Generator<void, Map<Range, Position>> {
    const last = new Map<Range, Position>();
    if (ranges.length === 0) return last;
    const hull = hullOf(ranges);
    for (const run of [...this.runs]) {
      run.each(Math.max(this.first - run.first, 0), hull, (record) => {
        const key = run.key(record);
        const range = ranges[rangeFrom(ranges, key)]!;
        if (key < range.from || run.kind(record) === placeholderKind) return;
        last.set(range, latest(run.position(record), last.get(range) ?? start));
      });
      yield;
    }
    return last;
  }

  /** The keys of those of these records that are erased. */
  erasedKeys({ from, count }: Late): KeyRange[] {
    const keys: KeyRange[] = [];
    for (let number = Math.max(from, this.first); number < from + count; number++) {
      const run = this.runOf(number);
      const key = run.key(number - run.first);
      if (this.isErased(run, number - run.first)) keys.push({ from: key, to: `${key}\0` });
    }
    return keys;
  }

  isErased(run: Run, record: number): boolean {
    return !this.erased.isEmpty && run.kind(record) !== placeholderKind &&
      this.erased.covers(run.key(record), run.position(record));
  }

  /**
   * Frees the items of a record. Call it for the older records of a key first. A current value stays
   * readable, so that an open watch does not fail for the write just before a purge.
   */
  strip(run: Run, record: number): void {
    const { files } = this;
    this.bytes -= this.weight(run, record);
    const [previous, written] = [run.previous(record), run.written(record)];
    if (previous !== noAddress) files.free(files.follow(previous));
    run.addresses[2 * record + 1] = noAddress;
    if (run.ownsWritten(record)) files.free(files.follow(written));
    if (!this.#isCurrent(run, record)) run.dropWritten(record);
    this.bytes += this.weight(run, record);
  }

  /** Whether the value of a put has been erased, or is about to be. */
  lacksValue(run: Run, record: number): boolean {
    return run.written(record) === noAddress ||
      this.isPurging && this.isErased(run, record) && !this.#isCurrent(run, record);
  }

  #isCurrent(run: Run, record: number): boolean {
    const written = run.written(record);
    // The file of a late change that no cursor can reach may be gone.
    return written !== noAddress && !run.ownsWritten(record) && run.isAfter(record, this.oldest) &&
      !this.files.isRetained(this.files.follow(written));
  }

  /** Evicts loaded records that have not been accounted for. */
  skip(count: number): void {
    for (; count > 0; count--) super.shift();
  }

  /** A run is the head of an item, and the table of its file has every head again. */
  weight(run: Run, record: number): number {
    return 2 * run.size(record) + this.valueBytes(run, record);
  }

  /** What `strip` would free. */
  valueBytes(run: Run, record: number): number {
    const written = run.ownsWritten(record) ? this.#itemWeight(run, record, run.written(record)) : 0;
    return this.#itemWeight(run, record, run.previous(record)) + written;
  }

  #itemWeight(run: Run, record: number, address: number): number {
    return address === noAddress ? 0 : this.files.size(address) + tableBytes + run.keyLength(record);
  }

  heldAt(position: Position): Held | undefined {
    return this.held.size === 0 ? undefined : this.held.get(formatPosition(position));
  }

  /** The change that has written this item, if a cursor can still reach it. */
  writerOf(key: string, version: Position, address: number): Found | null {
    const found = comparePositions(version, this.oldest) < 0 ? null : this.find(key, before(version));
    if (found === null) return null;
    // A command may write a key several times.
    for (let number = found.run.first + found.record; number < this.end; number++) {
      const run = this.runOf(number);
      const record = number - run.first;
      if (comparePositions(run.position(record), version) !== 0) break;
      if (this.#refers(run.written(record), address)) return { run, record };
    }
    return null;
  }

  #refers(recorded: number, address: number): boolean {
    return recorded !== noAddress && this.files.follow(recorded) === address;
  }

  /** Replaces the addresses in a compacted file, which is about to be dropped, with those of the copies. */
  leave({ slot }: DataFile): void {
    const [from, to] = [slot * itemsMax, (slot + 1) * itemsMax];
    for (const run of this.runs) {
      const { addresses } = run;
      for (let at = 0, end = 2 * run.count; at < end; at++) {
        const address = addresses[at]!;
        if (address >= from && address < to) addresses[at] = this.files.follow(address);
      }
      if (run.address >= from && run.address < to) run.address = this.files.follow(run.address);
    }
  }

  /** The number of the record after the last one that needs a retained item. */
  endOfNeed(address: number): number {
    const isIt = (one: number): boolean => this.#refers(one, address);
    for (const run of this.runs) {
      if (isIt(run.address)) return run.first + run.count;
      for (let record = Math.max(this.first - run.first, 0); record < run.count; record++) {
        if (isIt(run.previous(record)) || run.ownsWritten(record) && isIt(run.written(record))) {
          return run.first + record + 1;
        }
      }
    }
    return this.first;
  }

  /** Its bytes were counted with each change, so that file boundaries do not depend on what a node retains. */
  #store(run: Run): void {
    const { files } = this;
    const size = 2 + runHeadBytes + run.used;
    run.address = files.add(size, size);
    new Writer(0).reset(files.bytes, files.at).u16(size - 2).u8(runMark).position(run.last).u32(run.ordinal)
      .bytes(run.bytes.subarray(0, run.used));
    files.retain(run.address);
  }
}
