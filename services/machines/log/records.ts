/**
 * The records of one log. The newest are in memory. All others are in runs, which are data file items; only their
 * addresses are kept here.
 *
 *   item: head length u16 · service u8 · offset of the first record 7 bytes · records u32 · payload bytes u32 ·
 *         majors of the first and the last position 7 bytes each · name · records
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

/** A run in a data file. */
export interface Run extends Piece {
  /** Major of the position of its first record. */
  readonly begin: number;
  readonly address: number;
}

/** What a snapshot needs of a log, as it was at one moment. */
export interface LogExtract {
  readonly first: number;
  readonly next: number;
  readonly tail: { readonly first: number; readonly count: number; readonly data: Uint8Array };
}

const headBytes = 2 + 1 + 7 + 4 + 4 + 7 + 7;
const writer = new Writer(0);

export class Records {
  readonly #name: string;
  readonly #files: DataFiles;
  readonly #runs: Run[] = [];
  #tail: TailRun;
  /** Oldest kept offset. It may be inside a run. */
  #first: number;
  /** Payload bytes of all runs and the tail. */
  #payload = 0;
  /** Payload bytes of the records before `#first`; null until the run has been read. */
  #trimmed: number | null = 0;
  /** Major of the oldest record's position, if that is in the middle of a run and `#trimmed` is known. */
  #begin = 0;

