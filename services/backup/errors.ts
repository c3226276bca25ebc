/** Why a backup fails. */
import { CarillonError } from "../../core/errors.ts";
import { extended } from "../../core/reasons.ts";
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
  return new CarillonError(
    down.length > 0 ? "no-quorum" : "timeout",
    hasRest ? `Cannot make a whole backup: ${why}; ${partialAdvice}` : `Cannot make a backup: ${why}`,
    { retryable: true, facts: { groups, ...hasRest && { partial: true } } },
  );
}

export function awaitingVotes({ by }: Undecided): CarillonError {
  const groups = by.map((name) => `group "${name}"`).join(" and ");
  return new CarillonError(
    "no-quorum",
    `Cannot make a whole backup: a command waits for the vote of ${groups}; ${partialAdvice}`,
    { retryable: true, facts: { groups: by, partial: true } },
  );
}

export function invalidated(why: string): CarillonError {
  return new CarillonError("timeout", `Cannot make a backup: ${why}; try again`, { retryable: true });
}
