/**
 * Spreads the zero-filling of a file over time while the journal is written. All replicas need their next segment at
 * the same moment, and at full speed it delays the syncs of every one of them (docs/design/journal.md).
 */
import type { Millis } from "../../../core/ids.ts";
import type { Clock, Pace } from "../../runtime.ts";

/** A disk writes this much about as fast as a journal batch. */
export const gentleBytes: number = 128 << 10;
export const restMs: Millis = 8;
/** A segment is requested when half of the one before is left, so it is ready with a quarter to spare. */
const lead = 4;

export interface PaceOptions {
  readonly clock: Clock;
  /** Total since the process started. */
  readonly journalBytes: () => number;
  readonly isUrgent: () => boolean;
}

/** For one file. A journal that waits for the file writes nothing, which ends the rests. */
export function paceBehindJournal({ clock, journalBytes, isUrgent }: PaceOptions): Pace {
  const first = journalBytes();
  let seen = 0;
  return async (filled) => {
    const isActive = journalBytes() > seen;
    seen = journalBytes();
    if (!isActive || isUrgent() || filled < lead * (seen - first)) return Infinity;
    await new Promise<void>((resolve) => clock.wakeAt(clock.now().mono + restMs, resolve));
    return gentleBytes;
  };
}
