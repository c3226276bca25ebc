/**
 * Creates files, and waits while the disk is full. Reserve files are deleted to make space for the next segment and
 * for the store's files, so that commands which free space can still be ordered and applied while others are
 * rejected. When space returns, the reserve is recreated first. If the reserve is not enough, writes block
 * unacknowledged.
 */
import type { Millis } from "../../../core/ids.ts";
import type { Clock, Disk, DiskFile } from "../../runtime.ts";
import { isDiskFull } from "../../runtime/system_errors.ts";
import { paceBehindJournal } from "./pace.ts";
import { reuse, Spares } from "./spares.ts";

export const reserveFile = "reserve";
/** The store's part of the reserve is split into pieces, so that other programs cannot take what is not needed yet. */
const piecePattern = /^reserve\.\d+$/;

/** The reserve is created this long after startup, so that a short-lived node does not wait for it. */
const reserveAfterMs: Millis = 1_000;
const probeMs: Millis = 1_000;

export interface SpaceOptions {
  readonly disk: Disk;
  readonly clock: Clock;
  /** 0: no reserve. */
  readonly reserveBytes: number;
  /** Size of each file of the store's part. */
  readonly pieceBytes: number;
  /** Total since the process started. */
  readonly journalBytes: () => number;
  readonly onSpace: (full: boolean) => void;
  /** Called with any error other than a full disk, because waiting does not help then. */
  readonly onFailure: (error: Error) => void;
}

export class Space {
  /** The disk has no space for another file without using the reserve. */
  full = false;
  readonly #options: SpaceOptions;
  readonly #spares: Spares;
  #reserved = false;
  /** The first attempt to create the reserve has not started yet. */
  #isDelayed = false;
  #pieces: string[] = [];
  #wanted = 0;
  /** Files are created one at a time, because concurrent attempts would compete for the space. */
  #last: Promise<unknown> = Promise.resolve();
  /** How many steps run or wait in that order. */
  #queued = 0;
  /** Segments are created in order, however long one of them waits, because recovery treats a gap as damage. */
  #made: Promise<void> = Promise.resolve();
  /** The files and the writes that wait for space. */
  readonly #waiting = { files: 0, writes: 0 };
  readonly #onWaiting = new Set<() => void>();
  #cancel: () => void = () => {};
  readonly #pauses = new Set<() => void>();
  #hasStoppedWaiting = false;
  #closed = false;

  constructor(options: SpaceOptions) {
    this.#options = options;
    this.#spares = new Spares(options.disk, options.clock, options.onFailure);
  }

  /** A file is waiting for space, and the reserve is exhausted. */
  get isWaiting(): boolean {
    return this.#waiting.files > 0 || this.isWriteWaiting;
  }

  /** The same, for a write to a file that exists. */
  get isWriteWaiting(): boolean {
    return this.#waiting.writes > 0;
  }

  /** Only the journal's own part of the reserve is left. */
  get isLastReserve(): boolean {
    return this.#reserved && this.#pieces.length === 0;
  }

