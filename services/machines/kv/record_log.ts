/**
 * The records of a history in the order in which they were made, as a queue of runs. Records are numbered. Their
 * positions ascend, except for those of late records, and they never descend for one key.
 */
import type { Micros } from "../../../core/ids.ts";
import { comparePositions, latest, type Position } from "../../../core/position.ts";
import { binaryBytes, positionBytes, writePosition, writeU32, writeU53 } from "../../memory/bytes.ts";
import type { KeyRange } from "../keys.ts";
import { ttlBytes } from "./command.ts";
import type { Entries } from "./entries.ts";
import {
  hadDeadline,
  hasChecksum,
  hasDeadline,
  hashOf,
  hasPrevious,
  isLate,
  keyAt,
  noAddress,
  overheadBytes,
  placeholderKind,
  positionAt,
  recordBytes,
  Run,
  type RunName,
} from "./run.ts";

/** A record, by its run and its index there. */
export interface Found {
  readonly run: Run;
  readonly record: number;
}

/** Sorting more runs in one call would block other work. Repeated reads soon sort them all. */
const sortedPerCall = 8;
const noBytes = new Uint8Array(0);

export class RecordLog {
  /** Only the last one can be open. */
  readonly runs: Run[] = [];
  /** The run that takes new records. */
  open: Run | null = null;
  /** The number of the oldest record, and that of the next one. */
  first = 0;
  end = 0;
  /** All records after this position are retained. */
  oldest: Position;
  /** The latest position of any record, even if that has been evicted. */
  last: Position;
  /** The name of the run that was closed last. */
  closed: RunName;
  /** The memory of the retained records. It depends only on them, so that replicas evict alike. */
  indexBytes = 0;
  /** Called with each run that will not grow any more, if some of its records are retained. */
  onClosed: (run: Run) => void = () => {};
  /** Called with each closed run whose last record has been evicted. */
  onEvicted: (run: Run) => void = () => {};
  /** The result of the last `runOf`. */
  #recent: Run | null = null;

  constructor(oldest: Position) {
    this.oldest = this.last = oldest;
    this.closed = { last: oldest, ordinal: 0 };
  }

  /**
   * Adds a record to the open run, for the key in the `length` bytes at `from`. `flags`: its kind, and whether it is late.
   * `replaces`: the entries, if their index has just found the key. Returns the record's size.
   */
  add(
    flags: number,
    position: Position,
    key: Uint8Array,
    from: number,
    length: number,
    replaces: Entries | null,
    deadline: Micros | null,
  ): number {
    const before = replaces?.index.deadline ?? 0;
    if (replaces !== null) flags |= replaces.index.isAt(position) ? hasPrevious | hasChecksum : hasPrevious;
    if (before !== 0) flags |= hadDeadline;
    if (deadline !== null) flags |= hasDeadline;
    const size = recordBytes(flags, length);
    const run = this.#room(size);
    const { bytes } = run;
    let at = run.used;
    bytes[at] = flags;
    writePosition(bytes, at + positionAt, position);
    at += keyAt;
    bytes[at - 2] = length;
    bytes[at - 1] = length >>> 8;
    for (const end = from + length; from < end;) bytes[at++] = key[from++]!;
    if (replaces !== null) {
      replaces.index.writeVersion(bytes, at);
      at += positionBytes;
    }
    if (before !== 0) {
      writeU53(bytes, at, before);
      at += ttlBytes;
    }
    if (deadline !== null) {
      writeU53(bytes, at, deadline);
      at += ttlBytes;
    }
    const previous = replaces === null ? noAddress : replaces.index.address;
    if (flags & hasChecksum) writeU32(bytes, at, replaces!.files.checksum(previous));
    run.commit(size, previous);
    run.last = this.last = latest(position, this.last);
    this.end++;
    this.indexBytes += size + overheadBytes;
    return size;
  }

  addPlaceholder(position: Position): number {
    return this.add(placeholderKind, position, noBytes, 0, 0, null, null);
  }

  /** Appends a run of stored records, which is open until `close`. Returns false if they are malformed. */
  load(records: Uint8Array, last: Position): boolean {
    const run = this.open = new Run(this.end, records.length, 16);
    this.runs.push(run);
    run.bytes.set(records);
    run.last = this.last = last;
    for (let at = 0; at < records.length; at = run.used) {
      const size = recordBytes(records[at]!, records[at + keyAt - 2]! | records[at + keyAt - 1]! << 8);
      if (at + size > records.length || !run.fits(size)) return false;
      run.reserve(size);
      run.commit(size, noAddress);
      this.end++;
      this.indexBytes += size + overheadBytes;
    }
    return true;
  }

