/**
 * Reads checkpoint version 2 (0.1.0), which contains all records.
 *
 *   log: name length u8 · name · first 7 bytes · next 7 bytes · records
 *   end: 0 u8
 */
import { comparePositions, type Position, start } from "../../../../core/position.ts";
import { positionBytes, Reader, readU32 } from "../../../memory/bytes.ts";
import { explicitType } from "../../../memory/content.ts";
import { corrupt, type Loader } from "../../restore.ts";
import { logName } from "../command.ts";
import type { LogTable } from "../table.ts";
import { takeRecord } from "../restore.ts";

export class OldLogLoader implements Loader {
  readonly #position: Position;
  readonly #put: () => void;
  readonly #reader = new Reader();
  readonly #table: LogTable;
  #name = "";
  /** The records of the log being read that are still to come. */
  #left = 0;
  /** Position of its last record. */
  #last = start;

  constructor(position: Position, table: LogTable, put: () => void) {
    this.#position = position;
    this.#put = put;
    this.#table = table;
  }

  measure(bytes: Uint8Array, at: number, end: number): number {
    if (this.#left === 0) return bytes[at] === 0 ? 1 : 15 + bytes[at]!;
    const type = at + 4 + positionBytes;
    if (end <= type) return type + 1 - at;
    if (bytes[type] !== explicitType) return type + 1 - at + readU32(bytes, at);
    return end === type + 1 ? type + 2 - at : type + 2 - at + bytes[type + 1]! + readU32(bytes, at);
  }

  take(bytes: Uint8Array, at: number, end: number): boolean {
    const reader = this.#reader.reset(bytes, at, end);
    if (this.#left > 0) {
      this.#left--;
      takeRecord(reader, (position, content, size, payload) => {
        if (comparePositions(position, this.#last) < 0 || comparePositions(position, this.#position) > 0) {
          throw corrupt("its records are not in order");
        }
        this.#last = position;
        this.#table.change(this.#name, (log) => log.append(position, content, size, payload));
      });
      if (!reader.done) throw corrupt("a record is invalid");
      this.#table.evict();
      this.#table.files.settle();
      return true;
    }
    const length = reader.u8();
    if (length > 0) this.#begin(reader.binary(length), reader.u53(), reader.u53(), reader.ok);
    return length > 0;
  }

  finish(): void {
    this.#put();
  }

  #begin(name: string, first: number, next: number, whole: boolean): void {
    if (!whole || !logName.test(name) || name <= this.#name || first > next || next === 0) {
      throw corrupt("a log is invalid");
    }
    this.#name = name;
    this.#left = next - first;
    this.#last = start;
    this.#table.change(name, (log) => log.restart(first));
  }
}
