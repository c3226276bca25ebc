/**
 * Bounds the entries that wait for the journal by the space that the disk has for them (docs/design/journal.md). A record
 * cannot be taken back, and those that free space wait behind it. So a queue that outgrows the reserve blocks the node for good.
 */
import type { Millis } from "../../../core/ids.ts";
import type { Clock, Disk } from "../../runtime.ts";
import type { Journal } from "../../storage/journal/journal.ts";

/** The rest of the free space is for the data files of the same commands, and for the reserve. */
const queuedShare = 1 / 4;
/** Stands in for the free space where that cannot be measured. The reserve covers it. */
const unknownBytes = 32 << 20;
/** While the journal is busy. */
const measureMs: Millis = 500;

export interface JournalRoomOptions {
  readonly disk: Pick<Disk, "space">;
  readonly clock: Clock;
  readonly journal: Pick<Journal, "bytesWritten" | "queuedBytes">;
  /** The reserve has space for a queue of this size. */
  readonly allowanceBytes: number;
  readonly isFull: () => boolean;
}

export class JournalRoom {
  readonly #options: JournalRoomOptions;
  /** The share of the free space at the last measurement, and the bytes written to the journal by then. */
  #spareBytes = 0;
  #writtenBefore = 0;
  #measureAt: Millis = -Infinity;

  constructor(options: JournalRoomOptions) {
    this.#options = options;
  }

  /** How much more may be queued. Positive whenever the queue is empty. */
  bytes(): number {
    const { clock, journal: { bytesWritten, queuedBytes }, allowanceBytes, isFull } = this.#options;
    if (queuedBytes > 0 && clock.now().mono >= this.#measureAt) void this.#measure(bytesWritten);
    const spareBytes = isFull() ? 0 : Math.max(0, this.#spareBytes - (bytesWritten - this.#writtenBefore));
    return allowanceBytes + spareBytes - queuedBytes;
  }

  async #measure(bytesWritten: number): Promise<void> {
    const { disk, clock } = this.#options;
    this.#measureAt = Infinity;
    this.#spareBytes = queuedShare * ((await disk.space?.())?.freeBytes ?? unknownBytes);
    this.#writtenBefore = bytesWritten;
    this.#measureAt = clock.now().mono + measureMs;
  }
}
