/** Finds the group that owns a key. */
import type { KeyRange } from "../../../core/topology.ts";
import { textBinary } from "../../../services/memory/text.ts";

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
