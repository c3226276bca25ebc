/**
 * The files of a journal: written in full before use, so that a sync has no metadata to write. The next one
 * is made while the current one still has room, in the background.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Disk, DiskFile } from "../runtime.ts";
import { isDiskFull, troubleOf } from "../runtime/trouble.ts";
import { alignSector } from "./frame.ts";
import type { Space } from "./space.ts";
import type { Run } from "./superblock_codec.ts";
import type { Chain } from "./window.ts";

export const segmentBytesDefault: number = 16 << 20;

const namePattern = /^journal-(\d{8,})$/;

export function segmentName(number: number): string {
  return `journal-${String(number).padStart(8, "0")}`;
}

/** Numbers of the segments among file names, ascending. */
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
  /** The chain its first frame continues; null until there is one. */
  readonly before: Chain | null;
}

export class Segments {
  readonly #disk: Disk;
  readonly #space: Space;
  readonly #bytes: number;
  /** Segments that exist or are being made, ascending. */
  readonly #all = new Map<number, Segment>();
  /** The making of segments that have not been opened yet. */
  readonly #making = new Map<number, Promise<void>>();

  constructor(disk: Disk, space: Space, bytes: number) {
    this.#disk = disk;
    this.#space = space;
    this.#bytes = bytes;
  }

  /** Adds a segment that recovery has found. */
  found(number: number, capacity: number, before: Chain): void {
    this.#all.set(number, { capacity, before });
  }

  /** The segment's first frame is about to be written. */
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
   * The segments below `base`, except those in `without`, as runs. `known` holds the end of the chain for
   * segments whose successor is gone.
   */
  runs(base: number, without: ReadonlySet<number>, known: readonly Run[]): Run[] {
    const runs: Run[] = [];
    const ends = new Map(known.map(({ last, behind }) => [last, behind]));
    for (const [number, { before }] of this.#all) {
      if (number >= base || without.has(number)) continue;
      // If neither is known, the next segment was found missing, and nothing older than that is read back.
      const behind = this.before(number + 1) ?? ends.get(number) ?? before!;
      const last = runs.at(-1);
      if (last !== undefined && last.last === number - 1) {
        runs[runs.length - 1] = { ...last, last: number, behind };
      } else runs.push({ first: number, last: number, before: before!, behind });
    }
    return runs;
  }

  /**
   * Begins to make a segment, with room for a batch of at least
   * `needed` bytes. A second call that needs more makes it again.
   */
  prepare(number: number, needed = 0): void {
    const bytes = Math.max(this.#bytes, alignSector(needed));
    if (this.capacity(number) >= bytes) return;
    this.#all.set(number, { capacity: bytes, before: null });
    this.#make(number, bytes);
  }

  /** Makes a segment unless it is there, and resolves when that is over. If it has failed, `open` says so. */
  async made(number: number): Promise<void> {
    this.prepare(number);
    await this.#making.get(number)?.catch(() => {});
  }

  /**
   * Opens a segment for writing once it is made, however long
   * that takes. Throws CarillonError if it cannot be made.
   */
  async open(number: number): Promise<DiskFile> {
    try {
      await this.#making.get(number);
    } catch (cause) {
      throw new CarillonError(
        isDiskFull(cause) ? "disk-full" : "internal",
        `Cannot extend the journal: ${troubleOf(cause)}`,
        { cause },
      );
    }
    this.#making.delete(number);
    return await this.#disk.open(segmentName(number));
  }

  /** Stops counting a segment. The returned function gives up its file, once the superblock no longer lists it. */
  forget(number: number): () => Promise<void> {
    const isUsual = this.capacity(number) === this.#bytes;
    this.#all.delete(number);
    const file = segmentName(number);
    return () => isUsual ? this.#space.recycle(file) : this.#disk.remove(file);
  }

  /** Waits for the segments that are being made. */
  async settle(): Promise<void> {
    await Promise.allSettled(this.#making.values());
  }

  #make(number: number, bytes: number): Promise<void> {
    const before = this.#making.get(number) ?? Promise.resolve();
    const file = segmentName(number);
    const made = before.catch(() => {}).then(() =>
      bytes === this.#bytes ? this.#space.makeOrReuse(file, bytes) : this.#space.make(file, bytes)
    );
    // `open` reports the error. Until the segment is needed, it is no failure.
    made.catch(() => {});
    this.#making.set(number, made);
    return made;
  }
}
