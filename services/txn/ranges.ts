/** The proposer's side of the steps that cover a key range. */
import { CarillonError } from "../../core/errors.ts";
import { formatPosition, type Position } from "../../core/position.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import type { Partition, Partitions } from "../call/partitions.ts";
import { gatherCount } from "../dispatch/gather/reads.ts";
import type { KeyRange } from "../machines/keys.ts";

/** No range has this many entries, so a check with it fails. */
const unknownCount = Number.MAX_SAFE_INTEGER;

/** The parts of a range that belong to a group: at least one, even if it is empty. Throws `no-partition`. */
export function partsOf(partitions: Partitions, { from, to }: KeyRange): Partition[] {
  const parts = partitions.covering(from, to);
  return parts.length > 0 ? parts : [{ from, to: from, group: partitions.groupOf(from) }];
}

/**
 * The number of entries that a range had at a position. If the history no longer has it, the transaction is still
 * ordered: its idempotency key may show an earlier commit.
 */
export async function countSince(
  context: Context,
  partitions: Partitions,
  range: KeyRange,
  since: Position,
  { signal, timeoutMs }: CallOptions = {},
): Promise<number> {
  const options = { at: formatPosition(since), ...signal && { signal }, ...timeoutMs && { timeoutMs } };
  try {
    return (await gatherCount(context, partitions, range, options)).count;
  } catch (error) {
    if (error instanceof CarillonError && error.code === "compacted") return unknownCount;
    throw error;
  }
}
