/** Errors that end with a command which loses data. It follows its condition, and is never offered as the thing to try. */
import { CarillonError, type ErrorCode, type ErrorDetails } from "../../../core/errors.ts";
import type { ErrorKind } from "../../../core/reason_kinds.ts";
import { type Reason, reasonOf } from "../../../core/reasons.ts";

export interface Proposal extends Reason {
  readonly kind: ErrorKind;
  readonly action: string;
  /** What follows `text`, with its punctuation, up to "run:". */
  readonly condition: string;
  readonly next: string;
}

export function proposing(code: ErrorCode, proposal: Proposal, details: ErrorDetails = {}): CarillonError {
  const { action, condition, ...because } = proposal;
  return new CarillonError(code, `Cannot ${action}: ${because.text}${condition}, run: ${because.next}`, {
    ...details,
    facts: { ...details.facts, because, wording: { action, condition } },
  });
}

export function proposalOf(error: CarillonError): Proposal | undefined {
  const parts = { ...error.facts["wording"] as object, ...reasonOf(error) } as Partial<Proposal>;
  return parts.condition === undefined || parts.next === undefined ? undefined : parts as Proposal;
}
