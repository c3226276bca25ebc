/**
 * The records of one log. The newest are in memory. All others are in runs, which are data file items; only their
 * addresses are kept here.
 *
 *   item: head length u16 · service u8 · offset of the first record 7 bytes · records u32 · payload bytes u32 ·
 *         majors of the first and the last position 7 bytes each · name · records
 *
 * A log that does not begin at 0 also has a metadata item with its first offset; see stored_map.ts. That is all there is of a tombstone.
 */
import { assert } from "../../../core/assert.ts";
import type { Position } from "../../../core/position.ts";
import { type Reader, readU32, Writer } from "../../memory/bytes.ts";
import { logService } from "../command.ts";
import type { DataFiles } from "../store/data_files.ts";
import type { Piece } from "./retention.ts";
import {
  endOfRecord,
  majorAt,
  pass,
  readRecord,
  recordHeaderBytes,
  runBytes,
  type StoredRecord,
  TailRun,
} from "./tail_run.ts";
import type { PackedMap, Row } from "../../memory/packed_map.ts";
import { logStateTag } from "../store/metadata.ts";
import { dropRuns, type Run, runAt, runsOf, setRun } from "./runs.ts";
import { addRow } from "./stored_map.ts";
import { copyPart } from "../../memory/copy.ts";

/** What a log needs of table.ts. */
export interface RecordsHost {
  readonly files: DataFiles;
  readonly runs: PackedMap;
  get(name: string): Records | undefined;
  change(name: string, act: (log: Records) => void): void;
  newId(): number;
}

/** What a snapshot needs of a log, as it was at one moment. */
export interface LogExtract {
  readonly id: number;
  readonly roughBytes: number;
  readonly first: number;
  readonly next: number;
  readonly tail: { readonly first: number; readonly count: number; readonly data: Uint8Array };
}

const headBytes = 2 + 1 + 7 + 4 + 4 + 7 + 7;
/** Enough for a date and a common type. */
const usualTypeBytes = 16;
const writer = new Writer(0);
const noBytes = new Uint8Array(0);

export class Records {
  readonly name: string;
  /** Its place in the table's order of tails. */
  tailKey: string | null = null;
  /** The address of the item with its first offset; −1 if there is none. */
  firstAddress: number;
  /** The result of `extract` until the next change. Most tails stay the same between two checkpoints. */
  extracted: ReturnType<Records["extract"]> | null = null;
  readonly #host: RecordsHost;
  /** Its number in the index of runs. It changes when offsets may be used again. */
  #id: number;
  #tail: TailRun;
  /** Oldest kept offset. It may be inside a run. */
  #first: number;
  /** Payload bytes of all runs and the tail. */
  #payload: number;
  /** Payload bytes of the records before `#first`; null until the run has been read. */
  #trimmed: number | null;
  /** Major of the oldest record's position, if that is in the middle of a run and `#trimmed` is known. */
  #begin: number;
  /** The part of `longTypeBytes` that is in runs. */
  #longTypes: number;

  /** A new log's row has only its number. */
  constructor(host: RecordsHost, name: string, row: Row) {
    this.#host = host;
    this.name = name;
    this.#id = row[0]!;
    this.#first = row[1] ?? 0;
    this.#tail = new TailRun(this.#first + (row[2] ?? 0));
    this.#payload = row[3] ?? 0;
    this.#trimmed = row[4] === 0 ? null : (row[4] ?? 1) - 1;
    this.#begin = row[5] ?? 0;
    this.firstAddress = (row[6] ?? 0) - 1;
    this.#longTypes = row[7] ?? 0;
  }

