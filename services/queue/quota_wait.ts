/** A job whose writes a quota has refused is not at fault. It waits for room, and keeps its attempts. */
import { CarillonError } from "../../core/errors.ts";
import type { Millis } from "../../core/ids.ts";
import { extended } from "../../core/reasons.ts";

const waitMsMin: Millis = 10_000;
const waitMsMax: Millis = 300_000;
/** The jobs of one worker return this far apart, so that a long queue does not keep it busy with refusals. */
const spacingMs: Millis = 100;
const causesMax = 8;

/** The refusal, also if the handler has wrapped it. Those for `ranges` and `localLogs` have no usage that could fall. */
export function quotaRefusalIn(thrown: unknown, depth: number = 0): CarillonError | undefined {
  if (!(thrown instanceof Error) || depth > causesMax) return undefined;
  if (
    thrown instanceof CarillonError && /^(keys|bytes|keyMemory|logs)$/.test(String(thrown.facts["quota"]))
  ) {
    return thrown;
  }
  const inner: unknown[] = thrown instanceof AggregateError ? thrown.errors : [thrown.cause];
  const refusals = inner.map((one) => quotaRefusalIn(one, depth + 1));
  return refusals.includes(undefined) ? undefined : refusals[0];
}

export class QuotaWait {
  #lastDueAt: Millis = -Infinity;

  /** How long the next job waits, and the error that reports this. */
  next(refusal: CarillonError, now: Millis): { readonly afterMs: Millis; readonly error: CarillonError } {
    const afterMs = Math.ceil(Math.min(Math.max(waitMsMin, this.#lastDueAt + spacingMs - now), waitMsMax));
    this.#lastDueAt = now + afterMs;
    const remark = `. The job keeps its attempts, and runs again in ${Math.round(afterMs / 1_000)} s`;
    return { afterMs, error: extended(refusal, { remark }) };
  }
}
