/**
 * Keeps a call for `tenant/4` from taking `tenant/42/` unasked.
 *
 * A prefix such as `user1` may be intended, so a call is refused only if the key ranges show a neighbour, and otherwise gets a
 * warning. A scan would need the right to read, and would miss a neighbour whose keys are all deleted.
 */
import { compareKeys, indexFrom, type KeyRange } from "../../../core/key_ranges.ts";
import { errorFrom, type Reason } from "../../../core/reasons.ts";

/** Whether a prefix ends in the middle of a name, as `tenant/4` does. */
export function lacksSeparator(prefix: string): boolean {
  return /[\p{L}\p{M}\p{N}]$/u.test(prefix);
}

/** Says what else a prefix without a separator covers. */
export function alsoCovered(prefix: string): string {
  return `the prefix ${JSON.stringify(prefix)} does not end with "/", so it also covers keys such as ${
    JSON.stringify(`${prefix}2/…`)
  }`;
}

/** The field that the result of a call gets. It omits the prefix, so that the library prints it only once. */
export function prefixWarnings(prefix: string): { readonly warnings?: readonly Reason[] } {
  if (!lacksSeparator(prefix)) return {};
  const text =
    'a prefix that does not end with "/" also covers longer names, as "tenant/4" covers "tenant/42/"; ' +
    "add the slash, or set the option insist";
  return { warnings: [{ kind: "covers-neighbour", text }] };
}

/** Throws `bad-request` if a bound of some range continues the last name of the prefix. Each list is sorted. */
export function refuseNeighbours(
  action: string,
  prefix: string,
  lists: readonly (readonly KeyRange[])[],
): void {
  if (!lacksSeparator(prefix) || !lists.some((ranges) => showsNeighbour(ranges, prefix))) return;
  throw errorFrom("bad-request", {
    kind: "covers-neighbour",
    action,
    text: `${alsoCovered(prefix)}, and the key ranges show that such a neighbour exists`,
    remark: ". Nothing was changed. Add the slash, or set the option insist to include them all",
  }, { facts: { prefix } });
}

function showsNeighbour(ranges: readonly KeyRange[], prefix: string): boolean {
  for (let at = indexFrom(ranges, prefix); at < ranges.length; at++) {
    const { from, to } = ranges[at]!;
    if (compareKeys(from, prefix) > 0 && !from.startsWith(prefix)) return false;
    if (continuesName(from, prefix) || to !== null && continuesName(to, prefix)) return true;
  }
  return false;
}

function continuesName(bound: string, prefix: string): boolean {
  const rest = bound.startsWith(prefix) ? bound.slice(prefix.length) : "";
  // The range of `tenant/4/` itself ends at `tenant/40`. The second form finds `acme-corp/` beside `acme`.
  return rest !== "0" && /^([\p{L}\p{M}\p{N}]|[^/:]+[/:])/u.test(rest);
}
