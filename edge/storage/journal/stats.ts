/** Journal metrics. Counters are monotonic. */
import { Histogram, type HistogramView } from "../../util/histogram.ts";

export interface JournalStats {
  /** Since the process started. */
  readonly records: number;
  readonly batches: number;
  readonly bytesWritten: number;
  /** Files, or slabs in memory, and the bytes they take. */
  readonly segments: number;
  readonly bytes: number;
  /** Log entries that can be read back. */
  readonly entries: number;
  /** Bytes written since the latest rebase, including its bases. Recovery replays this much. */
  readonly bytesSinceRebase: number;
  /** Number of the oldest file or slab that is kept. */
  readonly oldestSegment: number;
  /** Number of the file at which recovery starts. */
  readonly baseSegment: number;
  /** Number of trims. */
  readonly trims: number;
  /** Number of durable locations found unreadable. */
  readonly damages: number;
  /** Bytes read by the background scrub. */
  readonly scrubbedBytes: number;
  /** The disk is full, and only the reserve is left. */
  readonly full: boolean;
  /** Seconds from the write of a batch to its durability, or of each lazy sync. */
  readonly syncSeconds: HistogramView & { readonly count: number };
}

const secondBounds = [0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5];

export function newSyncHistogram(): Histogram {
  return new Histogram(secondBounds);
}
