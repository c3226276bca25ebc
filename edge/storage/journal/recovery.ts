/**
 * Replays a journal from its base segment to its last record. What follows the last readable record is either a
 * torn tail (an incomplete write that was never acknowledged) or damage (durable data that has become unreadable).
 * Later frames tell the two apart, because each records how much was durable when it was written.
 */
import { CarillonError } from "../../../core/errors.ts";
import { mark } from "../../../core/mark.ts";
import type { Disk } from "../../runtime.ts";
import { damageAt, missing, startupError } from "./damage.ts";
import { alignSector, type Crc32, headerBytes, sectorBytes } from "./frame.ts";
import { decodePayload, type Payload } from "./payload.ts";
import { type Location, location } from "./locations.ts";
import { segmentName } from "./segments.ts";
import { wasSpare } from "./spares.ts";
import { syncAll, writeAll } from "./superblock.ts";
import type { SuperblockState } from "./superblock_codec.ts";
import { type Chain, nextFrame, walk, Window, windowBytes } from "./window.ts";

export interface Tail {
  /** The position of the next batch. */
  readonly segment: number;
  readonly offset: number;
  /** Number and checksum of the last frame. */
  readonly chain: Chain;
  /** The last frame is a mark, which proves that everything before it was durable. */
  readonly marked: boolean;
  /** The incomplete write that was truncated, if any. */
  readonly torn: { readonly file: string; readonly offset: number; readonly bytes: number } | null;
}

export interface Recovering {
  readonly disk: Disk;
  readonly state: SuperblockState;
  /** The segments from `state.base` on, ascending. */
  readonly numbers: readonly number[];
  readonly crc32: Crc32;
  readonly each: (payload: Payload, at: Location) => void;
  /** Called before the first record of a segment. */
  readonly begin: (segment: number, capacity: number, before: Chain) => void;
}

interface End {
  readonly segment: number;
  readonly end: number;
  readonly size: number;
  readonly chain: Chain;
  readonly marked: boolean;
  /** A sector boundary at or before the first frame that is not proven durable. */
  readonly unproven: number;
}

/** The remainder of the segment after the last readable record. */
interface Rest {
  /** The offset after the last non-zero byte. */
  readonly dirtyEnd: number;
  readonly torn: Tail["torn"];
}

/** Reads every record without modifying the disk. Throws CarillonError `corrupt`, with file and offset. */
export async function readAll(recovering: Recovering): Promise<End & Rest> {
  const { disk, state, numbers, crc32, each, begin } = recovering;
  numbers.forEach((number, index) => {
    if (number !== state.base + index) throw startupError(disk, missing(segmentName(state.base + index)));
  });
  let last: End = { segment: 0, end: 0, size: 0, chain: state.behind, marked: true, unproven: 0 };
  for (const segment of numbers) {
    const size = await disk.size(segmentName(segment));
    const file = await disk.open(segmentName(segment));
    const before = last.chain;
    let begun = false;
    const records: { readonly sequence: number; readonly end: number }[] = [];
    try {
      const walked = await walk(
        new Window(file, size),
        0,
        before,
        state.seed,
        crc32,
        (bytes, at, sequence) => {
          records.push({ sequence, end: at + headerBytes + bytes.byteLength });
          if (!begun) begin(segment, wholeSectors(size), before);
          begun = true;
          each(decode(bytes, at), location(segment, at));
        },
      );
      if (walked.end === 0) break;
      if (!begun) begin(segment, wholeSectors(size), before);
      // The first unproven frame may be a mark, which is no record.
      const proven = records.findLast(({ sequence }) => sequence <= walked.durable);
      last = {
        segment,
        end: walked.end,
        size,
        chain: walked.chain,
        marked: walked.marked,
        unproven: alignSector(proven?.end ?? 0),
      };
    } catch (error) {
      if (!(error instanceof Unreadable)) throw error;
      throw startupError(disk, damageAt(segmentName(segment), error.at, error.message));
    } finally {
      await file.close();
    }
  }
  return { ...last, ...await checkTail(recovering, last) };
}

/**
 * Like `readAll`, but also deletes empty segments and prepares the last one for appends. Returns null for an empty
 * journal.
 */
