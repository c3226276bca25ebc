/**
 * Makes files, and waits while the disk has no room for them. A reserve file is kept for that case: it gives
 * way to the next segment, so that operations under way, votes and trims can go on while new commands are
 * refused. Once there is room again, the reserve is made again first. If more is needed than the reserve,
 * writes wait; nobody has been told of them yet.
 */
import type { Millis } from "../../core/ids.ts";
import type { Clock, Disk } from "../runtime.ts";
import { isDiskFull } from "../runtime/trouble.ts";
import { reuse, Spares } from "./spares.ts";

export const reserveFile = "reserve";

/**
 * The reserve is made this long after the start: a node that runs for less does not need it, nor wait for it.
 */
const reserveAfterMs: Millis = 1_000;
const probeMs: Millis = 1_000;

export interface SpaceOptions {
  readonly disk: Disk;
  readonly clock: Clock;
  /** 0: no reserve. */
  readonly reserveBytes: number;
  readonly onSpace: (full: boolean) => void;
  /** Called with any error other than a full disk, because waiting does not help then. */
  readonly onFailure: (error: Error) => void;
}

export class Space {
  /** The disk has no room for another segment, except in place of the reserve. */
  full = false;
  readonly #options: SpaceOptions;
  readonly #spares: Spares;
  #reserved = false;
  /** Files are made one at a time: two at once would take the room from each other. */
  #last: Promise<void> = Promise.resolve();
  #cancel: () => void = () => {};
  #endPause: () => void = () => {};
  #givenUp = false;
  #closed = false;

  constructor(options: SpaceOptions) {
    this.#options = options;
    this.#spares = new Spares(options.disk, options.clock, options.onFailure);
  }

  /** `reserved`: the directory has its reserve already. */
  start(reserved: boolean): void {
    this.#reserved = reserved;
    if (!reserved && this.#options.reserveBytes > 0) this.#probeAfter(reserveAfterMs);
  }

  /**
   * Makes a zero-filled file, in place of the reserve if necessary. Resolves once there was room for it;
   * rejects if `giveUp` ends the wait.
   */
  make(file: string, bytes: number): Promise<void> {
    return this.#inTurn(async () => {
      for (;;) {
        try {
          return await this.#preallocate(file, bytes);
        } catch (error) {
          if (!isDiskFull(error)) throw error;
          this.#turn(true);
          if (!await this.#giveWay() && !await this.#pause()) throw error;
        }
      }
    });
  }

  /** As `make`, for a segment of the usual size. It may have the frames of one that was given up, instead of zeros. */
  makeOrReuse(file: string, bytes: number): Promise<void> {
    const spare = this.#spares.take();
    if (spare === null) return this.make(file, bytes);
    return this.#inTurn(() => reuse(this.#options.disk, spare, file, bytes));
  }

  /** Gives up a segment of the usual size. */
  async recycle(file: string): Promise<void> {
    if (this.full || this.#closed || !this.#spares.keep(file)) await this.#options.disk.remove(file);
  }

  /** Ends all waiting for room: files that have none now are not made. */
  giveUp(): void {
    this.#givenUp = true;
    this.#endPause();
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.giveUp();
    this.#cancel();
    await this.#last.catch(() => {});
    await this.#spares.clear();
  }

  #inTurn(act: () => Promise<void>): Promise<void> {
    const done = this.#last.then(act);
    this.#last = done.catch(() => {});
    return done;
  }

  /** Removes the reserve to make room. False if there is none. */
  async #giveWay(): Promise<boolean> {
    const reserved = this.#reserved;
    this.#reserved = false;
    if (reserved) await this.#options.disk.remove(reserveFile);
    this.#probeAfter(probeMs);
    return reserved;
  }

  /** Waits before the next attempt. False if there should be none, because the wait was given up. */
  #pause(): Promise<boolean> {
    if (this.#givenUp) return Promise.resolve(false);
    const { clock } = this.#options;
    return new Promise((resolve) => {
      const cancel = clock.wakeAt(clock.now().mono + probeMs, () => resolve(true));
      this.#endPause = () => {
        cancel();
        resolve(true);
      };
    });
  }

  #turn(full: boolean): void {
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
      this.#inTurn(() => this.#probe()).catch(onFailure);
    });
  }

  async #probe(): Promise<void> {
    const { reserveBytes } = this.#options;
    if (this.#closed || reserveBytes === 0) return;
    try {
      await this.#preallocate(reserveFile, reserveBytes);
      this.#reserved = true;
      this.#turn(false);
    } catch (error) {
      if (!isDiskFull(error)) throw error;
      this.#turn(true);
      this.#probeAfter(probeMs);
    }
  }

  /** Makes the whole file or nothing: half a file would take up room that others need. */
  async #preallocate(file: string, bytes: number): Promise<void> {
    const { disk } = this.#options;
    try {
      await disk.preallocate(file, bytes);
    } catch (error) {
      if (isDiskFull(error) && (await disk.list()).includes(file)) await disk.remove(file);
      throw error;
    }
  }
}