  /** `first`: the offset of the first record; what was before has been trimmed. */
  constructor(name: string, files: DataFiles, first = 0) {
    this.#name = name;
    this.#files = files;
    this.#first = first;
    this.#tail = new TailRun(first);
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
    const first = this.#first;
    const run = this.#runs[0]!;
    const payload = this.#payload;
    const count = (item: Uint8Array): number => {
      const trimmed = pass(item, bodyAt(item), first - run.first);
      if (this.#first === first && this.#runs[0] === run) {
        this.#trimmed = trimmed.payload;
        this.#begin = majorAt(item, trimmed.at);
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

  get runs(): readonly Run[] {
    return this.#runs;
  }

  /**
   * The major of the oldest record's position. Null if there is no record, or if its run must be read first, which
   * `bytes` does.
   */
  get begin(): number | null {
    const run = this.#runs[0];
    if (run === undefined) return this.#first < this.next ? this.#tail.major(this.#first) : null;
    if (run.first === this.#first) return run.begin;
    return this.#trimmed === null ? null : this.#begin;
  }

  /** All runs, then the in-memory records one by one, with their total payload size. */
  get pieces(): { readonly pieces: Iterable<Piece>; readonly bytes: number; readonly next: number } {
    const bytes = this.#runs.length === 0 ? this.roughBytes : this.#payload;
    return { pieces: this.#pieces(), bytes, next: this.next };
  }

  *#pieces(): Generator<Piece> {
    yield* this.#runs;
    yield* this.#tail.pieces(this.#first);
  }

  get heldBytes(): number {
    return this.#tail.heldBytes + this.#runs.length * 48;
  }

  append(position: Position, content: Reader, size: number, payloadBytes: number): void {
    this.#files.announce(recordHeaderBytes + size);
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
    const run = {
      first: from,
      count,
      payload: tail.payload - trimmed,
      begin: tail.major(from),
      major: tail.last.major,
    };
    const { length } = this.#name;
    const records = tail.used - start;
    const address = this.#files.add(headBytes + length + records, records);
    writeHead(writer.reset(this.#files.bytes, this.#files.at), this.#name, run).bytes(
      tail.data.subarray(start, tail.used),
    );
    this.#runs.push({ ...run, address });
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
    const resume = (): StoredRecord[] | Promise<StoredRecord[]> => {
      while (!page.isFull && page.next < this.next) {
        const run = this.#runs[this.#find(page.next)];
        // While this waited for the disk, the log may have been trimmed.
        if ((run ?? this.#tail).first > page.next) break;
        if (run === undefined) {
          const { data, next } = this.#tail;
          page.add(data, this.#tail.start(page.next), page.next, next - page.next);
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
    this.#first = offset;
    let dropped = 0;
    while (dropped < this.#runs.length && this.#runs[dropped]!.first + this.#runs[dropped]!.count <= offset) {
      const { payload, address } = this.#runs[dropped++]!;
      this.#payload -= payload;
      this.#files.free(address);
    }
    if (dropped > 0) this.#runs.splice(0, dropped);
    const run = this.#runs[0];
    if (run === undefined) {
      this.#trimmed = this.#tail.payloadBefore(offset);
      if (offset === this.next) {
        this.#payload = this.#trimmed = 0;
        this.#tail = new TailRun(offset);
      }
    } else if (run.first === offset) this.#trimmed = 0;
    else if (this.#files.locate(run.address)) {
      const { bytes, at } = this.#files;
      const trimmed = pass(bytes, bodyAt(bytes, at), offset - run.first);
      this.#trimmed = trimmed.payload;
      this.#begin = majorAt(bytes, trimmed.at);
    } else this.#trimmed = null;
  }

  extract(): LogExtract {
    this.#tail.isShared = true;
    const { first, count, data, used } = this.#tail;
    return { first: this.#first, next: this.next, tail: { first, count, data: data.subarray(0, used) } };
  }

  /** Updates the address of the run that begins at `first`. Returns false if it was not at `from`. */
  moved(first: number, from: number, to: number): boolean {
    const index = this.#find(first);
    const run = this.#runs[index];
    if (run?.address !== from) return false;
    this.#runs[index] = { ...run, address: to };
    return true;
  }

  /** Restores a record that was in memory when the snapshot was taken. */
  refill(position: Position, content: Reader, size: number, payloadBytes: number): void {
    this.#tail.append(position, content, size, payloadBytes);
    this.#payload += payloadBytes;
  }

  /**
   * Adds the runs of a log that is being restored, in any order, and sets its first offset. Returns false unless they
   * cover every offset from there to the in-memory records.
   */
  adopt(runs: readonly Run[], first: number): boolean {
    let next = first;
    for (const run of [...runs].sort((a, b) => a.first - b.first)) {
      const isFirst = this.#runs.length === 0;
      if (isFirst ? run.first > first || run.first + run.count <= first : run.first !== next) return false;
      next = run.first + run.count;
      this.#runs.push(run);
      this.#payload += run.payload;
    }
    if (runs.length > 0 ? next !== this.#tail.first : first < this.#tail.first || first > this.next) {
      return false;
    }
    this.#first = first;
    if (runs.length === 0) this.#trimmed = this.#tail.payloadBefore(first);
    else this.#trimmed = this.#runs[0]!.first === first ? 0 : null;
    return true;
  }

  /** The index of the run that holds `offset`; the number of runs if the record is in memory. */
  #find(offset: number): number {
    if (offset >= this.#tail.first) return this.#runs.length;
    let low = 0;
    let high = this.#runs.length - 1;
    while (low < high) {
      const middle = (low + high + 1) >>> 1;
      if (this.#runs[middle]!.first <= offset) low = middle;
      else high = middle - 1;
    }
    return low;
  }

  #read({ address }: Run): Uint8Array | Promise<Uint8Array> {
    if (!this.#files.locate(address)) return this.#files.read(address);
    return this.#files.bytes.subarray(this.#files.at, this.#files.at + this.#files.size(address));
  }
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

function writeHead(to: Writer, name: string, run: Omit<Run, "address">): Writer {
  return to.u16(headBytes - 2 + name.length).u8(logService).u53(run.first).u32(run.count).u32(run.payload)
    .u53(run.begin).u53(run.major).binary(name);
}

/** Where the records of the item at `at` begin. */
export function bodyAt(bytes: Uint8Array, at = 0): number {
  return at + 2 + (bytes[at]! | bytes[at + 1]! << 8);
}

/** `head` is after the item's service number. */
export function runOfItem(head: Reader): { readonly log: string; readonly first: number } {
  const first = head.u53();
  head.skip(22);
  return { log: head.binary(head.left), first };
}
