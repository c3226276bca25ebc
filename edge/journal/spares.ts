/**
 * Segments that were given up, and wait for a few seconds to become the next ones. A new file has to be filled with zeros
 * first, so a busy journal would write everything twice. The old frames do no harm: their numbers are lower than that of any
 * frame that a reader looks for.
 *
 * A spare keeps its old name, which the superblock no longer lists. So a start removes it.
 */
import type { Millis } from "../../core/ids.ts";
import type { Clock, Disk, DiskFile } from "../runtime.ts";
import { sectorBytes } from "./frame.ts";
import { writeAll } from "./superblock.ts";

/** As many as a checkpoint sets free under load. */
const sparesMax = 4;
/** A journal that needs no segment for this long has time to make one. */
export const spareMs: Millis = 5_000;
/** The last sector of a segment that is used again is filled with this, until records reach it. */
const sign = 0xff;

/** Gives a spare the name of a new segment. The sign needs no sync: if it is lost, a start only reports the old frames as a torn tail. */
export async function reuse(disk: Disk, spare: string, name: string, bytes: number): Promise<void> {
  await disk.rename(spare, name);
  const file = await disk.open(name);
  try {
    await writeAll(file, bytes - sectorBytes, new Uint8Array(sectorBytes).fill(sign));
  } finally {
    await file.close();
  }
}

/** Whether a segment has old frames after its records, instead of zeros. */
export async function wasSpare(file: DiskFile, bytes: number): Promise<boolean> {
  return bytes >= sectorBytes &&
    (await file.read(bytes - sectorBytes, sectorBytes)).every((byte) => byte === sign);
}

export class Spares {
  readonly #disk: Disk;
  readonly #clock: Clock;
  readonly #onFailure: (error: Error) => void;
  readonly #files: string[] = [];
  /** Until when another segment is expected to be needed. */
  #until: Millis = -Infinity;
  #cancel: () => void = () => {};
  #removing: Promise<void> = Promise.resolve();

  constructor(disk: Disk, clock: Clock, onFailure: (error: Error) => void) {
    this.#disk = disk;
    this.#clock = clock;
    this.#onFailure = onFailure;
  }

  /** False if the file is not wanted; then the caller removes it. */
  keep(file: string): boolean {
    if (this.#files.length === sparesMax || this.#clock.now().mono >= this.#until) return false;
    this.#files.push(file);
    this.#removeLater();
    return true;
  }

  /** To be called whenever a segment is needed. Null if it has to be made. */
  take(): string | null {
    this.#until = this.#clock.now().mono + spareMs;
    const file = this.#files.shift() ?? null;
    this.#removeLater();
    return file;
  }

  /** Removes all of them. Never rejects. */
  clear(): Promise<void> {
    this.#cancel();
    for (const file of this.#files.splice(0)) {
      this.#removing = this.#removing.then(() => this.#disk.remove(file)).catch(this.#onFailure);
    }
    return this.#removing;
  }

  #removeLater(): void {
    this.#cancel();
    if (this.#files.length > 0) this.#cancel = this.#clock.wakeAt(this.#until, () => void this.clear());
  }
}