  /** Finds the reserve files in the directory. `isUsed`: the previous process may have left the disk full. */
  async start(names: readonly string[], isUsed: boolean): Promise<void> {
    const { disk, reserveBytes, pieceBytes } = this.#options;
    this.#pieces = [];
    for (const name of names.filter(isReserve)) {
      // The process may have exited while creating the file.
      if (await disk.size(name) < (name === reserveFile ? reserveBytes : pieceBytes)) await disk.remove(name);
      else if (name === reserveFile) this.#reserved = true;
      else this.#pieces.push(name);
    }
    this.#wanted = this.#pieces.length;
    if (this.#reserved || reserveBytes === 0) return;
    this.#isDelayed = true;
    this.#probeAfter(isUsed ? 0 : reserveAfterMs);
  }

  /** Ends the delay after startup. The reserve is created before any file that is requested later. */
  reserveNow(): void {
    if (!this.#isDelayed) return;
    this.#isDelayed = false;
    this.#cancel();
    this.#serialized(() => this.#probe()).catch(this.#options.onFailure);
  }

  async afterReserve(): Promise<void> {
    this.reserveNow();
    // A step that waits also ends the pacing of the one before it.
    if (!this.#reserved && !this.full) await this.#serialized(() => Promise.resolve());
  }

  /** Reserves this much additional space for the store, rounded down to whole pieces. */
  reserve(bytes: number): void {
    const wanted = Math.floor(bytes / this.#options.pieceBytes);
    if (wanted === this.#wanted) return;
    this.#wanted = wanted;
    // Otherwise a probe is already scheduled.
    if (this.#reserved && !this.full) this.#probeAfter(0);
  }

  /**
   * Creates a zero-filled file, using the reserve if necessary. Waits for space, and rejects if `stopWaiting` is
   * called.
   */
  make(file: string, bytes: number): Promise<void> {
    return this.#inOrder(() => this.#make(file, bytes));
  }

  /**
   * Opens a file whose writes wait for space too, since a copy-on-write file system needs some to overwrite a sector.
   * Repeating a whole write is safe. Repeating a sync is not, so its failure stays fatal.
   */
  async open(name: string): Promise<DiskFile> {
    const file = await this.#options.disk.open(name);
    const waiting = (method: "write" | "commit"): DiskFile["write"] => (offset, bytes, done) =>
      file[method](offset, bytes, (error) => {
        if (!isDiskFull(error)) return done(error);
        const again = (): Promise<void> =>
          new Promise((resolve, reject) =>
            file[method](offset, bytes, (error) => error ? reject(error) : resolve())
          );
        this.#untilItFits("writes", again).then(() => done(null), done);
      });
    return { ...file, write: waiting("write"), commit: waiting("commit") };
  }

  #inOrder(make: () => Promise<void>): Promise<void> {
    const made = this.#made.then(make);
    this.#made = made.catch(() => {});
    return made;
  }

  #make(file: string, bytes: number): Promise<void> {
    return this.#untilItFits("files", () => this.#serialized(() => this.#preallocate(file, bytes)));
  }

  async #untilItFits(kind: "files" | "writes", attempt: () => Promise<void>): Promise<void> {
    let isWaiting = false;
    try {
      for (;;) {
        try {
          return await attempt();
        } catch (error) {
          if (!isDiskFull(error)) throw error;
          if (await this.releaseReserve()) continue;
          if (!isWaiting) this.#waiting[kind]++;
          isWaiting = true;
          for (const notify of this.#onWaiting) notify();
          if (!await this.#pause()) throw error;
        }
      }
    } finally {
      if (isWaiting) this.#waiting[kind]--;
    }
  }

  /** Resolves when `made` does, or as soon as a file has to wait for space. */
  unlessWaiting(made: Promise<void>): Promise<void> {
    return new Promise((resolve, reject) => {
      if (this.isWaiting) resolve();
      else this.#onWaiting.add(resolve);
      void made.then(resolve, reject).then(() => this.#onWaiting.delete(resolve));
    });
  }

  /** Deletes one reserve file after a write found the disk full. Returns false if none is left. */
  releaseReserve(): Promise<boolean> {
    this.#setFull(true);
    return this.#serialized(async () => {
      // A concurrent probe may have cleared the flag.
      this.#setFull(true);
      this.#probeAfter(probeMs);
      const file = this.#pieces.pop() ?? (this.#reserved ? reserveFile : null);
      if (file === reserveFile) this.#reserved = false;
      if (file !== null) await this.#options.disk.remove(file);
      return file !== null;
    });
  }

  /** Like `make`, for a standard-size segment. A recycled file holds old frames instead of zeros. */
  makeOrReuse(file: string, bytes: number): Promise<void> {
    const spare = this.#spares.take();
    if (spare === null) return this.make(file, bytes);
    const { disk } = this.#options;
    return this.#inOrder(() =>
      reuse(disk, spare, file, bytes).catch(async (error: unknown) => {
        if (!isDiskFull(error)) throw error;
        await disk.remove((await disk.list()).includes(spare) ? spare : file);
        await this.#make(file, bytes);
      })
    );
  }

  /** Releases a standard-size segment, which is kept as a spare or deleted. */
  async recycle(file: string): Promise<void> {
    if (this.full || this.#closed || !this.#spares.keep(file)) await this.#options.disk.remove(file);
  }

  dropSpares(): void {
    void this.#spares.clear();
  }

  /** Stops waiting for space. Files that do not fit now are not created. */
  stopWaiting(): void {
    this.#hasStoppedWaiting = true;
    for (const end of this.#pauses) end();
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.stopWaiting();
    this.#cancel();
    await this.#made;
    await this.#last;
    await this.#spares.clear();
  }

  #serialized<T>(act: () => Promise<T>): Promise<T> {
    this.#queued++;
    const done = this.#last.then(act);
    const dequeue = (): number => this.#queued--;
    this.#last = done.then(dequeue, dequeue);
    return done;
  }

  /** Waits before the next attempt. Returns false after `stopWaiting`. */
  #pause(): Promise<boolean> {
    if (this.#hasStoppedWaiting) return Promise.resolve(false);
    const { clock } = this.#options;
    return new Promise((resolve) => {
      const end = (): void => {
        cancel();
        this.#pauses.delete(end);
        resolve(true);
      };
      const cancel = clock.wakeAt(clock.now().mono + probeMs, end);
      this.#pauses.add(end);
    });
  }

  #setFull(full: boolean): void {
    if (this.full === full) return;
    this.full = full;
    if (full) void this.#spares.clear();
    this.#options.onSpace(full);
  }

  #probeAfter(ms: Millis): void {
    const { clock, onFailure } = this.#options;
    this.#cancel();
    if (this.#closed) return;
    this.#cancel = clock.wakeAt(clock.now().mono + ms, () => {
      this.#serialized(() => this.#probe()).catch(onFailure);
    });
  }

  /** Creates or deletes one reserve file, so that segments can be created between two steps. */
  async #probe(): Promise<void> {
    const { disk, reserveBytes, pieceBytes } = this.#options;
    this.#isDelayed = false;
    if (this.#closed || reserveBytes === 0) return;
    if (this.isWaiting) return this.#probeAfter(probeMs);
    try {
      if (this.#pieces.length > (this.#reserved ? this.#wanted : 0)) await disk.remove(this.#pieces.pop()!);
      else if (!this.#reserved) {
        await this.#preallocate(reserveFile, reserveBytes);
        this.#reserved = true;
      } else if (this.#pieces.length < this.#wanted) {
        let number = 1;
        while (this.#pieces.includes(`${reserveFile}.${number}`)) number++;
        await this.#preallocate(`${reserveFile}.${number}`, pieceBytes);
        this.#pieces.push(`${reserveFile}.${number}`);
      }
      if (this.#reserved && this.#pieces.length === this.#wanted) this.#setFull(false);
      else this.#probeAfter(0);
    } catch (error) {
      if (!isDiskFull(error)) throw error;
      this.#setFull(true);
      this.#probeAfter(probeMs);
    }
  }

  /** Creates the whole file or nothing, because a partial file would waste scarce space. */
  async #preallocate(file: string, bytes: number): Promise<void> {
    const { disk, clock, journalBytes } = this.#options;
    const isUrgent = (): boolean => this.#queued > 1 || this.full || this.#closed;
    try {
      await disk.preallocate(file, bytes, paceBehindJournal({ clock, journalBytes, isUrgent }));
    } catch (error) {
      if (isDiskFull(error) && (await disk.list()).includes(file)) await disk.remove(file);
      throw error;
    }
  }
}

/** Runs a step of the start, which must be safe to repeat. While it finds the disk full, reserve files are deleted for it. */
export async function usingReserve<T>(disk: Disk, step: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await step();
    } catch (error) {
      // The journal's own part sorts first, and goes last.
      const file = isDiskFull(error) ? (await disk.list()).filter(isReserve).sort().at(-1) : undefined;
      if (file === undefined) throw error;
      await disk.remove(file);
    }
  }
}

function isReserve(name: string): boolean {
  return name === reserveFile || piecePattern.test(name);
}
