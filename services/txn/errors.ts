/** The errors of committing a transaction. Each reports whether its writes were applied. Keys are binary strings. */
import { CarillonError, type Outcome } from "../../core/errors.ts";
import { errorFrom, extended } from "../../core/reasons.ts";
import type { JobRef, Version } from "../api.ts";
import { binaryText } from "../memory/text.ts";
import { exactRange } from "../machines/txn/numbers.ts";
import { readEntriesMax } from "../machines/txn/reads.ts";
import { what } from "./steps.ts";

const applied = "its writes were applied, so do not repeat it";

/** `outcome` is "applied" only for a transaction without a limit, as releases up to 0.1.1 ordered them. */
export function readsTooMuch(limit: number, outcome: Outcome, facts: object = {}): CarillonError {
  const action = outcome === "none" ? "commit a transaction" : "return what a transaction has read";
  return errorFrom("too-large", {
    action,
    text: `its gets and lists exceed ${limit} bytes or ${readEntriesMax} entries`,
    remark: `; ${outcome === "none" ? "nothing was written" : applied}. Read less at once, or use scan`,
  }, { outcome, facts: { ...facts, limit } });
}

export function noNumber(action: string, key: string): CarillonError {
  return new CarillonError(
    "bad-request",
    `Cannot ${action}: the entry ${quoted(key)} holds no number`,
  );
}

export function unfit(
  action: string,
  { key, number }: { readonly key: string; readonly number: number },
): CarillonError {
  return errorFrom("bad-request", {
    action,
    text: `the entry ${quoted(key)} holds another kind of value`,
    remark: "; nothing was written",
  }, { facts: { operation: number } });
}

export function inexact(action: string, key: string): CarillonError {
  return errorFrom("bad-request", {
    action,
    text: `the number in ${quoted(key)} or the result would be rounded (${exactRange})`,
    remark: "; nothing was written. Compute it in the program, and write it with a condition",
  }, { facts: { key: binaryText(key) } });
}

/** For the retry of a request that a release up to 0.1.1 has applied, and stored a rounded result for. */
export function rounded(position: Version): CarillonError {
  return new CarillonError(
    "bad-request",
    `Cannot return an exact number: ${exactRange}, and an earlier release may have rounded the result of this ` +
      `transaction; ${applied}`,
    { outcome: "applied", facts: { position } },
  );
}

/** For an error that occurs after the transaction has been committed at `position`. */
export function committed(cause: unknown, position: Version): CarillonError {
  const error = cause instanceof CarillonError
    ? cause
    : new CarillonError("internal", `Cannot return what a transaction has read: ${cause}`);
  const { code, message, facts } = extended(error, { remark: `; ${applied}` });
  return new CarillonError(code, message, {
    outcome: "applied",
    facts: { ...facts, position },
    cause,
  });
}

export function leaseLost({ id, log }: JobRef): CarillonError {
  return errorFrom("check-failed", {
    kind: "lease-lost",
    subject: log,
    action: what(),
    text: `job ${id} of log "${log}" is finished, or its lease has ended`,
    remark: "; nothing was written",
  }, { facts: { log, job: id } });
}

/** `replayed`: the first request was applied. */
export function forgotten(): CarillonError {
  return errorFrom("key-reused", {
    kind: "outcome-forgotten",
    action: what(),
    text: "its idempotency key has been used before, and not all groups remember the outcome",
    remark: "; nothing was done now",
  }, { facts: { replayed: true } });
}

function quoted(key: string): string {
  return JSON.stringify(binaryText(key));
}

export function needsTimestamps(groups: readonly string[]): CarillonError {
  return new CarillonError(
    "no-spanning-group",
    `Cannot commit a transaction over the groups ${groups.join(", ")}: that requires cluster.merge = "ts"`,
    { facts: { groups } },
  );
}
