/**
 * Retries idempotent writes with back-off. A restore loads a cluster more than ordinary clients do, so it must expect
 * to be throttled.
 */
import { CarillonError } from "../../../core/errors.ts";
import { globalPlatform } from "../../requests/platform.ts";
import { sleep, type Timers } from "../../util/timer.ts";

/** A cluster that accepts nothing for this long needs an operator. */
const retryWithinMs = 60_000;
const pauseMs = 100;
const pauseMsMax = 3_000;

/** Codes of transient errors. */
const transientCodes: readonly string[] = [
  "overloaded",
  "no-quorum",
  "joining",
  "draining",
  "timeout",
  "unreachable",
  "closed",
  "in-progress",
];

export type Retry = <T>(work: () => Promise<T>) => Promise<T>;

export interface RetryClock {
  nowMs(): number;
  pause(ms: number): Promise<void>;
}

export function retriesOn(clock: Timers): Retry {
  return (work) => withRetries(work, retryWithinMs, retryClockOf(clock));
}

function retryClockOf(clock: Timers): RetryClock {
  return { nowMs: clock.mono, pause: (ms) => sleep(clock, ms) };
}

export async function withRetries<T>(
  work: () => Promise<T>,
  withinMs: number = retryWithinMs,
  clock: RetryClock = retryClockOf(globalPlatform.clock),
): Promise<T> {
  const until = clock.nowMs() + withinMs;
  for (let tries = 0;; tries++) {
    try {
      return await work();
    } catch (error) {
      const isTransient = error instanceof CarillonError && transientCodes.includes(error.code) &&
        (error.retryable || error.outcome === "unknown");
      const waitMs = Math.max(
        isTransient ? error.retryAfterMs ?? 0 : 0,
        Math.min(pauseMs * 2 ** tries, pauseMsMax),
      );
      if (!isTransient || clock.nowMs() + waitMs > until) throw error;
      await clock.pause(waitMs);
    }
  }
}
