/** Refuses a transaction whose deletion may take the neighbours of its prefix. */
import type { IdempotentOptions } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { partitionsOf } from "../../call/partitions.ts";
import { attemptsIn } from "../../kv/added.ts";
import { isOnLog } from "../../machines/txn/kinds.ts";
import { partsOf } from "../../txn/ranges.ts";
import { isCheck, rangeOf, refuseUnclearRanges, type Step } from "../../txn/steps.ts";

/**
 * Returns undefined if all ranges are clear. The stored result of an earlier attempt takes precedence over the refusal,
 * which would otherwise deny a write that was applied.
 */
export function checkRanges(
  context: Context,
  steps: readonly Step[],
  options: IdempotentOptions | undefined,
): Promise<void> | undefined {
  try {
    refuseUnclearRanges(steps);
  } catch (refusal) {
    const partitions = partitionsOf(context.orderer.topology);
    return Promise.try(async () => {
      // Only the group of a failed check stores that failure.
      const parts = steps.filter((step) => step.kind === "erase" || isCheck(step) && !isOnLog(step))
        .flatMap((step) => partsOf(partitions, rangeOf(step)));
      if (!(await attemptsIn(context, parts, options)).some(Boolean)) throw refusal;
    });
  }
}
