/**
 * Keeps a call for `tenant/4` from taking `tenant/42/` unasked. It judges the prefix alone: a scan would need the right to
 * read, and would miss a neighbour whose keys are all deleted.
 */
import { errorFrom } from "../../../core/reasons.ts";
import type { KeyBounds } from "../../api.ts";

/** Throws `bad-request` if the range has a prefix that ends inside a name, or looks like a pattern. */
export function refuseNeighbours(
  action: string,
  range: object,
  options: { readonly insist?: boolean | undefined } | undefined,
  advice = "pass { insist: true } in the library, --insist in the CLI or ?insist=1 over HTTP",
): void {
  const { prefix: given = "" }: KeyBounds = range;
  const prefix = typeof given === "string" ? given : new TextDecoder().decode(given);
  // Bytes that are no text have no names.
  if (options?.insist === true || prefix.includes("\uFFFD")) return;
  refuseWildcard(action, prefix, advice);
  if (!lacksSeparator(prefix)) return;
  const [shown, other] = [prefix, `${prefix}2/…`].map((text) => JSON.stringify(text));
  throw errorFrom("bad-request", {
    kind: "covers-neighbour",
    action,
    text: `the prefix ${shown} ends inside a name, so it also covers keys such as ${other}`,
    remark:
      `. Nothing was changed. End it with its separator, such as a slash. To include them all, ${advice}`,
  }, { facts: { prefix } });
}

/** Grants and quotas have patterns. Taken literally, one would report success and change no key. */
export function refuseWildcard(action: string, prefix: string, advice?: string): void {
  if (!/\*$|(^|\/)\*\//.test(prefix)) return;
  throw errorFrom("bad-request", {
    kind: "invalid-value",
    action,
    text: `the prefix ${JSON.stringify(prefix)} is no pattern, so remove the "*"`,
    remark: `. Nothing was changed${advice === undefined ? "" : `. If the keys have a "*", ${advice}`}`,
  }, { facts: { prefix } });
}

export function lacksSeparator(prefix: string): boolean {
  return /[\p{L}\p{M}\p{N}]$/u.test(prefix);
}
