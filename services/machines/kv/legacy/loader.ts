/**
 * Reads checkpoint version 2 (0.1.0), which contains all entries, in key order.
 *
 *   head:  position of the last change 10 bytes
 *   entry: key length u16 · key · size u32 · version 10 bytes · type · value
 *   end:   0 u16
 */
import type { Position } from "../../../../core/position.ts";
import { isAfter, positionBytes, Reader, readU32, Writer } from "../../../memory/bytes.ts";
import { skipType } from "../../../memory/content.ts";
import { corrupt, type Loader } from "../../restore.ts";
import type { Entries } from "../entries.ts";
import type { KvState } from "../restore.ts";

export class OldKvLoader implements Loader {
  readonly #position: Position;
  readonly #entries: Entries;
  readonly #put: (restored: KvState) => void;
  readonly #reader = new Reader();
  /** Position of the last change. It comes first; null until then. */
  #newest: Position | null = null;
  #last = "";

  constructor(position: Position, entries: Entries, put: (restored: KvState) => void) {
    this.#position = position;
    this.#entries = entries;
    this.#put = put;
  }

  measure(bytes: Uint8Array, at: number, end: number): number {
    if (this.#newest === null) return positionBytes;
    if (end - at < 2) return 2;
    const key = bytes[at]! | bytes[at + 1]! << 8;
    if (key === 0) return 2;
    const head = 2 + key + 4;
    return end - at < head ? head : head + readU32(bytes, at + 2 + key);
  }

  take(bytes: Uint8Array, at: number, end: number): boolean {
    const reader = this.#reader.reset(bytes, at, end);
    if (this.#newest === null) {
      this.#newest = reader.position();
      if (!reader.ok || isAfter(bytes, at, this.#position)) {
        throw corrupt("its last change is invalid");
      }
      return true;
    }
    const length = reader.u16();
    if (length === 0) return false;
    const key = reader.binary(length);
    reader.u32();
    if (key <= this.#last) throw corrupt("its keys are not in order");
    if (isAfter(bytes, reader.at, this.#newest)) throw corrupt("an entry is newer than the last change");
    const version = reader.position();
    const content = reader.at;
    skipType(reader);
    if (!reader.ok) throw corrupt("an entry is invalid");
    const entry = new Writer(length + end - content).binary(key).bytes(bytes.subarray(content, end)).out;
    this.#entries.index.findBytes(entry, 0, length);
    this.#entries.put(false, version, this.#reader.reset(entry), length, null);
    this.#entries.files.settle();
    this.#last = key;
    return true;
  }

  finish(): void {
    this.#put({ entries: this.#entries, newest: this.#newest!, moves: null, history: null });
  }
}
