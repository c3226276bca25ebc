/** Restores the logs of one home group from a checkpoint. */
import { comparePositions, type Position, start } from "../../../core/position.ts";
import { Reader, readU32 } from "../../memory/bytes.ts";
import { skipType } from "../../memory/content.ts";
import { corrupt, type ItemLoader } from "../restore.ts";
import { isStoredName } from "./command.ts";
import type { LogTable } from "./table.ts";
import { Records } from "./records.ts";
import { logHeadBytes } from "./snapshot.ts";
import { readDate } from "./time.ts";
import { floorTag } from "../store/metadata.ts";
import { floorKey } from "./floor.ts";

/** Logs and runs that are checked between two yields. */
const checksPerStep = 4_000;

export class LogLoader implements ItemLoader {
  readonly #position: Position;
  readonly #put: () => void;
  readonly #reader = new Reader();
  readonly #table: LogTable;
  readonly #hasMetadata: boolean;
  #name = "";
  #isComplete = false;
  /** By id: the end of the log's runs if they have arrived in order from offset 0, so that they need no second visit. Otherwise −1. */
  readonly #ends: number[] = [0];

  /** `table` must be empty. */
  constructor(position: Position, table: LogTable, hasMetadata: boolean, put: () => void) {
    this.#position = position;
    this.#table = table;
    this.#hasMetadata = hasMetadata;
    this.#put = put;
  }

  measure(bytes: Uint8Array, at: number, end: number): number {
    if (bytes[at] === 0) return 1;
    const head = logHeadBytes + bytes[at]!;
    return end - at < head ? head : head + readU32(bytes, at + head - 4);
  }

  take(bytes: Uint8Array, at: number, end: number): boolean {
    const reader = this.#reader.reset(bytes, at, end);
    const length = reader.u8();
    if (length === 0) return false;
    const name = reader.binary(length);
    const first = reader.u53();
    if (name.startsWith(floorKey) && name > this.#name) {
      this.#table.floor.set(this.#name = name, first);
      return true;
    }
    const next = reader.u53();
    const count = reader.u32();
    reader.u32();
    if (!reader.ok || !isStoredName(name) || name <= this.#name || first > next || next < count) {
      throw corrupt("a log is invalid");
    }
    this.#name = name;
    const log = this.#create(name, next - count);
    let last = start;
    for (let left = count; left > 0; left--) {
      takeRecord(reader, (position, ...record) => {
        if (comparePositions(position, last) < 0 || comparePositions(position, this.#position) > 0) {
          throw corrupt("its records are not in order");
        }
        log.refill(last = position, ...record);
      });
    }
    if (!reader.done) throw corrupt("a record is invalid");
    log.loadFirst(first);
    if (!this.#hasMetadata) log.storeFirst();
    this.#table.put(log);
    return true;
  }

  takeItem(head: Reader, address: number, size: number): void {
    const run = {
      first: head.u53(),
      count: head.u32(),
      payload: head.u32(),
      begin: head.u53(),
      major: head.u53(),
      address,
    };
    const log = this.#find(head.binary(head.left));
    const isValid = head.ok && run.count > 0 && run.begin <= run.major && run.major <= this.#position.major;
    if (!isValid || !log?.loadRun(run, this.#hasMetadata, size)) throw corrupt("a run of records is invalid");
    this.#ends[log.id] = this.#ends[log.id] === run.first ? run.first + run.count : -1;
    this.#table.put(log);
  }

  takeMetadata(tag: number, head: Reader, address: number): void {
    if (tag === floorTag) return void this.#table.floor.load(head, address);
    const [log, first] = [this.#find(head.binary(head.u8())), head.u53()];
    if (!head.done || first === 0 || log?.firstAddress !== -1 || log.tail.count > 0 && log.first !== first) {
      throw corrupt("the first offset of a log is invalid");
    }
    log.loadFirst(first);
    log.firstAddress = address;
    this.#table.put(log);
  }

  /** The runs of each log must cover every offset from its first one to its tail. */
  *complete(): Generator<void, void> {
    let checks = 0;
    for (const log of this.#table.all()) {
      const isWhole = log.first === 0 && this.#ends[log.id] === log.tail.first;
      let [oldest, next] = [isWhole ? 0 : log.tail.first, -1];
      for (const { first, count } of isWhole || this.#ends[log.id] === 0 ? [] : log.runs) {
        if (next < 0 ? first + count <= log.first : first !== next) throw missing(log);
        if (next < 0) oldest = first;
        next = first + count;
        if (++checks % checksPerStep === 0) yield;
      }
      if (oldest > log.first || next >= 0 && next !== log.tail.first) throw missing(log);
      if (oldest < log.first) {
        log.loadTrimmed();
        this.#table.put(log);
      }
      this.#table.count(log, 1);
      if (++checks % checksPerStep === 0) yield;
    }
    this.#isComplete = true;
  }

  check(): void {
    if (!this.#isComplete) { for (const _ of this.complete()); }
  }

  /** Before version 5, the section has named every log. */
  #find(name: string): Records | undefined {
    return this.#table.get(name) ??
      (this.#hasMetadata && isStoredName(name) ? this.#create(name, 0) : undefined);
  }

  #create(name: string, offset: number): Records {
    this.#ends.push(0);
    return new Records(this.#table, name, [this.#table.newId(), offset]);
  }

  finish(): void {
    this.#put();
  }
}

function missing({ name }: Records): Error {
  return corrupt(`records of log "${name}" are missing`);
}

type Take = (position: Position, content: Reader, size: number, payloadBytes: number) => void;

/** Reads one record. Fails the reader if it is malformed. */
export function takeRecord(reader: Reader, take: Take): void {
  const length = reader.u32();
  const position = reader.position();
  const content = reader.at;
  readDate(reader);
  skipType(reader);
  const size = reader.at - content + length;
  if (!reader.ok || size > reader.left + reader.at - content) return reader.fail();
  reader.rewind(content);
  take(position, reader, size, length);
}
