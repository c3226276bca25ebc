/** Positions as wall-clock time, which only the merge `ts` provides. */
import { CarillonError } from "../../core/errors.ts";
import { type Micros, wallBeginsAtMs } from "../../core/ids.ts";
import { type Leap, nearMicros, noTimes, type Times } from "../../core/timekeeper.ts";
import type { Context } from "./context.ts";

/** Converts a deadline or a recent timestamp to whole Unix milliseconds. */
export function unixMs(at: Micros, { shift }: Times = noTimes): number {
  return wallBeginsAtMs + Math.ceil((at - shift) / 1_000);
}

/** Corrects the Unix time of a past event if it lies in the future, because timestamps were ahead. */
export function pastMs(ms: number, times: Times): number {
  const isAhead = times.shift > 0 && ms > unixMs(times.steady + nearMicros, times);
  return isAhead ? ms - Math.round(times.shift / 1_000) : ms;
}

/** The timestamp that was current `age` ago, or an earlier one. Time that the clock has skipped does not count. */
export function stampBefore(now: Micros, age: Micros, { leaps }: Times): Micros {
  return leaps.reduceRight(
    // What precedes `since` has really aged by the leap: it was written before a downtime.
    (stamp, { since, from, to }) =>
      stamp < to ? Math.max(stamp - (to - from), Math.min(stamp, since)) : stamp,
    now - age,
  );
}

/** Separates the timestamps before a leap from those after it. They may have been a little ahead of the steady time. */
export function lastBefore({ from, to }: Leap): Micros {
  return from + Math.min(Math.floor((to - from) / 2), nearMicros);
}

/** Throws `bad-request` unless positions contain timestamps. `what`: the action that needs them. */
export function checkTimed({ orderer }: Context, what: string): void {
  if (orderer.topology.order.merge === "ts") return;
  throw new CarillonError(
    "bad-request",
    `Cannot ${what}: this cluster has the merge rr, whose positions have no timestamps`,
  );
}
