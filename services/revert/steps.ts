/** A revert consists of steps, each at most one transaction. A node and a client run them with this loop. */
import { CarillonError } from "../../core/errors.ts";
import { reworded } from "../../core/reasons.ts";
import type { DeletedRange, Key, Reverted, RevertOptions } from "../api.ts";
import type { ServiceLimits } from "../limits.ts";
import { type KeyRange, parseErased } from "../machines/keys.ts";

/** The keys of one step: as many as a transaction can check and write. */
export const stepKeysMax = 1_000;

/** Throws `bad-request`, by the rules of a deletion. */
export function parseReverted(
  range: DeletedRange | { readonly key: Key },
  limits: Pick<ServiceLimits, "keyBytesMax">,
): KeyRange {
  return parseErased(range as DeletedRange, limits, "revert");
}

export async function inSteps(
  options: RevertOptions,
  step: (options: RevertOptions) => Promise<Reverted>,
): Promise<Reverted> {
  let done = await step(options);
  while (done.cursor !== null && !options.paged) {
    try {
      done = joined(done, await step({ ...options, cursor: done.cursor }));
    } catch (error) {
      throw options.dryRun ? error : interrupted(error, done.to, done.transactions > 0);
    }
  }
  return options.paged ? done : { ...done, changes: done.changes.slice(0, stepKeysMax) };
}

/** The result of a revert so far, with that of its next step. */
export function joined(done: Reverted, next: Reverted): Reverted {
  return {
    ...next,
    position: next.position > done.position ? next.position : done.position,
    restored: done.restored + next.restored,
    recreated: done.recreated + next.recreated,
    deleted: done.deleted + next.deleted,
    skipped: done.skipped + next.skipped,
    transactions: done.transactions + next.transactions,
    changes: [...done.changes, ...next.changes].slice(0, stepKeysMax),
  };
}

/** If the revert may have written, the error names the position with which to complete it. */
export function interrupted(error: unknown, to: string, hasWritten: boolean): unknown {
  if (!(error instanceof CarillonError) || "to" in error.facts) return error;
  if (error.outcome === "none" && !hasWritten) return error;
  return reworded(error, { remark: `; the revert may be incomplete, and it is safe to repeat it to ${to}` }, {
    outcome: "unknown",
    facts: { to },
  });
}
