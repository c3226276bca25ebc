/** Lists of key ranges for people. A cluster may have one range for each of many tenants. Shared by the CLI and the console. */
import { compareKeys, type KeyRange, spanOf } from "../../../core/key_ranges.ts";

/** Asks a node for at most this many ranges in each list of its response. */
export const rangesMaxHeader = "carillon-ranges-max";
export const rangesShownMax = 200;

/** For a request that only displays ranges, or needs none. */
export const fewRanges: Readonly<Record<string, string>> = { [rangesMaxHeader]: String(rangesShownMax) };

export interface Owner {
  readonly keys: readonly KeyRange[];
  /** Present if `keys` has only the first ones. */
  readonly rangeCount?: number | undefined;
}

export function countOf({ keys, rangeCount }: Owner): number {
  return rangeCount ?? keys.length;
}

export function isAbridged(
  { groups, regions = [] }: Record<"groups", readonly Owner[]> & { readonly regions?: readonly Owner[] },
): boolean {
  return [...groups, ...regions].some(({ rangeCount }) => rangeCount !== undefined);
}

/** The first ranges of all groups that overlap `within`, in key order, and how many there are. */
export function rangesWithin<Group extends Owner>(
  groups: readonly Group[],
  within: KeyRange,
  limit: number,
): {
  readonly first: readonly { readonly group: Group; readonly range: KeyRange }[];
  readonly count: number;
} {
  let count = 0;
  const all = groups.flatMap((group) => {
    const [start, end] = spanOf(group.keys, within);
    count += end - start;
    return group.keys.slice(start, Math.min(end, start + limit)).map((range) => ({ group, range }));
  });
  return { first: all.sort((a, b) => compareKeys(a.range.from, b.range.from)).slice(0, limit), count };
}
