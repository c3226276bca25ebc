/** Replays a journal from its base segment to its last record. tail.ts judges what follows that record. */
import { CarillonError } from "../../../core/errors.ts";
import { mark } from "../../../core/mark.ts";
import type { Disk } from "../../runtime.ts";
import { damageAt, missing, startupError } from "./damage.ts";
import { alignSector, headerBytes, sectorBytes } from "./frame.ts";
import { decodePayload, type Payload } from "./payload.ts";
import { type Location, location } from "./locations.ts";
import { segmentName } from "./segments.ts";
import { usingReserve } from "./space.ts";
import { syncAll, writeAll } from "./superblock.ts";
import { checkTail, type End, isZero, type Repair, type Rest, type Scanning, truncatedFile } from "./tail.ts";
import { type Chain, walk, Window, windowBytes } from "./window.ts";

export interface Tail extends Pick<Replayed, "segment" | "chain" | "marked" | "torn" | "repairs"> {
  /** The position of the next batch in the segment. */
  readonly offset: number;
}

export interface Recovering extends Scanning {
  readonly disk: Disk;
  readonly each: (payload: Payload, at: Location) => void;
  /** Called before the first record of a segment. */
  readonly begin: (segment: number, capacity: number, before: Chain) => void;
}

interface Readable extends End {
  /** The size of the segment. */
  readonly size: number;
  /** A sector boundary at or before the first frame that is not proven durable. */
  readonly unproven: number;
}

interface Replayed extends Readable, Omit<Rest, "repair"> {
  readonly repairs: readonly Repair[];
}

/** Reads every record without modifying the disk. Throws CarillonError `corrupt`, with file and offset. */
export async function readAll(recovering: Recovering): Promise<Replayed> {
  const { disk, state, numbers } = recovering;
  numbers.forEach((number, index) => {
    if (number !== state.base + index) throw startupError(disk, missing(segmentName(state.base + index)));
  });
  let last: Readable = { segment: 0, end: 0, size: 0, chain: state.behind, marked: true, unproven: 0 };
  const repairs: Repair[] = [];
  for (;;) {
    const repaired = { ...recovering, disk: withRepairs(disk, repairs) };
    last = await replay(repaired, last);
    const { repair, ...rest } = await checkTail(repaired, last);
    if (repair === null) return { ...last, ...rest, repairs };
    repairs.push(repair);
  }
}

/**
 * Like `readAll`, but also deletes empty segments and prepares the last one for appends. Returns null for an empty
 * journal.
 */
export async function recover(recovering: Recovering): Promise<Tail | null> {
  const { disk, numbers } = recovering;
  const replayed = await readAll(recovering);
  const { segment, end, chain, marked, torn, repairs } = replayed;
  // The evidence is about to be erased, and the next process must not vote on the shorter log either.
  if (replayed.isDoubtful) await usingReserve(disk, () => disk.replace(truncatedFile, new Uint8Array(0)));
  for (const number of numbers) if (number > segment) await disk.remove(segmentName(number));
  if (segment === 0) return null;
  MARK: mark?.("repair: the journal has a torn tail", torn !== null);
  await usingReserve(disk, () => rewriteTail(withRepairs(disk, repairs), replayed));
  return { segment, offset: alignSector(end), chain, marked, torn, repairs };
}

export function wholeSectors(bytes: number): number {
  return Math.floor(bytes / sectorBytes) * sectorBytes;
}

/** Reads the records that follow `last`. */
async function replay(
  { disk, state, numbers, crc32, each, begin }: Scanning & Omit<Recovering, "disk">,
  last: Readable,
): Promise<Readable> {
  for (const segment of numbers) {
    if (segment < last.segment) continue;
    const size = await disk.size(segmentName(segment));
    const file = await disk.open(segmentName(segment));
    const before = last.chain;
    const isResumed = segment === last.segment;
    let begun = isResumed;
    const records: { readonly sequence: number; readonly end: number }[] = [];
    try {
      const walked = await walk(
        new Window(file, size),
        isResumed ? last.end : 0,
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
      if (walked.end === 0 && isResumed) continue;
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
        unproven: isResumed ? last.unproven : alignSector(proven?.end ?? 0),
      };
    } catch (error) {
      if (!(error instanceof Unreadable)) throw error;
      throw startupError(disk, damageAt(segmentName(segment), error.at, error.message));
    } finally {
      await file.close();
    }
  }
  return last;
}

/** Returns a view of the disk whose reads show the repaired blocks. */
function withRepairs(disk: Disk, repairs: readonly Repair[]): Scanning["disk"] {
  return {
    root: disk.root,
    size: (name) => disk.size(name),
    open: async (name) => {
      const file = await disk.open(name);
      return {
        ...file,
        read: async (from, length, into) => {
          const read = await file.read(from, length, into);
          for (const { offset, bytes } of repairs.filter(({ file }) => file === name)) {
            bytes.forEach((byte, index) => {
              const at = offset + index - from;
              if (at >= 0 && at < read.byteLength) read[at] = byte;
            });
          }
          return read;
        },
      };
    },
  };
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

/**
 * Makes the replayed records durable and zeroes what follows them. The writes of a killed process may exist only in
 * the page cache. After a failed sync the kernel marks those pages clean and another sync does nothing, so they
 * have to be rewritten.
 */
async function rewriteTail(
  disk: Scanning["disk"],
  { segment, size, unproven, end, isWhole, dirtyEnd }: Replayed,
): Promise<void> {
  const file = await disk.open(segmentName(segment));
  const zero = async (from: number, to: number): Promise<void> => {
    const zeros = new Uint8Array(Math.max(0, Math.min(windowBytes, to - from)));
    for (let at = from; at < to; at += zeros.byteLength) await writeAll(file, at, zeros.subarray(0, to - at));
    await syncAll(file);
  };
  try {
    const from = alignSector(end);
    for (let at = unproven; at < from; at += windowBytes) {
      await writeAll(file, at, await file.read(at, Math.min(windowBytes, from - at)));
    }
    // This is the only case in which a sector with records is modified. The rest of its last batch was torn, so no
    // part of that batch was acknowledged.
    if (!isWhole && !isZero(await file.read(end, from - end))) {
      const sector = await file.read(from - sectorBytes, sectorBytes);
      sector.fill(0, sectorBytes - (from - end));
      await writeAll(file, from - sectorBytes, sector);
    }
    // The last sector marks a recycled segment, so it stays until the old frames are durably gone.
    const final = Math.max(from, wholeSectors(size) - sectorBytes);
    await zero(from, Math.min(alignSector(dirtyEnd), final));
    if (dirtyEnd > final) await zero(final, alignSector(dirtyEnd));
  } finally {
    await file.close();
  }
}
