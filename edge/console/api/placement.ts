/** Finds the group that owns a key, and describes what a group owns. */
import type { KeyRange } from "../../../core/topology.ts";
import { textBinary } from "../../../services/memory/text.ts";
import { prefixRange } from "../../cluster/prefixes.ts";
import { keysText } from "../../cluster/regions/text.ts";

/** `key64`: the exact bytes of a key that is not UTF-8, in base64url. */
interface Named {
  readonly key?: string | undefined;
  readonly key64?: string | undefined;
}

export function holds({ from, to }: KeyRange, { key = "", key64 }: Named): boolean {
  const bytes = key64 === undefined ? textBinary(key) : atob(key64.replaceAll("-", "+").replaceAll("_", "/"));
  return textBinary(from) <= bytes && (to === null || bytes < textBinary(to));
}

export function groupOf(
  groups: readonly { readonly name: string; readonly keys: readonly KeyRange[] }[],
  key: Named,
): string | undefined {
  return groups.find(({ keys }) => keys.some((range) => holds(range, key)))?.name;
}

/**
 * The first region owns all keys that were given to no other, so its own prefix is no range of its own. `region`: the one
 * that `keys` belong to, if any.
 */
export function ownedText(
  { groups }: { readonly groups: readonly { readonly keys: readonly KeyRange[] }[] },
  keys: readonly KeyRange[],
  region?: string,
): string | null {
  const all = groups.flatMap((group) => group.keys);
  const isAllOwned = all.every(({ to }) => to === null || all.some(({ from }) => from === to));
  const hasBothEnds = keys.some(({ from }) => from === "") && keys.some(({ to }) => to === null);
  if (!isAllOwned || !hasBothEnds || keys.length === 1) return keysText(keys);
  const { from, to } = prefixRange(`${region}/`);
  const hasPrefix = region !== undefined &&
    keys.some((range) => holds(range, { key: from }) && (range.to === to || holds(range, { key: to! })));
  return hasPrefix ? `${from}* and everything else` : "everything else";
}
