/**
 * The segment files of a journal. They are zero-filled before use, so that a sync writes no metadata. The next
 * segment is preallocated in the background while the current one still has space.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Disk, DiskFile } from "../../runtime.ts";
import { describeSystemError, isDiskFull } from "../../runtime/system_errors.ts";
import { alignSector } from "./frame.ts";
import type { Space } from "./space.ts";
import type { Run } from "./superblock_codec.ts";
import type { Chain } from "./window.ts";

export const segmentBytesDefault: number = 16 << 20;

const namePattern = /^journal-(\d{8,})$/;

export function segmentName(number: number): string {
  return `journal-${String(number).padStart(8, "0")}`;
}

/** Returns the segment numbers found among the file names, ascending. */
export function segmentNumbers(names: readonly string[]): number[] {
  const numbers: number[] = [];
  for (const name of names) {
    const match = namePattern.exec(name);
    if (match !== null) numbers.push(Number(match[1]));
  }
  return numbers.sort((a, b) => a - b);
}

interface Segment {
  readonly capacity: number;
  /** The chain that the first frame continues, or null while the segment is empty. */
  readonly before: Chain | null;
}

export class Segments {
  readonly #disk: Disk;
  readonly #space: Space;
  readonly #bytes: number;
  /** Segments that exist or are being created, ascending. */
  readonly #all = new Map<number, Segment>();
  /** The creation of each segment that has not been opened yet. */
  readonly #making = new Map<number, Promise<void>>();
  /** Segments up to this number are not recycled. */
  #retired = 0;

  constructor(disk: Disk, space: Space, bytes: number) {
    this.#disk = disk;
    this.#space = space;
    this.#bytes = bytes;
  }

  /** Registers a segment found during recovery. */
  found(number: number, capacity: number, before: Chain): void {
    this.#all.set(number, { capacity, before });
  }

  /** Called just before the segment's first frame is written. */
  begun(number: number, before: Chain): void {
    this.#all.set(number, { capacity: this.capacity(number), before });
  }

  capacity(number: number): number {
    return this.#all.get(number)?.capacity ?? 0;
  }

  before(number: number): Chain | null {
    return this.#all.get(number)?.before ?? null;
  }

  /** Numbers of the segments that hold frames, ascending. */
  numbers(): number[] {
    return [...this.#all].filter(([, { before }]) => before !== null).map(([number]) => number);
  }

  get oldest(): number {
    for (const number of this.#all.keys()) return number;
    return 0;
  }

  get count(): number {
    return this.#all.size;
  }

  get bytes(): number {
    let total = 0;
    for (const { capacity } of this.#all.values()) total += capacity;
    return total;
  }

  /**
   * Returns the segments below `base`, except those in `without`, as runs. `known` supplies the end of the chain
   * for segments whose successor has been deleted.
   */
  runs(base: number, without: ReadonlySet<number>, known: readonly Run[]): Run[] {
    const runs: Run[] = [];
    const ends = new Map(known.map(({ last, behind }) => [last, behind]));
    for (const [number, { before }] of this.#all) {
      if (number >= base || without.has(number)) continue;
      // If neither is known, the next segment was missing, and nothing older than it is ever read.
      const behind = this.before(number + 1) ?? ends.get(number) ?? before!;
      const last = runs.at(-1);
      if (last !== undefined && last.last === number - 1) {
        runs[runs.length - 1] = { ...last, last: number, behind };
      } else runs.push({ first: number, last: number, before: before!, behind });
    }
    return runs;
  }

  /** Starts creating a segment that can hold a batch of `needed` bytes. A later call that needs more recreates it. */
  prepare(number: number, needed = 0): void {
    const bytes = Math.max(this.#bytes, alignSector(needed));
    if (this.capacity(number) >= bytes) return;
    this.#all.set(number, { capacity: bytes, before: null });
    this.#make(number, bytes);
  }

  /** Creates a segment if necessary, and resolves when the attempt ends. `open` reports a failure. */
  async made(number: number): Promise<void> {
    this.prepare(number);
    await this.#making.get(number)?.catch(() => {});
  }

  /** Waits until the segment has been created, and opens it for writing. Throws CarillonError if creation failed. */
  async open(number: number): Promise<DiskFile> {
    try {
      await this.#making.get(number);
    } catch (cause) {
      throw new CarillonError(
        isDiskFull(cause) ? "disk-full" : "internal",
        `Cannot extend the journal: ${describeSystemError(cause)}`,
        { cause },
      );
    }
    this.#making.delete(number);
    return await this.#space.open(segmentName(number));
  }

  /** See `Journal.retire`. */
  retire(): number {
    this.#space.dropSpares();
    return this.#retired = Math.max(0, ...this.#all.keys());
  }

  /** Unregisters a segment. Call the returned function to release its file once the superblock no longer lists it. */
  forget(number: number): () => Promise<void> {
    const isUsual = this.capacity(number) === this.#bytes;
    this.#all.delete(number);
    const file = segmentName(number);
    return () => isUsual && number > this.#retired ? this.#space.recycle(file) : this.#disk.remove(file);
  }

  /** Waits for the segments that are being created. */
  async flush(): Promise<void> {
    await Promise.allSettled(this.#making.values());
  }

  #make(number: number, bytes: number): Promise<void> {
    // A journal that grows this early could fill the disk before the reserve exists.
    if (number > 1) this.#space.reserveNow();
    const before = this.#making.get(number) ?? Promise.resolve();
    const file = segmentName(number);
    const made = before.catch(() => {}).then(() =>
      bytes === this.#bytes ? this.#space.makeOrReuse(file, bytes) : this.#space.make(file, bytes)
    );
    // The error matters only once the segment is needed, so `open` reports it.
    made.catch(() => {});
    this.#making.set(number, made);
    return made;
  }
}
