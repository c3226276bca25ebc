/** A sliding read buffer over a file, and the functions that scan a segment frame by frame. */
import { CarillonError } from "../../../core/errors.ts";
import type { DiskFile } from "../../runtime.ts";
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
  /** Every load reuses this buffer, which invalidates earlier views. */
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
    // The file has shrunk, so another program is modifying it.
    if (!this.has(at, length)) {
      throw new CarillonError("corrupt", `Cannot read a segment: it ends before byte ${at + length}`);
    }
  }

  view(at: number, length: number): Uint8Array {
    return this.bytes.subarray(at - this.from, at - this.from + length);
  }
}

/** A point in the chain of frames: the sequence number and checksum of the preceding frame. */
export interface Chain {
  readonly sequence: number;
  readonly crc: number;
}

export interface Walked {
  /** The end of the last frame that continues the chain, or 0 if none does. */
  readonly end: number;
  readonly chain: Chain;
  /** The last frame was a mark: it has no payload, and proves all earlier frames durable. */
  readonly marked: boolean;
  /** Everything up to this frame was durable when the last one was written. */
  readonly durable: number;
}

/**
 * Scans the frames from `at` that continue the chain. `each` receives every intact payload, which is valid only
 * during the call. Marks have none.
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
        marked = payload.byteLength === 0 && durable === sequence - 1;
        if (payload.byteLength > 0) each(payload, at, sequence);
        at = end = alignFrame(at + headerBytes + header.length);
        continue;
      }
    }
    // The batch ends here, and the next one starts at a sector boundary.
    if (at % sectorBytes === 0) break;
    at = alignSector(at);
  }
  return { end, chain: { sequence, crc }, marked, durable };
}

/**
 * Returns the first frame of this journal at or after `at` (a multiple of 8) that satisfies `accept`, or null after
 * scanning to the end of the file. For each window that is not all zeros, `onDirty` receives the start of its
 * trailing zeros.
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
      // A header that straddles the end of the window is read with the next one.
      if (at >= dirty || !window.has(at, headerBytes)) break;
      const header = readHeader(bytes, at - from, crc32, seed);
      if (header !== null && accept(header, at)) return { at, header };
    }
    if (at >= dirty) at = alignFrame(end);
  }
  return null;
}

/** Returns the first 8-byte-aligned offset that holds the first magic byte, or an offset at or after `end`. */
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
  // Check eight words at a time: most of a segment may be empty, and startup waits for this scan.
  while (
    word - 8 >= first &&
    (words[word - 1]! | words[word - 2]! | words[word - 3]! | words[word - 4]! | words[word - 5]! |
        words[word - 6]! | words[word - 7]! | words[word - 8]!) === 0
  ) word -= 8;
  while (word > first && words[word - 1] === 0) word--;
  return Math.max(from, alignFrame(word * 4));
}
