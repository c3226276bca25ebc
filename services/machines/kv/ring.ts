/**
 * A ring of memory chunks for a KV machine's recent history. When it exceeds its limit, the oldest chunk is evicted,
 * whether or not it has been read.
 */
import { comparePositions, type Position, start } from "../../../core/position.ts";

export interface Chunk {
  readonly bytes: Uint8Array;
  used: number;
  /** Position of what was written last. */
  last: Position;
}

interface Run {
  readonly last: Position;
  /** Of its chunks after the first. */
  bytes: number;
}

/** The ring is full with this many chunks of normal size. */
const chunks = 32;
/** The ring may grow to this multiple of its limit while a reader needs the oldest chunk. */
const stretch = 8;

export class Ring {
  readonly chunks: Chunk[] = [];
  /** The number of the oldest chunk. Numbers are never reused. */
  first = 0;
  /** Everything written after this position is retained. */
  oldest: Position = start;
  /** Whether a reader still needs the chunk that ends at this position. */
  isNeeded: (last: Position) => boolean = () => false;
  readonly #bytesMax: number;
  readonly #chunkBytes: number;
  #held = 0;
  /** The memory of a dropped chunk, for the next one. */
  #spare: Uint8Array | null = null;

  readonly #keepsCommands: boolean;
  /** The newest and the longest run of chunks that end at one position. */
  #newestRun: Run = { last: start, bytes: 0 };
  #longestRun: Run = this.#newestRun;

  /**
   * `bytesMax`: limit for all chunks together. The newest two are kept in any case. `keepsCommands`: the largest
   * command does not count, since no reader can start on it before it is complete.
   */
  constructor(bytesMax: number, keepsCommands: boolean = false) {
    this.#keepsCommands = keepsCommands;
    this.#bytesMax = bytesMax;
    this.#chunkBytes = Math.ceil(bytesMax / chunks);
  }

  /** Bytes of memory held. */
  get heldBytes(): number {
    return this.#held + (this.#spare?.byteLength ?? 0);
  }

  /** The newest chunk if it has room for `size` bytes, else a new one. */
  room(size: number): Chunk {
    const newest = this.chunks.at(-1);
    if (newest !== undefined && size <= newest.bytes.byteLength - newest.used) return newest;
    if (newest !== undefined && this.#keepsCommands) this.#extendRun(newest);
    // Large chunks are multiples of the normal size, so that the next one can reuse the memory.
    const wanted = Math.ceil(size / this.#chunkBytes) * this.#chunkBytes;
    // The newest chunk stays, because a reader at its end has missed nothing yet.
    while (this.chunks.length > 1 && this.#isFull(wanted)) this.#drop();
    const again = this.#spare?.byteLength === wanted ? this.#spare : null;
    // Only memory for one chunk is kept for later.
    if (again !== null || this.#spare?.byteLength !== this.#chunkBytes) this.#spare = null;
    const chunk: Chunk = { bytes: again ?? new Uint8Array(wanted), used: 0, last: start };
    this.chunks.push(chunk);
    this.#held += wanted;
    return chunk;
  }

  /** Drops everything. Subsequent writes are after `oldest`. */
  clear(oldest: Position): void {
    // Even a reader at the very end has missed something, so its chunk must count as dropped.
    this.first += Math.max(this.chunks.length, 1);
    this.chunks.length = 0;
    this.#held = 0;
    this.oldest = oldest;
    this.#newestRun = this.#longestRun = { last: start, bytes: 0 };
  }

  #extendRun({ last, bytes }: Chunk): void {
    if (comparePositions(last, this.#newestRun.last) === 0) this.#newestRun.bytes += bytes.byteLength;
    else this.#newestRun = { last, bytes: 0 };
    if (this.#newestRun.bytes > this.#longestRun.bytes) this.#longestRun = this.#newestRun;
  }

  #isFull(wanted: number): boolean {
    const over = this.#held - Math.max(this.#longestRun.bytes, this.#newestRun.bytes) + wanted -
      this.#bytesMax;
    return over > 0 && (over > (stretch - 1) * this.#bytesMax || !this.isNeeded(this.chunks[0]!.last));
  }

  #drop(): void {
    const { bytes, last } = this.chunks.shift()!;
    this.first++;
    this.#held -= bytes.byteLength;
    this.oldest = last;
    const run = this.#longestRun;
    if (comparePositions(last, run.last) === 0) run.bytes = Math.max(run.bytes - bytes.byteLength, 0);
    this.#spare = bytes;
  }
}
