/**
 * The bounded send queue of one lane. Frames are dequeued in pieces large enough to justify a write. Frames
 * that are adjacent in memory are coalesced without a copy.
 */
import { controlLane, type Lane } from "./link.ts";

interface Piece {
  readonly bytes: Uint8Array;
  /** Includes the frames after `bytes` in memory that have joined this piece: `bytes.byteLength ≤ length`. */
  length: number;
  frames: number;
}

/** Smaller pieces are copied together into one write; larger ones are written as they are. */
const gatherBytesMax: number = 16 << 10;

const controlBytesMax: number = 4 << 20;
export const payloadBytesMax: number = 32 << 20;

/** Maximum bytes queued in a lane while its peer is not reading. */
export function queueBytesMaxOf(lane: Lane, laneBytes: number = payloadBytesMax): number {
  return lane === controlLane ? controlBytesMax : laneBytes;
}

export class Queue {
  readonly bytesMax: number;
  #pieces: Piece[] = [];
  #next = 0;
  #bytes = 0;

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /**
   * Returns false if the queue is full. The new frame is then dropped (tail drop), because queued frames must
   * stay in order.
   */
  push(frame: Uint8Array): boolean {
    if (this.#bytes + frame.byteLength > this.bytesMax) return false;
    this.#bytes += frame.byteLength;
    const last = this.#pieces.at(-1);
    const isNeighbour = last !== undefined && last.bytes.buffer === frame.buffer &&
      last.bytes.byteOffset + last.length === frame.byteOffset;
    if (isNeighbour) {
      last.length += frame.byteLength;
      last.frames++;
    } else {
      this.#pieces.push({ bytes: frame, length: frame.byteLength, frames: 1 });
    }
    return true;
  }

  /** The next write, or null. */
  take(): { readonly bytes: Uint8Array; readonly frames: number } | null {
    const first = this.#pieces[this.#next];
    if (first === undefined) return null;
    let end = this.#next + 1;
    let bytes = first.length;
    let frames = first.frames;
    while (
      bytes < gatherBytesMax && end < this.#pieces.length && this.#pieces[end]!.length < gatherBytesMax
    ) {
      bytes += this.#pieces[end]!.length;
      frames += this.#pieces[end]!.frames;
      end++;
    }
    const taken = end === this.#next + 1 ? whole(first) : gathered(this.#pieces, this.#next, end, bytes);
    this.#advance(end);
    this.#bytes -= bytes;
    return { bytes: taken, frames };
  }

  /** Drops all frames and returns their number. */
  clear(): number {
    let frames = 0;
    for (let index = this.#next; index < this.#pieces.length; index++) frames += this.#pieces[index]!.frames;
    this.#pieces = [];
    this.#next = 0;
    this.#bytes = 0;
    return frames;
  }

  #advance(to: number): void {
    this.#next = to;
    // Removing taken pieces shifts the rest. Doing so only when half are taken makes it amortized constant
    // time.
    if (this.#next * 2 < this.#pieces.length) return;
    this.#pieces.splice(0, this.#next);
    this.#next = 0;
  }
}

function whole(piece: Piece): Uint8Array {
  return new Uint8Array(piece.bytes.buffer, piece.bytes.byteOffset, piece.length);
}

function gathered(pieces: readonly Piece[], from: number, to: number, bytes: number): Uint8Array {
  const joined = new Uint8Array(bytes);
  let at = 0;
  for (let index = from; index < to; index++) {
    const piece = whole(pieces[index]!);
    joined.set(piece, at);
    at += piece.byteLength;
  }
  return joined;
}
