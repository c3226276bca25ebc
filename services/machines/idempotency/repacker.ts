/**
 * Joins the runs that only a few reserved records keep alive. Otherwise each such record could hold the memory and the disk space
 * of a whole run. It reads in the background, so replicas do it at different times. It changes no record.
 */
import { mark } from "../../../core/mark.ts";
import { comparePositions } from "../../../core/position.ts";
import { keyedRecordBytes } from "./record.ts";
import { blockRecords } from "./record_index.ts";
import type { Run } from "./run.ts";
import type { Copy, RecordStore } from "./store.ts";

/** A run with fewer records is sparse. */
const denseRecords = 64;
const runsMin = 4;
const runsMax = 256;
const batchBytes = 1 << 20;
/** New records between two batches. */
const intervalMax = 256;
/** The copies do not count towards their data file, which must end at the same command everywhere. This limits what they add to it. */
const bytesPerRecord = 256;

export class Repacker {
  readonly #store: RecordStore;
  readonly #interval: number;
  /** The steps until the next search. */
  #wait = 0;
  #batch: readonly Copy[] | "reading" | null = null;
  #isClosed = false;

  constructor(store: RecordStore, countMax: number) {
    this.#store = store;
    this.#interval = Math.min(intervalMax, countMax);
  }

  /** Call it for each new record, since only a command may write to the data files. `reserved`: the records in the reserve. */
  step(reserved: number): void {
    if (this.#batch === "reading") return;
    if (this.#batch !== null) {
      if (!this.#store.repack(this.#batch)) return;
      MARK: mark?.("idempotency: sparse runs are joined");
      this.#batch = null;
    }
    if (--this.#wait > 0) return;
    this.#wait = this.#interval;
    const { index, runs } = this.#store;
    const end = index.position(index.at(reserved));
    const sparse = runs.filter(({ isOpen, live, block, count }) =>
      !isOpen && live < denseRecords &&
      comparePositions(index.position(block * blockRecords + count - 1), end) < 0
    );
    // Runs with different labels stay small, so those with evicted records come first.
    sparse.sort((a, b) => a.live / a.count - b.live / b.count || a.live - b.live);
    if (sparse.length >= runsMin) void this.#read(sparse.slice(0, runsMax));
  }

  close(): void {
    this.#isClosed = true;
  }

  async #read(runs: readonly Run[]): Promise<void> {
    this.#batch = "reading";
    const batch: Copy[] = [];
    let bytes = 0;
    for (const [at, run] of runs.entries()) {
      if (this.#isClosed || at >= runsMin && bytes >= batchBytes) break;
      // An unreadable run stays as it is. The storage reports the damage.
      for (const copy of await this.#store.copiesOf(run).catch(() => [])) {
        batch.push(copy);
        bytes += keyedRecordBytes({ ...copy.key, ...copy.body });
      }
    }
    this.#wait = Math.max(this.#interval, bytes / bytesPerRecord);
    this.#batch = batch;
  }
}
