/** Tells the errors of the public interface apart. */
import { CarillonError, type ErrorCode } from "../../core/errors.ts";

export function hasCode(error: unknown, ...codes: readonly ErrorCode[]): error is CarillonError {
  return error instanceof CarillonError && codes.includes(error.code);
}
