/** Finds the group for a key that ends with the position of its own write. */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import type { Partitions } from "../call/partitions.ts";
import { addedRange } from "../machines/txn/ranges.ts";
import { binaryText } from "../memory/text.ts";

/** Every key that the position could produce must belong to the group that orders the command. Throws `no-partition`. */
export function groupOfAdded(partitions: Partitions, prefix: string): GroupId {
  const { from, to } = addedRange(prefix);
  const [part, ...others] = partitions.covering(from, to);
  if (part?.from === from && part.to === to && others.length === 0) return part.group;
  const why = "the keys with this prefix do not all belong to one group";
  throw new CarillonError(
    "no-partition",
    `Cannot add to ${JSON.stringify(binaryText(prefix))}: ${why}; use another prefix`,
  );
}