  /** All of its state except the tail. */
  get row(): Row {
    const [first, trimmed] = [this.#first, this.#trimmed ?? -1];
    return [
      this.#id,
      first,
      this.next - first,
      this.#payload,
      trimmed + 1,
      this.#begin,
      this.firstAddress + 1,
      ...this.#longTypes > 0 ? [this.#longTypes] : [],
    ];
  }

  get id(): number {
    return this.#id;
  }

  get tail(): TailRun {
    return this.#tail;
  }

  get first(): number {
    return this.#first;
  }

  /** The offset that the next record gets. */
  get next(): number {
    return this.#tail.next;
  }

  /** The retained payload bytes. This may have to read the oldest run, if that is partly trimmed. */
  get bytes(): number | Promise<number> {
    if (this.#trimmed !== null) return this.#payload - this.#trimmed;
    const [id, first] = [this.#id, this.#first];
    const run = this.#runAt(this.#first)!;
    const payload = this.#payload;
    const count = (item: Uint8Array): number => {
      const trimmed = pass(item, bodyAt(item), first - run.first);
      if (this.#current(id)?.first === first) {
        this.#host.change(this.name, (log) => {
          log.#trimmed = trimmed.payload;
          log.#begin = majorAt(item, trimmed.at);
        });
      }
      return payload - trimmed.payload;
    };
    const item = this.#read(run);
    return item instanceof Promise ? item.then(count) : count(item);
  }

  /** Like `bytes`, but reads nothing, so it may be up to one run too high. */
  get roughBytes(): number {
    return this.#payload - (this.#trimmed ?? 0);
  }

  /** What content types take beyond their usual size, for quotas. It may include trimmed records of one run. */
  get longTypeBytes(): number {
    return this.#longTypes + longTypesIn(this.#tail.used, this.#tail);
  }

  get runs(): Iterable<Run> {
    return runsOf(this.#host.runs, this.#id);
  }

  /**
   * The major of the oldest record's position. Null if there is no record, or if its run must be read first, which
   * `bytes` does.
   */
  get begin(): number | null {
    const run = this.#runAt(this.#first);
    if (run === undefined) return this.#first < this.next ? this.#tail.major(this.#first) : null;
    if (run.first === this.#first) return run.begin;
    return this.#trimmed === null ? null : this.#begin;
  }

  /** The major of a retained record. Inside a run, which would have to be read, it is that of the run's last record. */
  appendedBy(offset: number): number {
    const run = this.#runAt(offset);
    return run === undefined ? this.#tail.major(offset) : offset === run.first ? run.begin : run.major;
  }

  /** Estimates the size of a large record in the run that contains this offset; 0 if it has none. */
  largeBytesAt(offset: number): number {
    return Math.max(0, (this.#runAt(offset)?.payload ?? 0) - runBytes);
  }

  /** All runs, then the in-memory records one by one, with their total payload size. */
  get pieces(): { readonly pieces: Iterable<Piece>; readonly bytes: number; readonly next: number } {
    const bytes = this.#first >= this.#tail.first ? this.roughBytes : this.#payload;
    return { pieces: this.#pieces(), bytes, next: this.next };
  }

  *#pieces(): Generator<Piece> {
    yield* this.runs;
    yield* this.#tail.pieces(this.#first);
  }

  append(position: Position, content: Reader, size: number, payloadBytes: number): void {
    this.#host.files.announce(recordHeaderBytes + size);
    this.#tail.append(position, content, size, payloadBytes);
    this.#payload += payloadBytes;
    if (this.#tail.used >= runBytes) this.fill();
  }

  /** Moves the in-memory records into the active data file. */
  fill(): void {
    const tail = this.#tail;
    const from = Math.max(this.#first, tail.first);
    const count = tail.next - from;
    this.#tail = tail.successor();
    if (count === 0) return;
    const start = tail.start(from);
    const trimmed = tail.payloadBefore(from);
    const { files, runs } = this.#host;
    const records = tail.used - start;
    const run = {
      first: from,
      count,
      payload: tail.payload - trimmed,
      begin: tail.major(from),
      major: tail.last.major,
      address: files.add(headBytes + this.name.length + records, records),
    };
    writeHead(writer.reset(files.bytes, files.at), this.name, run);
    copyPart(tail.data, start, tail.used, files.bytes, writer.at);
    setRun(runs, this.#id, run);
    this.#longTypes += longTypesIn(records, run);
    if (trimmed > 0) {
      this.#payload -= trimmed;
      this.#trimmed = 0;
    }
  }

  /**
   * Reads up to `limit` records and `bytes` of payload from `from` on, but at least one record. `from` must be a
   * retained offset or the tail. `isTimed`: positions contain timestamps.
   */
  read(
    from: number,
    limit: number,
    bytes: number,
    isTimed: boolean,
  ): StoredRecord[] | Promise<StoredRecord[]> {
    assert(
      from >= this.#first && from <= this.next,
      `Cannot read from ${from}: the log has offsets ${this.#first} to ${this.next}`,
    );
    const page = new Page(from, limit, bytes, isTimed);
    const id = this.#id;
    const resume = (): StoredRecord[] | Promise<StoredRecord[]> => {
      // While this waited for the disk, the log may have been trimmed or deleted.
      const log = this.#current(id);
      while (log !== undefined && !page.isFull && page.next < log.next) {
        const run = log.#runAt(page.next);
        if ((run ?? log.#tail).first > page.next) break;
        if (run === undefined) {
          const { data, next } = log.#tail;
          page.add(data, log.#tail.start(page.next), page.next, next - page.next);
          break;
        }
        const item = this.#read(run);
        const add = (bytes: Uint8Array): void => page.add(bytes, bodyAt(bytes), run.first, run.count);
        if (item instanceof Promise) return item.then(add).then(resume);
        add(item);
      }
      return page.all;
    };
    return resume();
  }

  /** Deletes the records below `offset`, which is at most the tail. */
  trim(offset: number): void {
    assert(offset <= this.next, `Cannot trim to ${offset}: the tail is ${this.next}`);
    if (offset <= this.#first) return;
    this.#dropRuns(offset);
    this.#first = offset;
    this.storeFirst();
    const run = this.#runAt(this.#first);
    if (run === undefined) {
      this.#trimmed = this.#tail.payloadBefore(offset);
      if (offset === this.next) {
        this.#payload = this.#trimmed = 0;
        this.#tail = new TailRun(offset);
      }
    } else if (run.first === offset) this.#trimmed = 0;
    else if (this.#host.files.locate(run.address)) {
      const { bytes, at } = this.#host.files;
      const trimmed = pass(bytes, bodyAt(bytes, at), offset - run.first);
      this.#trimmed = trimmed.payload;
      this.#begin = majorAt(bytes, trimmed.at);
    } else this.#trimmed = null;
  }

  /** Frees all records. The next one gets this offset. */
  restart(offset: number): void {
    this.#dropRuns(this.next);
    this.#id = this.#host.newId();
    this.#first = offset;
    this.#payload = this.#trimmed = this.#begin = 0;
    this.#tail = new TailRun(offset);
    this.storeFirst();
  }

  /** Replaces the item with its first offset. */
  storeFirst(): void {
    const { files } = this.#host;
    if (this.firstAddress >= 0) files.free(this.firstAddress);
    this.firstAddress = this.#first === 0 ? -1 : addRow(files, logStateTag, this.name, [this.#first]);
  }

  /** Its tail's `data` continues beyond the records, which take `used` bytes. */
  extract(): LogExtract & { readonly used: number } {
    this.#tail.isShared = true;
    const { first, count, data, used } = this.#tail;
    const { next, roughBytes } = this;
    return { id: this.#id, first: this.#first, next, roughBytes, tail: { first, count, data }, used };
  }

  /** Updates the address of the run that begins at `first`. Returns false if it was not at `from`. */
  moved(first: number, from: number, to: number): boolean {
    const run = this.#runAt(first);
    if (run?.address !== from) return false;
    setRun(this.#host.runs, this.#id, { ...run, address: to });
    return true;
  }

  /** Restores a record that was in memory when the snapshot was taken. */
  refill(position: Position, content: Reader, size: number, payloadBytes: number): void {
    this.#tail.append(position, content, size, payloadBytes);
    this.#payload += payloadBytes;
  }

  /** Restores the first offset. A log without a tail ends there at the earliest. */
  loadFirst(first: number): void {
    this.#first = first;
    if (this.#tail.count === 0 && first > this.next) this.#tail = new TailRun(first);
  }

  /** Restores a run, in any order. Returns false if another one has the same end. */
  loadRun(run: Run, mayExtend: boolean, itemBytes: number): boolean {
    const end = run.first + run.count;
    if (mayExtend && this.#tail.count === 0 && end > this.next) this.#tail = new TailRun(end);
    this.#payload += run.payload;
    this.#longTypes += longTypesIn(itemBytes - headBytes - this.name.length, run);
    return setRun(this.#host.runs, this.#id, run);
  }

  /** Ends a restore of a log whose first offset is inside its oldest run or its tail. */
  loadTrimmed(): void {
    this.#trimmed = this.#first < this.#tail.first ? null : this.#tail.payloadBefore(this.#first);
  }

  /** The log after a wait, unless it has been restarted. */
  #current(id: number): Records | undefined {
    const log = this.#host.get(this.name);
    return log !== undefined && log.#id === id ? log : undefined;
  }

  /** Undefined if the record is in memory. */
  #runAt(offset: number): Run | undefined {
    return offset >= this.#tail.first ? undefined : runAt(this.#host.runs, this.#id, offset);
  }

  #dropRuns(offset: number): void {
    dropRuns(this.#host.runs, this.#id, offset, (run) => {
      this.#payload -= run.payload;
      if (this.#longTypes > 0) {
        this.#longTypes -= longTypesIn(
          this.#host.files.size(run.address) - headBytes - this.name.length,
          run,
        );
      }
      this.#host.files.free(run.address);
    });
  }

  #read({ address }: Run): Uint8Array | Promise<Uint8Array> {
    const { files } = this.#host;
    if (!files.locate(address)) return files.read(address);
    return files.bytes.subarray(files.at, files.at + files.size(address));
  }
}

function longTypesIn(storedBytes: number, { count, payload }: Pick<Run, "count" | "payload">): number {
  return Math.max(0, storedBytes - payload - count * (recordHeaderBytes + usualTypeBytes));
}

/** The extract of a log without a tail, from `Records.row`. */
export function extractOfRow([id = 0, first = 0, count = 0, payload = 0, trimmed = 0]: Row): LogExtract {
  const next = first + count;
  const roughBytes = payload - Math.max(trimmed - 1, 0);
  return { id, first, next, roughBytes, tail: { first: next, count: 0, data: noBytes } };
}

/** Collects records until there are enough. */
class Page {
  readonly all: StoredRecord[] = [];
  /** Offset of the next record. */
  next: number;
  isFull = false;
  readonly #limit: number;
  readonly #isTimed: boolean;
  #bytes: number;

  constructor(from: number, limit: number, bytes: number, isTimed: boolean) {
    this.#isTimed = isTimed;
    this.next = from;
    this.#limit = limit;
    this.#bytes = bytes;
  }

  /** Adds what it needs of `count` records. The first has offset `first` and starts at `at`. */
  add(bytes: Uint8Array, at: number, first: number, count: number): void {
    for (let offset = first; offset < first + count; offset++) {
      if (offset >= this.next) {
        this.#bytes -= readU32(bytes, at);
        this.isFull = this.all.length > 0 && this.#bytes < 0;
        if (this.isFull) return;
        this.all.push(readRecord(bytes, at, offset, this.#isTimed));
        this.next++;
        this.isFull = this.all.length >= this.#limit;
        if (this.isFull) return;
      }
      at = endOfRecord(bytes, at);
    }
  }
}

/** The head of a run's item. */
export function runHead(name: string, run: Run): Uint8Array {
  return writeHead(new Writer(headBytes + name.length), name, run).out;
}

function writeHead(to: Writer, name: string, run: Run): Writer {
  return to.u16(headBytes - 2 + name.length).u8(logService).u53(run.first).u32(run.count).u32(run.payload)
    .u53(run.begin).u53(run.major).binary(name);
}

/** Where the records of the item at `at` begin. */
export function bodyAt(bytes: Uint8Array, at = 0): number {
  return at + 2 + (bytes[at]! | bytes[at + 1]! << 8);
}

/** `head` is after the item's service number. */
export function runOfItem(
  head: Reader,
): { readonly log: string; readonly first: number; readonly count: number } {
  const [first, count] = [head.u53(), head.u32()];
  head.skip(18);
  return { log: head.binary(head.left), first, count };
}
