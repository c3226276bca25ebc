/** Checkpoint settings, and the checkpoint threshold and journal size limit derived from them. */
import type { Millis } from "../../../core/ids.ts";

export interface CheckpointLimits {
  /**
   * A new checkpoint is due when this much has been written to the journal since the last one, or half the
   * size of the last one, if that is more.
   */
  readonly everyBytes: number;
  /**
   * Minimum time between the starts of two checkpoints, unless several times `everyBytes` has been written. It
   * keeps checkpoints from running back to back under load.
   */
  readonly restMs: Millis;
  /** A checkpoint is also due after this time, if anything has been ordered. */
  readonly everyMs: Millis;
  /**
   * Interval between checkpoints that reclaim space. A node that writes almost nothing for this long is considered
   * idle.
   */
  readonly reclaimMs: Millis;
  /** Minimum time after a checkpoint before another is written at a peer's request. */
  readonly wantedMs: Millis;
  /** Polling interval for due checkpoints. It is ten times shorter under heavy writes. */
  readonly lookMs: Millis;
  /** If the disk and its reserve have had no space for a checkpoint for this long, only the newest is kept. */
  readonly fullMs: Millis;
  /** How far the journal may grow beyond its size when checkpoints keep up. Beyond that, writes are rejected. */
  readonly slackBytes: number;
  /** Rate limit for fetching files from peers and for compacting data files. The rate is lower under client load. */
  readonly bytesPerSecond: number;
  /** The most that is requested from peers at a time. */
  readonly windowBytes: number;
  /** Timeout after which a request to a peer is retried or sent to another peer. */
  readonly answerMs: Millis;
  /** Delay before retrying a failed checkpoint installation. */
  readonly retryMs: Millis;
  /** With this many items in its data files, a starting node avoids building an index twice. */
  readonly largeItems: number;
  /** Time after a move or a purge before its values are erased from the files. */
  readonly eraseAfterMs: Millis;
  /** Interval between scrubs, which read every file to detect damage before it is needed. */
  readonly scrubEveryMs: Millis;
  /** Interval at which a changed replica is compared with its peers. 0 disables state checks. */
  readonly stateCheckMs: Millis;
  /** Memory for values and records that are also on disk: half for the read cache, half for the newest data files. */
  readonly cacheBytes: number;
  /** Writes are rejected while this much data is in memory waiting to be written to data files. */
  readonly unwrittenBytes: number;
}

export const defaultCheckpointLimits: CheckpointLimits = {
  everyBytes: 16 << 20,
  restMs: 30_000,
  everyMs: 600_000,
  reclaimMs: 4_000,
  wantedMs: 10_000,
  lookMs: 1_000,
  fullMs: 5_000,
  slackBytes: 192 << 20,
  bytesPerSecond: 128 << 20,
  windowBytes: 16 << 20,
  answerMs: 2_000,
  retryMs: 1_000,
  largeItems: 100_000,
  eraseAfterMs: 300_000,
  scrubEveryMs: 86_400_000,
  stateCheckMs: 300_000,
  cacheBytes: 64 << 20,
  unwrittenBytes: 256 << 20,
};

/**
 * Returns the journal bytes after which the next checkpoint is due, if the last one took `fileBytes`. `rested`:
 * `restMs` have passed since then.
 */
export function dueBytes({ everyBytes }: CheckpointLimits, fileBytes: number, rested: boolean): number {
  const usual = Math.max(everyBytes, fileBytes / 2);
  // Nearly four times as much for a large state, where checkpoints dominate the cost, and less for a small one,
  // where the journal does.
  return rested ? usual : Math.max(3 * everyBytes, 4 * usual - 6 * everyBytes);
}

/**
 * Returns the journal's size limit. The log after the older of two checkpoints is kept, so while checkpoints keep
 * up, the journal holds what is written between three of them.
 */
export function journalBytesMax(limits: CheckpointLimits, fileBytes: number): number {
  return 3 * dueBytes(limits, fileBytes, false) + limits.slackBytes;
}
