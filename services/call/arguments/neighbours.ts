/**
 * Keeps a call for `tenant/4` from taking `tenant/42/` unasked. It judges the prefix alone: a scan would need the right to
 * read, and would miss a neighbour whose keys are all deleted.
 */
import { errorFrom } from "../../../core/reasons.ts";
import type { KeyBounds } from "../../api.ts";

/** Throws `bad-request` if the range has a prefix that ends inside a name. */
export function refuseNeighbours(
  action: string,
  range: object,
  options: { readonly insist?: boolean | undefined } | undefined,
  advice = "pass { insist: true } in the library, --insist in the CLI or ?insist=1 over HTTP",
): void {
  const { prefix: given = "" }: KeyBounds = range;
  const prefix = typeof given === "string" ? given : new TextDecoder().decode(given);
  // Bytes that are no text have no names.
  if (options?.insist === true || !/^[^\uFFFD]*[\p{L}\p{M}\p{N}]$/u.test(prefix)) return;
  const [shown, other] = [prefix, `${prefix}2/…`].map((text) => JSON.stringify(text));
  throw errorFrom("bad-request", {
    kind: "covers-neighbour",
    action,
    text: `the prefix ${shown} ends inside a name, so it also covers keys such as ${other}`,
    remark:
      `. Nothing was changed. End it with its separator, such as a slash. To include them all, ${advice}`,
  }, { facts: { prefix } });
}

export function lacksSeparator(prefix: string): boolean {
  return /[\p{L}\p{M}\p{N}]$/u.test(prefix);
}

export function alsoCovered(prefix: string): string {
  return `the prefix ${JSON.stringify(prefix)} also covers keys such as ${JSON.stringify(`${prefix}2/…`)}`;
}
