/** The errors with which a replica stops, rather than skip a command or continue with a wrong state. */
import { CarillonError } from "../../core/errors.ts";
import { hasCode } from "../util/errors.ts";

/** A method of the user's machine has thrown. */
export function machineFailed(
  partition: string,
  what: string,
  cause: unknown,
  offset?: number,
): CarillonError {
  const why = cause instanceof Error ? cause.message : String(cause);
  return new CarillonError(
    "internal",
    `Cannot continue the replica of "${partition}": ${what} has failed (${why}). No command was skipped; ` +
      "correct the cause, and start the replica again",
    { cause, facts: { reason: "machine-failed", partition, ...offset !== undefined && { offset } } },
  );
}

export function isMachineFailure(error: unknown): boolean {
  return error instanceof CarillonError && error.facts["reason"] === "machine-failed";
}

/** `what` names a result or a value that is not that of another replica. */
export function diverged(partition: string, offset: number, what: string, advice = ""): CarillonError {
  return new CarillonError(
    "corrupt",
    `Cannot continue the replica of "${partition}": at offset ${offset}, ${what}. ` +
      "`apply` is not deterministic, the replicas run different code, or `snapshot` and `restore` do not reproduce the state; " +
      `correct that, and start this one without its state${advice}`,
    { facts: { reason: "diverged", partition, offset } },
  );
}

export function rolledBack(partition: string, why: string, cause?: unknown): CarillonError {
  return new CarillonError(
    "compacted",
    `Cannot continue the replica of "${partition}": ${why}. The log was restored, rolled back or replaced, so this state may ` +
      "contain commands that are lost. Save what you need of it, and start the replica without its state and cursor",
    { cause, facts: { reason: "rolled-back", partition } },
  );
}

/** Restates the errors by which a read tells that it has followed another history. */
export function explainLoss(partition: string, error: unknown): unknown {
  if (!hasCode(error, "compacted", "not-found", "past-tail")) return error;
  return rolledBack(partition, `its log no longer has what it has read (${error.message})`, error);
}

/** No replica can start from these logs. */
export function unusableLogs(partition: string, why: string): CarillonError {
  return new CarillonError(
    "corrupt",
    `Cannot start a replica of "${partition}": ${why}. Restore all logs under "${partition}/" from one backup`,
    { facts: { reason: "rolled-back", partition } },
  );
}

/** It is only reported, since the replica starts once the commands slow down. */
export function outrun(partition: string, restarts: number): CarillonError {
  return new CarillonError(
    "behind",
    `Cannot start the replica of "${partition}" yet: a newer snapshot has replaced the one that it was restoring, ${restarts} times. ` +
      "It keeps trying; raise snapshotEvery at the other replicas, or make `restore` faster",
    { retryable: true, facts: { partition } },
  );
}
