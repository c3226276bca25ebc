/** The rule for calls that delete, revoke or move: an argument that would be ignored must not widen them. */
import type { CarillonError } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";

/** `why` includes the remedy. */
export function unclearArgument(parameter: string, why: string): CarillonError {
  return errorFrom("bad-request", {
    action: `use ${JSON.stringify(parameter.slice(0, 64))}`,
    text: why,
    remark: ". Nothing was changed",
  }, { facts: { parameter: parameter.slice(0, 64) } });
}

/** Throws if one of these limits is present without a value, as it is after a failed lookup. */
export function refuseUndefined(given: object, limits: readonly string[]): void {
  const name = limits.find((name) => name in given && (given as Record<string, unknown>)[name] === undefined);
  if (name !== undefined) throw missingLimit(name, "undefined");
}

export function missingLimit(name: string, state: "undefined" | "empty"): CarillonError {
  return unclearArgument(
    name,
    `it is ${state}, so it would not limit what is changed; give it a value, or leave it out`,
  );
}
