/** The error of a call whose route a node of an earlier release lacks. */
import { CarillonError } from "../../core/errors.ts";

/** Restates `not-found`, so it is only for calls that have no other cause for that code. */
export function explainMissingRoute(error: unknown, what: string, code: "joining" | "bad-request"): unknown {
  // The node may have the path for other methods.
  if (!(error instanceof CarillonError) || error.code !== "not-found" && !error.facts["allowed"]) {
    return error;
  }
  const why = "the node runs an earlier release; upgrade all nodes";
  return new CarillonError(code, `Cannot ${what}: ${why}`, { cause: error });
}
