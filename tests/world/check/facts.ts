/**
 * What an oracle or the simulated operator may know about a failure. That excludes its message, so that a change of
 * wording changes no verdict.
 */
import { CarillonError, type ErrorCode, type Outcome } from "../../../core/errors.ts";
import type { ErrorKind } from "../../../core/reason_kinds.ts";

/**
 * An embedded client also finds its process down (`refused`), sees it end (`reset`), or stops waiting (`patience`).
 * `unavailable` is an adapter's error that stands for several codes. `ended`: an endless stream has ended without an error.
 */
export type Code = ErrorCode | "refused" | "reset" | "patience" | "unavailable" | "ended";

/** A `CarillonError` is one. */
export interface Failure {
  readonly code: Code;
  /** Only for the report. */
  readonly message: string;
  readonly outcome?: Outcome;
  readonly facts?: CarillonError["facts"];
}

export interface Facts {
  readonly code: Code;
  readonly outcome: Outcome | undefined;
  /** These three are those of its reason: see docs/reference/reasons.md. */
  readonly kind: ErrorKind | undefined;
  readonly subject: string | undefined;
  readonly next: string | undefined;
  readonly details: CarillonError["facts"];
}

/** The errors that a caller asks for, by code or by other facts. */
export type Expected = readonly (Code | ((facts: Facts) => boolean))[];

export function factsOf({ code, outcome, facts = {} }: Failure): Facts {
  const { because, wording: _wording, ...details } = facts;
  const { kind, subject, next } = (because ?? {}) as Partial<Facts>;
  return { code, outcome, kind, subject, next, details };
}

/** For a `catch`. Rethrows anything but an error for users. */
export function factsOfThrown(error: unknown): Facts {
  if (!(error instanceof CarillonError)) throw error;
  return factsOf(error);
}

export function because(...kinds: readonly ErrorKind[]): (facts: Facts) => boolean {
  return ({ kind }) => kind !== undefined && kinds.includes(kind);
}

export function isExpected(expects: Expected, failure: Failure): boolean {
  return expects.some((one) => typeof one === "string" ? one === failure.code : one(factsOf(failure)));
}
