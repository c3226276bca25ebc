/** Finds the group that owns a key. */
import { firstIndex, type KeyRange } from "../../../core/key_ranges.ts";
import { textBinary } from "../../../services/memory/text.ts";
import { usePoll } from "./live.ts";

/** `key64`: the exact bytes of a key that is not UTF-8, in base64url. */
interface Named {
  readonly key?: string | undefined;
  readonly key64?: string | undefined;
}

export interface Owner {
  readonly name: string;
  readonly keys: readonly KeyRange[];
  readonly rangeCount?: number;
}

/** All ranges of a cluster with many tenants take megabytes. */
export const allRangesMs = 30_000;

/** The groups with all their ranges. If those in `groups` are abridged, they are fetched, and absent until then. */
export function useOwners(groups: readonly Owner[]): readonly Owner[] {
  const isAbridged = groups.some(({ rangeCount }) => rangeCount !== undefined);
  const { value } = usePoll<{ groups: Owner[] }>(isAbridged ? "/v1/groups" : null, allRangesMs);
  return isAbridged ? value?.groups ?? none : groups;
}

const none: readonly Owner[] = [];

export function holds({ from, to }: KeyRange, key: Named): boolean {
  const bytes = bytesOf(key);
  return textBinary(from) <= bytes && (to === null || bytes < textBinary(to));
}

export function groupOf(groups: readonly Owner[], key: Named): string | undefined {
  const bytes = bytesOf(key);
  return groups.find(({ keys }) => {
    const range = keys[firstIndex(keys, ({ to }) => to === null || bytes < textBinary(to))];
    return range !== undefined && holds(range, key);
  })?.name;
}

function bytesOf({ key = "", key64 }: Named): string {
  return key64 === undefined ? textBinary(key) : atob(key64.replaceAll("-", "+").replaceAll("_", "/"));
}
