/** Finds the records that a take would deliver when it reaches them, without a walk over the delayed and cancelled ones. */
import { countCancelled } from "../machines/queue/cancelled.ts";
import type { QueueAt } from "../machines/queue/one_job.ts";
import { delayedIn } from "../machines/queue/state.ts";
import { tableOf } from "../machines/queue/tables.ts";
import { orderedKey } from "../memory/packed_map.ts";

/** Returns a function that gives the first offset from `from` on that has no delay and is not cancelled, or else `end`. */
export function firstPlain(
  { state, log, now }: Pick<QueueAt, "state" | "log" | "now">,
  end: number,
): (from: number) => number {
  const { rows } = state;
  const bounded = delayedIn(state, log, 0, now);
  const boundedBefore = (to: number): number =>
    lastTrue(0, bounded.length, (count) => bounded[count - 1]![0] < to);
  return (from) =>
    lastTrue(
      from,
      end,
      (to) =>
        rows.count(tableOf(log, "delays"), orderedKey(from), orderedKey(to)) +
            countCancelled(rows, log, from, to) +
            boundedBefore(to) - boundedBefore(from) >= to - from,
    );
}

/** An exponential search, whose cost depends on the distance of the result from `low`. `holds` is true up to some number, and for `low`. */
function lastTrue(low: number, high: number, holds: (number: number) => boolean): number {
  let step = 1;
  for (; low + step <= high && holds(low + step); step *= 2) low += step;
  for (step /= 2; step >= 1; step /= 2) if (low + step <= high && holds(low + step)) low += step;
  return low;
}