  #room(size: number): Run {
    let run = this.open;
    if (run === null || !run.fits(size)) {
      this.close();
      // A busy group fills runs of about equal size.
      const like = this.runs.at(-1);
      run = this.open = new Run(this.end, Math.ceil((like?.used ?? 256) * 1.02), like?.count ?? 8);
      this.runs.push(run);
    }
    run.reserve(size);
    return run;
  }

  /** Ends the open run. */
  close(): void {
    const run = this.open;
    if (run === null) return;
    this.open = null;
    run.trim();
    run.ordinal = comparePositions(run.last, this.closed.last) === 0 ? this.closed.ordinal + 1 : 0;
    this.closed = { last: run.last, ordinal: run.ordinal };
    if (this.first < this.end) this.onClosed(run);
    else this.runs.pop();
  }

  /** Evicts the oldest record, which is in the first run. */
  shift(): void {
    const run = this.runs[0]!;
    const record = this.first++ - run.first;
    this.indexBytes -= run.size(record) + overheadBytes;
    if (run.isAfter(record, this.oldest)) this.oldest = run.position(record);
    if (record + 1 === run.count && run !== this.open) this.onEvicted(this.runs.shift()!);
  }

  /** The run of a retained record. */
  runOf(number: number): Run {
    const recent = this.#recent;
    if (recent !== null && number >= recent.first && number < recent.first + recent.count) return recent;
    return this.#recent = this.runs[this.#firstRun(({ first, count }) => first + count > number)]!;
  }

  /** The number of a record before which none is after the position, and from which on only late ones are not. */
  firstAfter(position: Position): number {
    const run = this.runs[this.#firstRun(({ last }) => comparePositions(last, position) > 0)];
    if (run === undefined) return this.end;
    let [low, high] = [0, run.count];
    while (low < high) {
      const middle = (low + high) >>> 1;
      let timely = middle;
      while (timely >= low && run.has(timely, isLate)) timely--;
      // Late records alone give no order, so the search continues after them only from a record that is not late.
      if (timely < low) {
        for (timely = middle; timely < high && run.has(timely, isLate);) timely++;
        if (timely === high) break;
      }
      if (run.isAfter(timely, position)) high = timely;
      else low = timely + 1;
    }
    return Math.max(run.first + low, this.first);
  }

  /** The first change of a key after a position. */
  find(key: string, after: Position): Found | null {
    const from = this.firstAfter(after);
    if (from === this.end) return null;
    const hash = hashOfKey(key);
    for (
      let index = this.#firstRun(({ first, count }) => first + count > from);
      index < this.runs.length;
      index++
    ) {
      const run = this.runs[index]!;
      if (!run.mayHave(hash)) continue;
      for (let record = Math.max(from - run.first, 0); record < run.count; record++) {
        if (run.changes(record, key) && run.isAfter(record, after)) return { run, record };
      }
    }
    return null;
  }

  /**
   * Visits the changes in a range after a position, for each key the oldest first. For a single key it visits only that.
   * `range` may shrink meanwhile. `reverse` gives up that order, so that a range that shrinks from its start does so early.
   */
  each(after: Position, range: KeyRange, visit: (run: Run, record: number) => void, reverse = false): void {
    if (range.to === `${range.from}\0`) {
      const found = this.find(range.from, after);
      return found === null ? undefined : visit(found.run, found.record);
    }
    const from = this.firstAfter(after);
    let sorts = sortedPerCall;
    const runs = this.runs.slice(this.#firstRun(({ first, count }) => first + count > from));
    for (const run of reverse ? runs.reverse() : runs) {
      if (run !== this.open && !run.isSorted && sorts-- > 0) run.sort();
      run.each(Math.max(from - run.first, 0), range, (record) => {
        if (run.kind(record) !== placeholderKind && run.isAfter(record, after)) visit(run, record);
      });
    }
  }

  /** The index of the first run that passes a test which all later ones pass too. */
  #firstRun(passes: (run: Run) => boolean): number {
    let [low, high] = [0, this.runs.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (passes(this.runs[middle]!)) high = middle;
      else low = middle + 1;
    }
    return low;
  }
}

export function hashOfKey(key: string): number {
  return hashOf(binaryBytes(key), 0, key.length);
}
