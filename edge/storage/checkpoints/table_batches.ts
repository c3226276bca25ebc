/** How many tables a restore reads at a time. That of a file with small values takes 10 MB, and two batches are in memory. */
import type { Needed } from "../../../services/machines/store/snapshot.ts";

export const tablesMax = 16;
const itemsEnough = 32_768;

/** The exclusive end of the batch that begins at `from`. */
export function batchEnd(files: readonly Pick<Needed, "count">[], from: number): number {
  const last = Math.min(from + tablesMax, files.length);
  let end = from;
  for (let items = 0; end < last && items < itemsEnough; end++) items += files[end]!.count;
  return end;
}
