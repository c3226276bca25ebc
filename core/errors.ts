/**
 * The error that users see when a request fails. Expected outcomes, such as a failed
 * compare-and-set, are values; violated invariants are assertions.
 */

/** For callers to branch on. The HTTP layer has one table that maps these codes to statuses. */
export type ErrorCode = (typeof errorCodes)[number];
export const errorCodes = [
  "bad-request",
  "bad-key",
  "bad-cursor",
  "bad-position",
  "unauthenticated",
  "forbidden",
  "not-found",
  "exists-differently",
  "in-progress",
  "check-failed",
  "unexpected-offset",
  "past-tail",
  "trimmed",
  "compacted",
  "too-large",
  "unsupported-type",
  "no-spanning-group",
  "no-partition",
  "key-reused",
  "overloaded",
  "slow-reader",
  "no-quorum",
  "joining",
  "draining",
  "disk-full",
  "timeout",
  "behind",
  "cancelled",
  "closed",
  "unreachable",
  "corrupt",
  "config",
  "internal",
] as const;

/**
 * `none`: certainly not applied. `unknown`: may have been applied, or may still be, even after a read has not found it.
 * A repeat is safe only if both have the same idempotency key or condition. `applied`: applied.
 */
export type Outcome = "none" | "unknown" | "applied";

/** For the outcome `unknown`. It names no read, after which the write can still arrive, and no option, which the call may refuse. */
export const unknownAdvice: string =
  "the write may have been applied, or may still be, so repeat it only if it is idempotent";

export interface ErrorDetails {
  /** Default `none`. */
  readonly outcome?: Outcome;
  readonly retryable?: boolean;
  readonly retryAfterMs?: number;
  /** JSON-safe details for a problem document, such as `{ oldest: 12 }` or `{ limit: 1048576 }`. */
  readonly facts?: Readonly<Record<string, unknown>>;
  readonly cause?: unknown;
}

/** Messages have the form "Cannot <action>: <reason>". */
export class CarillonError extends Error {
  override readonly name = "CarillonError";
  readonly code: ErrorCode;
  readonly outcome: Outcome;
  readonly retryable: boolean;
  readonly retryAfterMs: number | undefined;
  readonly facts: Readonly<Record<string, unknown>>;

  constructor(code: ErrorCode, message: string, details: ErrorDetails = {}) {
    super(message, details.cause === undefined ? undefined : { cause: details.cause });
    this.code = code;
    this.outcome = details.outcome ?? "none";
    this.retryable = details.retryable ?? false;
    this.retryAfterMs = details.retryAfterMs;
    this.facts = details.facts ?? {};
  }
}

// A framework may bundle this library several times, and a handle of one copy then throws into the code of another.
const brand = Symbol.for("carillon.error");
Object.defineProperty(CarillonError.prototype, brand, { value: true });
Object.defineProperty(CarillonError, Symbol.hasInstance, {
  value(this: typeof CarillonError, value: unknown): boolean {
    return this === CarillonError
      ? typeof value === "object" && value !== null && brand in value
      : Function.prototype[Symbol.hasInstance].call(this, value);
  },
});

/**
 * The same failure in other words, with `error` as its cause. `changes` replace its details, and add to its facts.
 * A new message drops the reason, which quotes the old one. `reworded` changes both.
 */
export function restated(error: CarillonError, message: string, changes: ErrorDetails = {}): CarillonError {
  const { code, outcome, retryable, retryAfterMs } = error;
  const kept = { outcome, retryable, ...retryAfterMs !== undefined && { retryAfterMs }, cause: error };

  return new CarillonError(code, message, {
    ...kept,
    ...changes,
    facts: { ...message === error.message ? error.facts : factsWithoutReason(error), ...changes.facts },
  });
}

/** For an error that takes over the facts of another, but not its message. */
export function factsWithoutReason(error: CarillonError | undefined): Readonly<Record<string, unknown>> {
  const { because: _because, wording: _wording, ...others } = error?.facts ?? {};
  return others;
}
