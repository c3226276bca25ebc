/**
 * A part of a file in memory that moves along with the reader,
 * and the functions that go through a segment frame by frame.
 */
import { CarillonError } from "../../core/errors.ts";
import type { DiskFile } from "../runtime.ts";
import {
  alignFrame,
  alignSector,
  type Crc32,
  type FrameHeader,
  headerBytes,
  magic,
  readHeader,
  sectorBytes,
} from "./frame.ts";

export const windowBytes: number = 1 << 20;

export class Window {
  readonly size: number;
  bytes: Uint8Array = new Uint8Array(0);
  from = 0;
  readonly #file: DiskFile;
  readonly #stepBytes: number;
  /** Every load reads into this buffer, so bytes that were handed out before are overwritten. */
  #buffer = new Uint8Array(0);

  constructor(file: DiskFile, size: number, stepBytes: number = windowBytes) {
    this.#file = file;
    this.size = size;
    this.#stepBytes = stepBytes;
  }

  get end(): number {
    return this.from + this.bytes.byteLength;
  }

  /** Whether `length` bytes at `at` are loaded, or as many of them as the file has. */
  has(at: number, length: number): boolean {
    return at >= this.from && Math.min(at + length, this.size) <= this.end;
  }

  async load(at: number, length: number): Promise<void> {
    const wanted = Math.min(Math.max(length, this.#stepBytes), this.size - at);
    if (this.#buffer.byteLength < wanted) this.#buffer = new Uint8Array(wanted);
    this.bytes = await this.#file.read(at, wanted, this.#buffer);
    this.from = at;
    // The file is shorter than it was: another program is changing it.
    if (!this.has(at, length)) {
      throw new CarillonError("corrupt", `Cannot read a segment: it ends before byte ${at + length}`);
    }
  }

  view(at: number, length: number): Uint8Array {
    return this.bytes.subarray(at - this.from, at - this.from + length);
  }
}

/** A point in the journal's chain of frames: the number and checksum of the frame before it. */
export interface Chain {
  readonly sequence: number;
  readonly crc: number;
}

export interface Walked {
  /** Where the last frame ends that continues the chain; 0 if none does. */
  readonly end: number;
  readonly chain: Chain;
  /** The last frame was a mark: it only says what was durable. */
  readonly marked: boolean;
  /** Everything up to this frame was durable when the last one was written. */
  readonly durable: number;
}

/**
 * Goes through the frames from `at` on that continue the chain. `each` gets every intact payload, which is
 * valid only during the call; marks have none.
 */
export async function walk(
  window: Window,
  at: number,
  chain: Chain,
  seed: number,
  crc32: Crc32,
  each: (payload: Uint8Array, at: number, sequence: number) => void,
): Promise<Walked> {
  let { sequence, crc } = chain;
  let end = 0;
  let marked = false;
  let durable = 0;
  while (at < window.size) {
    if (!window.has(at, headerBytes)) await window.load(at, headerBytes);
    const header = readHeader(window.bytes, at - window.from, crc32, seed);
    if (
      header !== null && header.sequence === sequence + 1 && header.previous === crc &&
      at + headerBytes + header.length <= window.size
    ) {
      if (!window.has(at, headerBytes + header.length)) await window.load(at, headerBytes + header.length);
      const payload = window.view(at + headerBytes, header.length);
      if (crc32(payload) === header.payloadCrc) {
        sequence = header.sequence;
        crc = header.crc;
        durable = header.durable;
        marked = payload.byteLength === 0;
        if (!marked) each(payload, at, sequence);
        at = end = alignFrame(at + headerBytes + header.length);
        continue;
      }
    }
    // This is the end of a batch: the next one begins with a sector.
    if (at % sectorBytes === 0) break;
    at = alignSector(at);
  }
  return { end, chain: { sequence, crc }, marked, durable };
}

/**
 * Finds the first frame of this journal from `at` on (a multiple of 8) that `accept` takes, or null. Reads to the end of the
 * file if there is no such frame. For each part that is not all zeros, `onDirty` is told where its trailing zeros begin.
 */
export async function nextFrame(
  window: Window,
  at: number,
  seed: number,
  crc32: Crc32,
  accept: (header: FrameHeader, at: number) => boolean,
  onDirty: (end: number) => void = () => {},
): Promise<{ readonly at: number; readonly header: FrameHeader } | null> {
  while (at < window.size) {
    if (!window.has(at, headerBytes)) await window.load(at, headerBytes);
    const { bytes, from, end } = window;
    const dirty = from + dirtyEnd(bytes, at - from);
    if (dirty > at) onDirty(dirty);
    for (; at < dirty; at += 8) {
      at = from + nextMagic(bytes, at - from, dirty - from);
      // A header that the window cuts in two is read with the next part.
      if (at >= dirty || !window.has(at, headerBytes)) break;
      const header = readHeader(bytes, at - from, crc32, seed);
      if (header !== null && accept(header, at)) return { at, header };
    }
    if (at >= dirty) at = alignFrame(end);
  }
  return null;
}

/** The first place in steps of 8 that has the first byte of a header, or one at or after `end`. */
function nextMagic(bytes: Uint8Array, at: number, end: number): number {
  while (at < end && bytes[at] !== (magic & 0xff)) at += 8;
  return at;
}

/** Where the trailing zeros begin, in steps of 8, but not before `from`. `from` is a multiple of 8. */
function dirtyEnd(bytes: Uint8Array, from: number): number {
  const words = new Uint32Array(bytes.buffer, bytes.byteOffset, bytes.byteLength >>> 3 << 1);
  if (bytes.subarray(Math.max(from, words.byteLength)).some((byte) => byte !== 0)) return bytes.byteLength;
  const first = from >>> 2;
  let word = words.length;
  // This takes eight words at a time, because most of a
  // segment may be empty, and the node's start waits for it.
  while (
    word - 8 >= first &&
    (words[word - 1]! | words[word - 2]! | words[word - 3]! | words[word - 4]! | words[word - 5]! |
        words[word - 6]! | words[word - 7]! | words[word - 8]!) === 0
  ) word -= 8;
  while (word > first && words[word - 1] === 0) word--;
  return Math.max(from, alignFrame(word * 4));
}
