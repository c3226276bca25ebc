/** Splits the key range of a step by group. */
import { errorFrom } from "../../core/reasons.ts";
import type { Partition, Partitions } from "../call/partitions.ts";
import type { KeyRange } from "../machines/keys.ts";

/** Each takes an operation in the command, and that of a check also a call. */
export const partsMax = 16_384;

/**
 * The parts of a range that belong to a group: at least one, even if it is empty. Throws `no-partition`, or `too-large`.
 */
export function partsOf(partitions: Partitions, { from, to }: KeyRange): Partition[] {
  const parts = partitions.covering(from, to);
  if (parts.length > partsMax) {
    throw errorFrom("too-large", {
      action: "commit a transaction",
      text:
        `one of its ranges consists of ${parts.length} placed ranges, and at most ${partsMax} are allowed`,
      remark: "; nothing was written, so use a narrower range",
    }, { facts: { limit: partsMax } });
  }
  return parts.length > 0 ? parts : [{ from, to: from, group: partitions.groupOf(from) }];
}
