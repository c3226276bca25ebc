/**
 * A byte string of any length in a checkpoint section: size u32 · bytes. One that would exceed the largest item is cut into
 * pieces of this form, and 2^31 is added to each size but the last.
 */
import { readU32, Writer } from "../memory/bytes.ts";
import { itemBytesMax } from "./restore.ts";
import type { Items } from "./snapshot.ts";

const pieceBytesMax = itemBytesMax - 4;
const continues = 2 ** 31;

export function blobItems(bytes: Uint8Array | null): Items {
  return {
    next: () => bytes === null ? 0 : 4 + Math.min(bytes.byteLength, pieceBytesMax),
    write(writer: Writer): void {
      const piece = bytes!.subarray(0, pieceBytesMax);
      bytes = bytes!.byteLength > pieceBytesMax ? bytes!.subarray(pieceBytesMax) : null;
      writer.u32(piece.byteLength + (bytes === null ? 0 : continues)).bytes(piece);
    },
    close: () => bytes = null,
  };
}

/** Its methods correspond to those of a `Loader`. */
export class BlobLoader {
  #earlier: Uint8Array = new Uint8Array(0);

  measure(bytes: Uint8Array, at: number, end: number): number {
    return end - at < 4 ? 4 : 4 + readU32(bytes, at) % continues;
  }

  /** Returns a copy of the whole string after its last piece, and null before. */
  take(bytes: Uint8Array, at: number, end: number): Uint8Array | null {
    const writer = new Writer(this.#earlier.byteLength + end - at - 4).bytes(this.#earlier);
    const { out } = writer.bytes(bytes.subarray(at + 4, end));
    const isLast = readU32(bytes, at) < continues;
    this.#earlier = isLast ? new Uint8Array(0) : out;
    return isLast ? out : null;
  }
}
