/** A large `deleteRange` as several calls, so that none outlasts its timeout and a failure can say how far it got. */
import { CarillonError } from "../../core/errors.ts";
import { extended } from "../../core/reasons.ts";
import type { RangeDeleted } from "../api.ts";

/** `page` gets the number of entries that are deleted so far. */
export async function deleteInPages(page: (deleted: number) => Promise<RangeDeleted>): Promise<RangeDeleted> {
  for (let deleted = 0, position = "";;) {
    const next = await page(deleted).catch((error: unknown) => {
      throw error instanceof CarillonError && deleted > 0 ? partlyDeleted(error, deleted) : error;
    });
    deleted += next.deleted;
    if (next.position > position) position = next.position;
    if (!next.more) return { deleted, position };
  }
}

/** `earlier`: the entries that were deleted before those that the error counts. */
export function partlyDeleted(error: CarillonError, earlier: number): CarillonError {
  const counted = error.facts["deleted"] as number | undefined;
  const deleted = earlier + (counted ?? 0);
  const remark = counted === undefined
    ? `; at least ${deleted} entries have been deleted; delete the range again for the rest`
    : `. With those of the earlier requests, at least ${deleted} are deleted`;
  return extended(error, { remark }, { outcome: "unknown", facts: { deleted } });
}