export async function recover(recovering: Recovering): Promise<Tail | null> {
  const { disk, numbers, state, crc32 } = recovering;
  const { segment, end, chain, marked, unproven, dirtyEnd, torn } = await readAll(recovering);
  for (const number of numbers) if (number > segment) await disk.remove(segmentName(number));
  if (segment === 0) return null;
  MARK: mark?.("repair: the journal has a torn tail", torn !== null);
  const name = segmentName(segment);
  const offset = alignSector(end);
  await rewriteTail(disk, name, unproven, end, dirtyEnd, state.seed, crc32);
  return { segment, offset, chain, marked, torn };
}

export function wholeSectors(bytes: number): number {
  return Math.floor(bytes / sectorBytes) * sectorBytes;
}

/** A record with a valid checksum that cannot be decoded. */
class Unreadable extends Error {
  readonly at: number;

  constructor(at: number, message: string) {
    super(message);
    this.at = at;
  }
}

function decode(bytes: Uint8Array, at: number): Payload {
  try {
    return decodePayload(bytes);
  } catch (error) {
    if (error instanceof CarillonError) throw new Unreadable(at, error.message);
    throw error;
  }
}

/** Scans everything after the last readable record, and throws if it finds proof of damage. */
async function checkTail({ disk, state, numbers, crc32 }: Recovering, last: End): Promise<Rest> {
  const { sequence } = last.chain;
  const first = segmentName(last.segment === 0 ? state.base : last.segment);
  if (last.segment < state.reached && !numbers.includes(state.reached)) {
    throw startupError(disk, missing(segmentName(state.reached)));
  }
  const damaged = (): CarillonError =>
    startupError(
      disk,
      damageAt(first, last.end, `record ${sequence + 1} was durable and is unreadable`),
      "after",
    );
  let dirtyEnd = 0;
  /** The end of the last frame that is newer than all replayed frames. */
  let newerEnd = 0;
  let isReused = false;
  for (const number of numbers) {
    if (number < last.segment) continue;
    const size = await disk.size(segmentName(number));
    const file = await disk.open(segmentName(number));
    try {
      const from = number === last.segment ? last.end : 0;
      const proof = await nextFrame(
        new Window(file, size),
        from,
        state.seed,
        crc32,
        (header, at) => {
          if (number === last.segment && header.sequence > sequence) {
            newerEnd = at + headerBytes + header.length;
          }
          return header.durable > sequence;
        },
        (end) => {
          if (number === last.segment) dirtyEnd = end;
        },
      );
      if (proof !== null) throw damaged();
      if (number === last.segment) isReused = await wasSpare(file, size);
    } finally {
      await file.close();
    }
  }
  if (last.segment < state.reached) throw damaged();
  // In a recycled segment, only the headers distinguish a torn write from the previous contents.
  const bytes = (isReused ? Math.min(newerEnd, dirtyEnd) : dirtyEnd) - last.end;
  return { dirtyEnd, torn: bytes > 0 ? { file: first, offset: last.end, bytes } : null };
}

/**
 * Makes the replayed records durable and zeroes what follows them. The writes of a killed process may exist only in
 * the page cache. After a failed sync the kernel marks those pages clean and another sync does nothing, so they
 * have to be rewritten.
 */
async function rewriteTail(
  disk: Disk,
  name: string,
  unproven: number,
  end: number,
  to: number,
  seed: number,
  crc32: Crc32,
): Promise<void> {
  const file = await disk.open(name);
  try {
    const from = alignSector(end);
    for (let at = unproven; at < from; at += windowBytes) {
      await writeAll(file, at, await file.read(at, Math.min(windowBytes, from - at)));
    }
    // This is the only case in which a sector with records is modified. The rest of its last batch was torn, so no
    // part of that batch was acknowledged.
    if (await nextFrame(new Window(file, from), end, seed, crc32, () => true) !== null) {
      const sector = await file.read(from - sectorBytes, sectorBytes);
      sector.fill(0, sectorBytes - (from - end));
      await writeAll(file, from - sectorBytes, sector);
    }
    const zeros = new Uint8Array(Math.max(0, Math.min(windowBytes, alignSector(to) - from)));
    for (let at = from; at < to; at += zeros.byteLength) {
      await writeAll(file, at, zeros.subarray(0, Math.min(zeros.byteLength, alignSector(to) - at)));
    }
    await syncAll(file);
  } finally {
    await file.close();
  }
}
