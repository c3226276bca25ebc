/**
 * Judges what follows the last readable record: a torn tail (an incomplete write that was never acknowledged), a block
 * that parity restores, or damage (durable data that has become unreadable). See docs/design/journal.md#damage.
 */
import type { CarillonError } from "../../../core/errors.ts";
import type { Disk } from "../../runtime.ts";
import { damageAt, missing, startupError } from "./damage.ts";
import {
  alignFrame,
  alignSector,
  type Crc32,
  headerBytes,
  readHeader,
  sealFrame,
  sectorBytes,
} from "./frame.ts";
import { segmentName } from "./segments.ts";
import { wasSpare } from "./spares.ts";
import type { SuperblockState } from "./superblock_codec.ts";
import { batchBytes, blockBytes, readTrailer, repairBatch, type Trailer, trailerBytes } from "./trailer.ts";
import { type Chain, nextFrame, Window } from "./window.ts";

/** An empty file that exists from the truncation of a doubtful tail until the node has rejoined. */
export const truncatedFile = "truncated";

export interface Scanning {
  readonly disk: Pick<Disk, "root" | "size" | "open">;
  readonly state: SuperblockState;
  /** The segments from `state.base` on, ascending. */
  readonly numbers: readonly number[];
  readonly crc32: Crc32;
  /** Other nodes hold the same records, or an operator accepts the loss of a doubtful tail. */
  readonly mayTruncate: boolean;
}

/** The end of the last readable record. `segment` is 0 if there is none. */
export interface End {
  readonly segment: number;
  readonly end: number;
  readonly chain: Chain;
  /** The last frame is a mark, which proves that everything before it was durable. */
  readonly marked: boolean;
}

/** The content that a block was written with. */
export interface Repair {
  readonly file: string;
  readonly offset: number;
  readonly bytes: Uint8Array;
  /** False if the write may just not have reached the block. */
  readonly wasDamaged: boolean;
}

export interface Rest {
  /** The offset after the last non-zero byte of the segment. */
  readonly dirtyEnd: number;
  /** The last readable frame ends its batch. */
  readonly isWhole: boolean;
  /** The incomplete write, if any. */
  readonly torn: { readonly file: string; readonly offset: number; readonly bytes: number } | null;
  /** What is unreadable is no plain torn write, so it may have been acknowledged. */
  readonly isDoubtful: boolean;
  /** With it, more records are readable. */
  readonly repair: Repair | null;
}

/** Scans everything after the last readable record. Throws CarillonError `corrupt` if it finds damage. */
export async function checkTail(scanning: Scanning, last: End): Promise<Rest> {
  const { disk, state, numbers, crc32 } = scanning;
  const { sequence } = last.chain;
  const first = segmentName(last.segment === 0 ? state.base : last.segment);
  if (last.segment < state.reached && !numbers.includes(state.reached)) {
    throw startupError(disk, missing(segmentName(state.reached)));
  }
  const damaged = (was: string, advice = ""): CarillonError =>
    startupError(
      disk,
      damageAt(first, last.end, `record ${sequence + 1} was ${was} and is unreadable${advice}`),
      "after",
    );
  let rest: Omit<Rest, "repair" | "isDoubtful"> = { dirtyEnd: 0, isWhole: true, torn: null };
  let repair: Repair | null = null;
  let isDoubtful = false;
  let reachesEnd = false;
  for (const number of numbers) {
    if (number < last.segment) continue;
    const name = segmentName(number);
    const size = await disk.size(name);
    const file = await disk.open(name);
    try {
      const window = new Window(file, size);
      const from = number === last.segment ? last.end : 0;
      const isWhole = from === 0 || last.marked ||
        (await trailerAt(scanning, window, alignSector(from)))?.sequence === sequence;
      let dirtyEnd = 0;
      /** The end of the last frame that is newer than all replayed frames. */
      let newerEnd = 0;
      const proof = await nextFrame(window, from, state.seed, crc32, (header, at) => {
        if (header.sequence > sequence) newerEnd = at + headerBytes + header.length;
        return header.durable > sequence;
      }, (end) => dirtyEnd = end);
      if (proof !== null) throw damaged("durable");
      const next = isWhole ? alignSector(from) : from;
      const isDirty = dirtyEnd > next;
      if (isDirty) {
        // A recycled segment ends with a marker, or with a batch that has replaced it.
        const isZeroFilled = dirtyEnd <= size - sectorBytes;
        const unreadable = { name, window, next, dirtyEnd, isZeroFilled, chain: last.chain };
        const batch = await findBatch(scanning, unreadable);
        repair ??= batch && await findRepair(scanning, unreadable, batch);
        repair ??= await findMark(scanning, unreadable);
        reachesEnd ||= batch !== null || alignSector(dirtyEnd) - dirtyEnd < blockBytes;
        // The empty frame before a trailer is no loss.
        const lacksRecords = batch === null || next < batch.start + batch.length;
        isDoubtful ||= isZeroFilled && lacksRecords && await wasWrittenWhole(scanning, unreadable);
        // After a truncation, and in 0.5.0, no trailer tells that the zeros at `next` are padding.
        isDoubtful ||= isZeroFilled && batch !== null && batch.start > next &&
          await wasWrittenWhole(scanning, unreadable, batch.start);
      }
      if (number !== last.segment) continue;
      // In a recycled segment, only the headers distinguish a torn write from the previous contents.
      const bytes = (await wasSpare(file, size) ? Math.min(newerEnd, dirtyEnd) : dirtyEnd) - from;
      rest = {
        dirtyEnd,
        isWhole,
        torn: isDirty && bytes > 0 ? { file: first, offset: from, bytes } : null,
      };
    } finally {
      await file.close();
    }
  }
  if (last.segment < state.reached) throw damaged("durable");
  // Every batch ends with a sector's last block. A write that has not reached one was never acknowledged.
  if (repair === null && isDoubtful && reachesEnd && !scanning.mayTruncate) {
    throw damaged(
      "written whole",
      `; no other node has it. Restore a backup, or create the empty file "${disk.root}/${truncatedFile}" to start without the last writes`,
    );
  }
  return { ...rest, isDoubtful, repair };
}

