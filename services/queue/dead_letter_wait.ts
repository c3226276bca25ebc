/** Apart from job.ts, which is in a page's first download. */
import { CarillonError } from "../../core/errors.ts";

/** The queue works, but its dead-letter log is blocked, cannot be created now, or awaits an upgrade. That must not block the other jobs. */
export function awaitsDeadLetterLog(error: unknown): error is CarillonError {
  return error instanceof CarillonError && (error.code === "no-quorum" || "quota" in error.facts) &&
    error.facts["failures"] !== undefined;
}
