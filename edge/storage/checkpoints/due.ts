/** Decides when a replica's next checkpoint is due. */
import type { Millis } from "../../../core/ids.ts";
import { holdsBack, type TrackedReplica } from "./tracked.ts";
import { type CheckpointLimits, dueBytes } from "./limits.ts";

/** A checkpoint copies the open data file. Up to this size, the copy is cheap. */
const cheapBytes = 2 << 20;

export interface Circumstances {
  readonly now: Millis;
  /** Written to the journal since the process started. */
  readonly journalBytes: number;
  /** The journal is longer than it gets while checkpoints keep up. */
  readonly isThrottled: boolean;
  /** The journal is close to its limit, or beyond it. */
  readonly isLong: boolean;
  /** No full data file waits for another one to be written. */
  readonly keepsUp: boolean;
  /** Almost nothing has been written to the journal for a while. */
  readonly isQuiet: boolean;
}

export function isDue(
  tracked: TrackedReplica,
  limits: CheckpointLimits,
  circumstances: Circumstances,
): boolean {
  const { now, journalBytes, isThrottled, isLong, keepsUp, isQuiet } = circumstances;
  const restedMs = now - tracked.madeAt;
  const rested = restedMs >= limits.restMs || isQuiet && restedMs >= limits.reclaimMs;
  if (restedMs >= limits.everyMs || tracked.wanted && restedMs >= limits.wantedMs) return true;
  if (tracked.isStale && rested) return true;
  // Time and bytes count from the start of the process, so in a series of short runs no checkpoint would become due.
  // It takes two to release the log, and no more bytes arrive once writes are refused.
  if (isLong && tracked.made < 2 || isThrottled && restedMs >= limits.reclaimMs) return true;
  const { filled, newest } = tracked.replica.files;
  const isFilling = filled > tracked.filled;
  const isCheap = newest.liveBytes <= cheapBytes;
  // What a checkpoint has besides the open file is written whole each time, so a large one waits for more files.
  const isSpaced = tracked.otherBytes <= cheapBytes ||
    journalBytes - tracked.bytesBefore >= 2 * tracked.otherBytes;
  if (isFilling && isCheap && keepsUp && isSpaced) return true;
  // While files are filling, wait for the next cheap moment. Otherwise most values would be written twice.
  const graceBytes = isFilling && !isCheap && !isQuiet ? limits.everyBytes : 0;
  return journalBytes - tracked.bytesBefore >= dueBytes(limits, tracked.fileBytes, rested) + graceBytes ||
    (rested || isThrottled) && isDueAgain(tracked, limits, circumstances);
}

/**
 * Whether a checkpoint is due only so that the log between the two newest can be trimmed. Without new commands that
 * log would be kept forever, and if it is too long, new commands are rejected.
 */
export function isDueAgain(
  tracked: TrackedReplica,
  limits: CheckpointLimits,
  { isQuiet, isLong }: Pick<Circumstances, "isQuiet" | "isLong">,
): boolean {
  return (isLong || tracked.spanBytes > dueBytes(limits, tracked.fileBytes, isQuiet)) && holdsBack(tracked);
}
