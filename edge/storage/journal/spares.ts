/**
 * Released segments, kept for a while to be recycled. A new file has to be zero-filled first, so without
 * recycling a busy journal would write everything twice. The old frames are harmless, because their sequence
 * numbers are lower than any that a reader looks for.
 *
 * A spare keeps its old name, which the superblock no longer lists, so it is deleted at startup.
 */
import type { Millis } from "../../../core/ids.ts";
import type { Clock, Disk, DiskFile } from "../../runtime.ts";
import { sectorBytes } from "./frame.ts";
import { syncAll, writeAll } from "./superblock.ts";

/** The number of segments that a checkpoint frees under load. */
const sparesMax = 4;
/** Spares are kept for at least this long after a segment was needed, and for twice the time that the last one took to fill. */
export const spareMs: Millis = 5_000;
/** A journal that is slower than this rarely preallocates. */
export const fillMsMax: Millis = 30_000;
/** Fills the last sector of a recycled segment until records overwrite it. */
const marker = 0xff;

/**
 * Renames a spare to a new segment. The marker is synced, because recovery would otherwise expect zeros where a write
 * is torn, and take the old frames for damage.
 */
export async function reuse(disk: Disk, spare: string, name: string, bytes: number): Promise<void> {
  await disk.rename(spare, name);
  const file = await disk.open(name);
  try {
    await writeAll(file, bytes - sectorBytes, new Uint8Array(sectorBytes).fill(marker));
    await syncAll(file);
  } finally {
    await file.close();
  }
}

/** Whether a segment has old frames after its records, instead of zeros. */
export async function wasSpare(file: DiskFile, bytes: number): Promise<boolean> {
  return bytes >= sectorBytes &&
    (await file.read(bytes - sectorBytes, sectorBytes)).every((byte) => byte === marker);
}

export class Spares {
  readonly #disk: Disk;
  readonly #clock: Clock;
  readonly #onFailure: (error: Error) => void;
  readonly #files: string[] = [];
  /** The time until which another segment is expected to be needed. */
  #until: Millis = -Infinity;
  #takenAt: Millis = -Infinity;
  #cancel: () => void = () => {};
  #removing: Promise<void> = Promise.resolve();

  constructor(disk: Disk, clock: Clock, onFailure: (error: Error) => void) {
    this.#disk = disk;
    this.#clock = clock;
    this.#onFailure = onFailure;
  }

  /** Returns false if the file is not wanted, in which case the caller deletes it. */
  keep(file: string): boolean {
    if (this.#files.length === sparesMax || this.#clock.now().mono >= this.#until) return false;
    this.#files.push(file);
    this.#removeLater();
    return true;
  }

  /** Call this whenever a segment is needed. Returns null if a new file has to be created. */
  take(): string | null {
    const now = this.#clock.now().mono;
    const fillMs = now - this.#takenAt;
    this.#takenAt = now;
    this.#until = now + Math.max(spareMs, fillMs <= fillMsMax ? 2 * fillMs : 0);
    const file = this.#files.shift() ?? null;
    this.#removeLater();
    return file;
  }

  /** Deletes all spares. Never rejects. */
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
