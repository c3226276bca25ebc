/** Tells the errors of the public interface apart. */
import { CarillonError, type ErrorCode } from "../../core/errors.ts";

export function hasCode(error: unknown, ...codes: readonly ErrorCode[]): error is CarillonError {
  return error instanceof CarillonError && codes.includes(error.code);
}

/** Whether the same request may succeed later: the error says so, or has one of these codes. A cancelled one is final. */
export function isRetryableOr(error: unknown, ...codes: readonly ErrorCode[]): error is CarillonError {
  return error instanceof CarillonError && error.code !== "cancelled" &&
    (error.retryable || codes.includes(error.code));
}
