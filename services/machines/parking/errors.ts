/** Why a replica refuses to park a command, or cannot apply one. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { formatPosition, type Position } from "../../../core/position.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { Fence } from "./commits.ts";

/** Fails an attempt whose idempotency key is held by a parked command. The caller retries after its release. */
export class KeyInUse extends CarillonError {
  constructor() {
    super("in-progress", "Cannot repeat a request: its first attempt is not complete", { retryable: true });
  }
}

export function tooMany(count: number): CarillonError {
  return errorFrom("overloaded", {
    kind: "too-many-parked",
    action: "accept this command",
    text: `${count} others are waiting for the votes of other groups`,
    remark: "; nothing was written",
  }, { retryable: true, retryAfterMs: 1_000 });
}

/** The sender explains it, or lifts the fence: see multicast/fence.ts. */
export function fenced({ group, rank }: Fence, by: GroupId): CarillonError {
  return errorFrom("joining", {
    action: "multicast",
    text: "a group is being removed",
    remark: "; nothing was written",
  }, {
    retryable: true,
    facts: { fenced: group, rank, by },
  });
}

export function lostVote(position: Position): Error {
  const action = `apply the command at ${formatPosition(position)}, which other groups have committed`;
  const text = "this group has lost writes that it depends on";
  return errorFrom("internal", { kind: "history-lost", action, text });
}
