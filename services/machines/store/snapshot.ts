/**
 * The checkpoint section of a replica's data files. For full files it has only the names and a bitmap of the dead
 * items. The active file is included whole.
 *
 *   bytes added u53 · bytes freed u53 · full files u32 · each: id 16 bytes · items u32 · a bit for each that is not needed
 *   items of the last file u32 · each: size u32 · item (size 0: not needed)
 *
 * Each bitmap is followed by one of the retained items, and 2^31 is added to the size of a retained item of the last file.
 * Checkpoint version 3 has neither.
 */
import { assert } from "../../../core/assert.ts";
import { binaryString, Reader, readU32, type Writer } from "../../memory/bytes.ts";
import { corrupt, type Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import type { Extract, Room } from "./data_file.ts";
import type { DataFiles } from "./data_files.ts";

const headBytes = 18;
const idBytes = 16;
const retainedBit = 2 ** 31;

export class FilesItems implements Items {
  /** The last one is the active file. */
  readonly files: readonly Extract[];
  readonly #grown: number;
  readonly #freed: number;
  readonly #room: Room = { bytes: new Uint8Array(0), at: 0 };
  /** What comes next: the head, a file by its index, or an item of the last. */
  #at: "head" | number = "head";
  #item = 0;

  constructor(files: DataFiles) {
    const { files: extracts, grown, freed } = files.extract(true);
    this.files = extracts;
    this.#grown = grown;
    this.#freed = freed;
  }

  get #last(): Extract {
    return this.files.at(-1)!;
  }

  next(): number {
    if (this.#at === "head") return headBytes;
    if (this.#at < this.files.length - 1) {
      return idBytes + 4 + 2 * this.files[this.#at]!.dead.byteLength;
    }
    if (this.#at === this.files.length - 1) return 4;
    return this.#item === this.#last.count ? 0 : 4 + this.#size();
  }

  write(writer: Writer): void {
    if (this.#at === "head") {
      writer.u53(this.#grown).u53(this.#freed).u32(this.files.length - 1);
      this.#at = 0;
    } else if (this.#at < this.files.length - 1) {
      const { file, count, dead, retained } = this.files[this.#at++]!;
      assert(file.stored !== null, "Cannot write a checkpoint: one of its data files is not on the disk");
      for (let at = 0; at < idBytes; at++) writer.u8(parseInt(file.stored.id.slice(2 * at, 2 * at + 2), 16));
      writer.u32(count).bytes(dead).bytes(retained);
    } else if (this.#at === this.files.length - 1) {
      writer.u32(this.#last.count);
      this.#at++;
    } else {
      const size = this.#size();
      writer.u32(this.#isRetained() ? size + retainedBit : size);
      if (size > 0) {
        this.#last.locate(this.#item, this.#room);
        writer.bytes(this.#room.bytes.subarray(this.#room.at, this.#room.at + size));
      }
      this.#item++;
    }
  }

  close(): void {
    this.#last.close();
  }

  #size(): number {
    const { dead, size } = this.#last;
    return isDead(dead, this.#item) && !this.#isRetained() ? 0 : size(this.#item);
  }

  #isRetained(): boolean {
    return isMarked(this.#last.retained, this.#item);
  }
}

/** A full file that a checkpoint refers to. */
export interface Needed {
  readonly id: string;
  readonly count: number;
  /** The items that are not part of the state, and those among them that a history retains. */
  readonly dead: Uint8Array;
  readonly retained: Uint8Array;
}

/** Whether the state can be restored without this file, at the cost of some history. */
export function isDispensable({ count, dead }: Needed): boolean {
  for (let item = 0; item < count; item++) if (!isDead(dead, item)) return false;
  return true;
}

export class FilesLoader implements Loader {
  readonly needed: Needed[] = [];
  /** To be set before the first bytes. */
  hasHistory = false;
  /** The number of items of the active file that came with the checkpoint. */
  ownItems = 0;
  readonly #files: DataFiles;
  readonly #reader = new Reader();
  #full = -1;
  /** Items of the last file that are still to come; −1 until their number is known. */
  #left = -1;

  constructor(files: DataFiles) {
    this.#files = files;
  }

  measure(bytes: Uint8Array, at: number, end: number): number {
    if (this.#full === -1) return headBytes;
    if (this.needed.length < this.#full) {
      const head = idBytes + 4;
      return end - at < head
        ? head
        : head + (this.hasHistory ? 2 : 1) * Math.ceil(readU32(bytes, at + idBytes) / 8);
    }
    if (this.#left === -1 || end - at < 4) return 4;
    return 4 + readU32(bytes, at) % retainedBit;
  }

  take(bytes: Uint8Array, at: number, end: number): boolean {
    const reader = this.#reader.reset(bytes, at, end);
    if (this.#full === -1) {
      this.#files.resume(reader.u53(), reader.u53());
      this.#full = reader.u32();
    } else if (this.needed.length < this.#full) {
      const id = [...binaryString(reader.slice(idBytes))].map((byte) =>
        byte.charCodeAt(0).toString(16).padStart(2, "0")
      ).join("");
      const count = reader.u32();
      this.needed.push({
        id,
        count,
        dead: reader.slice(Math.ceil(count / 8)),
        retained: reader.slice(reader.left),
      });
    } else if (this.#left === -1) this.#left = this.ownItems = reader.u32();
    else {
      const field = reader.u32();
      const size = field % retainedBit;
      this.#left--;
      const address = this.#files.add(size, size);
      reader.copy(size, this.#files.bytes, this.#files.at);
      if (size === 0) this.#files.free(address);
      else if (field >= retainedBit) this.#files.retain(address);
    }
    if (!reader.ok) throw corrupt("its list of data files is invalid");
    return this.#left !== 0;
  }

  finish(): void {}
}

export function isDead(dead: Uint8Array, item: number): boolean {
  return isMarked(dead, item);
}

/** False beyond the end of the bitmap. */
export function isMarked(bitmap: Uint8Array, item: number): boolean {
  return item >>> 3 < bitmap.length && (bitmap[item >>> 3]! & 1 << (item & 7)) !== 0;
}
