/** Why the entry node ends a multi-group command without its results. */
import { type CarillonError, factsWithoutReason } from "../../core/errors.ts";
import { formatPosition, type Position } from "../../core/position.ts";
import { errorFrom } from "../../core/reasons.ts";

export function ownDiskFull(action: string): CarillonError {
  return errorFrom("disk-full", {
    action,
    text: "the disk of this node is full",
    remark: "; nothing was written, so send the request to another node",
  }, { retryable: true, retryAfterMs: 5_000 });
}

export function beingRemoved(action: string, group: string): CarillonError {
  const text = `group ${group} is being removed`;
  return errorFrom("joining", { kind: "being-removed", action, text }, { retryable: true });
}

export function beingRecovered(action: string, group: string): CarillonError {
  return errorFrom("no-quorum", {
    action,
    text: `group ${group} has lost its quorum, and is being recovered`,
    remark: "; the write may have been applied, so repeat it only if it is idempotent",
  }, { retryable: true, outcome: "unknown" });
}

/** The command has committed. `outage`: that of a group whose results have not arrived. */
export function withoutResults(action: string, position: Position, outage: CarillonError): CarillonError {
  return errorFrom("no-quorum", {
    action: `${action} and return its results`,
    text: `group ${outage.facts["groups"]} has stopped responding`,
    remark: "; the write was applied, so repeat it only with its idempotency key",
  }, {
    outcome: "applied",
    retryable: false,
    facts: { ...factsWithoutReason(outage), position: formatPosition(position) },
  });
}
