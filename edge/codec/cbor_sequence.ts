/** Parses a CBOR sequence from chunks that may end anywhere. */
import { joined } from "../util/text.ts";
import { CborReader } from "./cbor_reader.ts";

export class SequenceParser {
  /** The least size of the item that has arrived in part; 0 between items. */
  pending = 0;
  #pieces: Uint8Array[] = [];
  /** Bytes that have to arrive before another item can be complete. */
  #missing = 0;
  readonly #omitsUndefined: boolean;

  /** See `CborReader`. */
  constructor(omitsUndefined: boolean = false) {
    this.#omitsUndefined = omitsUndefined;
  }

  /** Passes on the items that end in this chunk, with their sizes. Their byte strings are views. Throws DecodeError. */
  push(chunk: Uint8Array, onItem: (item: unknown, bytes: number) => void): void {
    this.#pieces.push(chunk);
    if ((this.#missing -= chunk.byteLength) > 0) return;
    const bytes = joined(this.#pieces);
    const reader = new CborReader(bytes, this.#omitsUndefined);
    for (let from = 0, item; (item = reader.next()) !== undefined; from = reader.at) {
      onItem(item, reader.at - from);
    }
    const isWhole = reader.at === bytes.byteLength;
    this.#pieces = isWhole ? [] : [bytes.subarray(reader.at)];
    this.#missing = reader.needed - bytes.byteLength;
    this.pending = isWhole ? 0 : reader.needed - reader.at;
  }
}