/** The part of a segment that follows the readable records, and is not all zeros. */
interface Unreadable {
  readonly name: string;
  readonly window: Window;
  /** Where the next frame starts, if there is one. */
  readonly next: number;
  readonly dirtyEnd: number;
  /** The segment held only zeros before its records were written. */
  readonly isZeroFilled: boolean;
  readonly chain: Chain;
}

interface Batch extends Trailer {
  readonly start: number;
}

/** Finds the batch of the first unreadable frame by its trailer. */
async function findBatch(
  scanning: Scanning,
  { window, next, dirtyEnd, chain }: Unreadable,
): Promise<Batch | null> {
  for (let end = alignSector(next + 1); end <= alignSector(dirtyEnd); end += sectorBytes) {
    const trailer = await trailerAt(scanning, window, end);
    if (trailer === null || trailer.sequence <= chain.sequence) continue;
    const start = end - batchBytes(trailer.length);
    return start >= 0 && start <= alignSector(next) ? { ...trailer, start } : null;
  }
  return null;
}

async function findRepair(
  { state: { seed }, crc32 }: Scanning,
  { name, window, next, isZeroFilled, chain }: Unreadable,
  batch: Batch,
): Promise<Repair | null> {
  const found = await bytesAt(window, batch.start, batchBytes(batch.length));
  const repaired = new Uint8Array(found);
  const at = Math.max(next - batch.start, 0);
  const block = repairBatch(repaired, batch, at, crc32, seed);
  const header = readHeader(repaired, at, crc32, seed);
  if (block === null || header?.sequence !== chain.sequence + 1 || header.previous !== chain.crc) return null;
  const bytes = repaired.slice(block, Math.min(block + blockBytes, batch.length));
  const wasDamaged = isZeroFilled && !isZero(found.subarray(block, block + blockBytes));
  return { file: name, offset: batch.start + block, bytes, wasDamaged };
}

/** A batch that is synced together with the mark before it does not prove that mark durable, but tells its content. */
async function findMark(
  { state: { seed }, crc32 }: Scanning,
  { name, window, next, isZeroFilled, chain: { sequence, crc } }: Unreadable,
): Promise<Repair | null> {
  const offset = alignSector(next);
  if (offset + sectorBytes >= window.size) return null;
  const bytes = new Uint8Array(blockBytes);
  const mark = { length: 0, sequence: sequence + 1, durable: sequence, previous: crc };
  const markCrc = sealFrame(bytes, 0, mark, crc32, seed);
  const header = readHeader(await bytesAt(window, offset + sectorBytes, headerBytes), 0, crc32, seed);
  if (header?.sequence !== sequence + 2 || header.previous !== markCrc) return null;
  const wasDamaged = isZeroFilled && !isZero(await bytesAt(window, offset, blockBytes));
  return { file: name, offset, bytes, wasDamaged };
}

/** In a zero-filled segment, the part of the frame at `start` that a torn write has not reached is still zero. */
async function wasWrittenWhole(
  { state, crc32 }: Scanning,
  { window, next, dirtyEnd, chain }: Unreadable,
  start: number = next,
): Promise<boolean> {
  const header = readHeader(await bytesAt(window, start, headerBytes), 0, crc32, state.seed);
  // A crash can leave a recycled segment without its marker.
  if (header !== null && header.sequence <= chain.sequence) return false;
  // An earlier frame is torn.
  if (header !== null && start > next && header.sequence > chain.sequence + 1) return false;
  const end = start + headerBytes + (header?.length ?? 0);
  if (dirtyEnd <= alignFrame(end)) return false;
  for (let at = start, length = 0; at < end; at += length) {
    length = Math.min(blockBytes - at % blockBytes, end - at);
    if (isZero(await bytesAt(window, at, length))) return false;
  }
  return true;
}

/** Returns the trailer of the batch that ends at `end`, if one does. */
async function trailerAt({ state, crc32 }: Scanning, window: Window, end: number): Promise<Trailer | null> {
  if (end > window.size) return null;
  return readTrailer(await bytesAt(window, end - trailerBytes, trailerBytes), crc32, state.seed);
}

async function bytesAt(window: Window, at: number, length: number): Promise<Uint8Array> {
  if (!window.has(at, length)) await window.load(at, length);
  return window.view(at, length);
}

export function isZero(bytes: Uint8Array): boolean {
  return bytes.every((byte) => byte === 0);
}
