/** Why a backup fails. */
import { CarillonError, type ErrorCode } from "../../core/errors.ts";
import { errorFrom, extended, type Parts } from "../../core/reasons.ts";
import type { Undecided } from "./missing.ts";
import type { Absence } from "./reach.ts";

export const what = (): string => "make a backup";

export const partialAdvice = "to save the rest, use --partial (HTTP: ?partial=true)";

/** `hasRest`: other groups have responded. */
export function unavailable(absences: readonly Absence[], hasRest: boolean): CarillonError {
  const closed = absences.find(({ cause }) => cause?.facts["restoring"] !== undefined)?.cause;
  if (closed !== undefined) {
    return hasRest
      ? extended(closed, { remark: `; ${partialAdvice}` }, { facts: { partial: true } })
      : closed;
  }
  const down = absences.filter(({ isDown }) => isDown);
  const { cause } = absences[0]!;
  if (down.length === 0 && !hasRest && cause !== undefined) return cause;
  const groups = [...new Set((down.length > 0 ? down : absences).flatMap(({ groups }) => groups))];
  const [who, has] = groups.length === 1 ? ["group", "has"] : ["groups", "have"];
  const why = `${who} ${groups.map((name) => `"${name}"`).join(", ")} ${has} ${
    down.length > 0 ? "no quorum" : "not responded in time"
  }`;
  const [code, reason] = [down.length > 0 ? "no-quorum" : "timeout", {
    kind: "unsaved-group",
    text: why,
  }] as const;
  return hasRest
    ? incomplete(code, reason, { groups })
    : errorFrom(code, { ...reason, action: what() }, { retryable: true, facts: { groups } });
}

export function awaitingVotes({ by }: Undecided): CarillonError {
  const text = `a command waits for the vote of ${by.map((name) => `group "${name}"`).join(" and ")}`;
  return incomplete("no-quorum", { kind: "backup-waits", text }, { groups: by });
}

/** A partial backup may still succeed. */
export function incomplete(code: ErrorCode, reason: Parts, facts: object = {}): CarillonError {
  const parts = { ...reason, action: "make a whole backup", remark: `; ${partialAdvice}` };
  return errorFrom(code, parts, { retryable: true, facts: { ...facts, partial: true } });
}

export function invalidated(why: string): CarillonError {
  return new CarillonError("timeout", `Cannot make a backup: ${why}; try again`, { retryable: true });
}
