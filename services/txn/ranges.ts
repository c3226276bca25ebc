/** Splits the key range of a step by group. */
import type { Partition, Partitions } from "../call/partitions.ts";
import type { KeyRange } from "../machines/keys.ts";

/** The parts of a range that belong to a group: at least one, even if it is empty. Throws `no-partition`. */
export function partsOf(partitions: Partitions, { from, to }: KeyRange): Partition[] {
  const parts = partitions.covering(from, to);
  return parts.length > 0 ? parts : [{ from, to: from, group: partitions.groupOf(from) }];
}
