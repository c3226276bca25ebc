/** Records that are written to the disk together, with one write and one sync. */
import type { Writer } from "../../codec/bytes.ts";
import { alignFrame, alignSector, type Crc32, headerBytes, sealFrame, sectorBytes } from "./frame.ts";
import { encodePayload, type Payload } from "./payload.ts";
import { batchBytes, sealTrailer } from "./trailer.ts";
import type { Chain } from "./window.ts";

export type Done = (error: Error | null) => void;

/** Larger buffers are not reused for the next batch, so that their memory is freed. */
const keptBytesMax = 8 << 20;

export class Batch {
  readonly segment: number;
  /** Sector-aligned offset in the segment. */
  readonly offset: number;
  readonly dones: Done[] = [];
  #marks = true;
  #isSealed = false;
  readonly #writer: Writer;
  /** Start and payload length of each frame. */
  readonly #starts: number[] = [];
  readonly #lengths: number[] = [];

  constructor(segment: number, offset: number, writer: Writer) {
    this.segment = segment;
    this.offset = offset;
    this.#writer = writer;
  }

  get records(): number {
    return this.#starts.length;
  }

  /** Whether the batch holds only marks. No caller waits for a mark, and losing one loses no data. */
  get marks(): boolean {
    return this.#marks;
  }

  /** The offset at which the next batch may start. */
  get end(): number {
    const { length } = this.#writer;
    return this.offset + (this.#marks || this.#isSealed ? alignSector(length) : batchBytes(length));
  }

  get bytes(): number {
    return this.#writer.length;
  }

  /** Appends a frame (a mark if `payload` is null) and returns its offset in the segment. `seal` writes the header. */
  add(payload: Payload | null): number {
    this.#align();
    const at = this.#writer.skip(headerBytes);
    if (payload !== null) {
      encodePayload(this.#writer, payload);
      this.#marks = false;
    }
    return this.#keep(at);
  }

  /** Moves the last frame to a batch in another segment. Returns its offset there. */
  moveLastTo(other: Batch): number {
    const at = this.#starts.pop()!;
    this.#lengths.pop();
    other.#align();
    const there = other.#writer.length;
    other.#writer.bytes(this.#writer.view(at));
    other.#marks &&= this.#marks;
    this.#writer.clear(at);
    return other.#keep(there);
  }

  /**
   * Fills in all headers, pads to a whole sector and adds the trailer. Returns the bytes, which are valid until the
   * writer is used again, and the last frame's number and checksum.
   */
  seal(
    first: number,
    durable: number,
    previous: number,
    crc32: Crc32,
    seed: number,
  ): Chain & { readonly bytes: Uint8Array } {
    const { length } = this.#writer;
    const size = this.end - this.offset;
    this.#writer.skip(size - length);
    this.#isSealed = true;
    const bytes = this.#writer.view();
    let crc = previous;
    let sequence = first - 1;
    for (let index = 0; index < this.records; index++) {
      const frame = { length: this.#lengths[index]!, sequence: ++sequence, durable, previous: crc };
      crc = sealFrame(bytes, this.#starts[index]!, frame, crc32, seed);
    }
    // A scan stops at a sector without a frame, so a trailer that needs a sector of its own follows an empty one.
    if (size > alignSector(length)) {
      const frame = { length: 0, sequence: ++sequence, durable, previous: crc };
      crc = sealFrame(bytes, size - sectorBytes, frame, crc32, seed);
    }
    if (!this.#marks) sealTrailer(bytes, { sequence, length }, crc32, seed);
    return { bytes, sequence, crc };
  }

  /** Returns the payload of the frame at segment offset `offset`, if this batch holds it. */
  payload(offset: number): Uint8Array | null {
    const at = offset - this.offset;
    const index = this.#starts.indexOf(at);
    return index < 0 ? null : this.#writer.view(at + headerBytes).subarray(0, this.#lengths[index]!);
  }

  /** Returns the buffer for reuse by another batch, or null if it is too large to keep. */
  release(): Writer | null {
    if (this.#writer.length > keptBytesMax) return null;
    this.#writer.clear();
    return this.#writer;
  }

  #align(): void {
    this.#writer.skip(alignFrame(this.#writer.length) - this.#writer.length);
  }

  #keep(at: number): number {
    this.#starts.push(at);
    this.#lengths.push(this.#writer.length - at - headerBytes);
    return this.offset + at;
  }
}
