/**
 * The end of a batch: the parity of its 512-byte blocks. No later frame proves that the last batch was durable, so
 * recovery cannot always tell damage in it from a torn write. Restoring the block is right in both cases
 * (docs/design/journal.md#damage).
 *
 * trailer = last sequence f64 · length of the records u32 · sum of their words u32 · zeros (12) · checksum u32 ·
 * zeros (480) · parity (512)
 *
 * It ends the batch's last sector, in the padding that scans for frames skip.
 */
import { alignFrame, alignSector, type Crc32, headerBytes, readHeader } from "./frame.ts";

/** The smallest unit that a disk writes atomically. */
export const blockBytes = 512;
/** The header shares no block with records, so one damaged block cannot take both. */
export const trailerBytes: number = 2 * blockBytes;
const blockWords = blockBytes / 4;

export interface Trailer {
  /** Of the batch's last frame. */
  readonly sequence: number;
  /** The bytes of the records, from the start of the batch. */
  readonly length: number;
  readonly sum: number;
}

/** The size of a batch whose records take `length` bytes. */
export function batchBytes(length: number): number {
  return alignSector(length + trailerBytes);
}

/** Ends `batch`, whose frames are sealed and followed by zeros. */
export function sealTrailer(
  batch: Uint8Array,
  { sequence, length }: Omit<Trailer, "sum">,
  crc32: Crc32,
  seed: number,
): void {
  // Starting from ones keeps the parity of a short batch from being a copy of its frames.
  batch.fill(0xff, batch.byteLength - blockBytes);
  const sum = addParity(batch, length);
  const at = batch.byteLength - trailerBytes;
  const view = new DataView(batch.buffer, batch.byteOffset + at, headerBytes);
  view.setFloat64(0, sequence, true);
  view.setUint32(8, length, true);
  view.setInt32(12, sum, true);
  view.setUint32(28, crc32(batch.subarray(at, at + 28), seed), true);
}

/** Returns the trailer that starts `bytes`, or null unless it is intact and belongs to this journal. */
export function readTrailer(bytes: Uint8Array, crc32: Crc32, seed: number): Trailer | null {
  const view = new DataView(bytes.buffer, bytes.byteOffset, headerBytes);
  const length = view.getUint32(8, true);
  if (length === 0 || view.getUint32(24, true) !== 0) return null;
  if (crc32(bytes.subarray(0, 28), seed) !== view.getUint32(28, true)) return null;
  return { sequence: view.getFloat64(0, true), length, sum: view.getInt32(12, true) };
}

/**
 * Restores one block of the unreadable frame at `at`, in place. Returns the block's offset, or null unless that makes
 * the whole batch intact.
 */
export function repairBatch(
  batch: Uint8Array,
  { length, sum }: Trailer,
  at: number,
  crc32: Crc32,
  seed: number,
): number | null {
  batch.fill(0, length, batch.byteLength - blockBytes);
  addParity(batch, length);
  const difference = batch.slice(-blockBytes).map((byte) => ~byte);
  for (const block of suspects(batch.subarray(0, length), at, difference, crc32, seed)) {
    const flip = (): void => difference.forEach((byte, index) => batch[block + index]! ^= byte);
    flip();
    // Thousands of blocks may have been tried against one 32-bit checksum, so the sum has to agree too.
    if (addParity(batch, length) === sum && isIntact(batch.subarray(0, length), crc32, seed)) return block;
    flip();
  }
  return null;
}

/** XORs the blocks that hold the first `length` bytes into the last block, and returns the sum of their words. */
function addParity(batch: Uint8Array, length: number): number {
  const words = new Int32Array(batch.buffer, batch.byteOffset, batch.byteLength >>> 2);
  const parity = words.length - blockWords;
  const end = Math.ceil(length / blockBytes) * blockWords;
  let sum = 0;
  let from = 0;
  // Every written byte passes here. Four blocks at a time save most of the stores.
  for (; from + 4 * blockWords <= end; from += 4 * blockWords) {
    for (let index = 0; index < blockWords; index++) {
      const a = words[from + index]!;
      const b = words[from + index + blockWords]!;
      const c = words[from + index + 2 * blockWords]!;
      const d = words[from + index + 3 * blockWords]!;
      words[parity + index]! ^= a ^ b ^ c ^ d;
      sum = (((sum + a | 0) + b | 0) + c | 0) + d | 0;
    }
  }
  for (; from < end; from++) {
    words[parity + (from & blockWords - 1)]! ^= words[from]!;
    sum = sum + words[from]! | 0;
  }
  return sum;
}

/** Yields the blocks in which `difference` may be the reason that the frame at `at` is unreadable. */
function* suspects(
  records: Uint8Array,
  at: number,
  difference: Uint8Array,
  crc32: Crc32,
  seed: number,
): Generator<number> {
  const blockOf = (offset: number): number => offset - offset % blockBytes;
  const header = readHeader(records, at, crc32, seed);
  const start = at + headerBytes;
  const end = start + (header?.length ?? 0);
  if (end > records.byteLength) return;
  yield blockOf(at);
  yield blockOf(start);
  yield blockOf(end - 1);
  if (header === null) return;
  // A CRC is linear: a change at some distance from the end alters it in the same way whatever the content. So one
  // pass finds the block, where trying each would take quadratic time.
  const wanted = crc32(records.subarray(start, end)) ^ header.payloadCrc;
  const zeros = new Uint8Array(blockBytes);
  const rest = zeros.subarray(0, end - blockOf(end));
  let changed = crc32(difference);
  let unchanged = crc32(zeros);
  if (rest.byteLength > 0) [changed, unchanged] = [crc32(rest, changed), crc32(rest, unchanged)];
  for (let block = blockOf(end) - blockBytes; block >= start; block -= blockBytes) {
    if ((changed ^ unchanged) === wanted) yield block;
    [changed, unchanged] = [crc32(zeros, changed), crc32(zeros, unchanged)];
  }
}

function isIntact(records: Uint8Array, crc32: Crc32, seed: number): boolean {
  for (let at = 0; at < records.byteLength;) {
    const header = readHeader(records, at, crc32, seed);
    if (header === null) return false;
    const end = at + headerBytes + header.length;
    if (crc32(records.subarray(at + headerBytes, end)) !== header.payloadCrc) return false;
    at = alignFrame(end);
  }
  return true;
}
