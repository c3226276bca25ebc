/** `{sub}` in the grants of an issuer. A separator that no subject contains keeps `ada` out of `adam/` and `ada/x/`. */
import { reject } from "../../util/schema.ts";
import { shown } from "./fields.ts";
import type { Grant } from "./grants.ts";

const placeholder = "{sub}";
export const subjectLengthMax = 255;

/** Rejects a grant with which one subject could reach the data of another. */
export function checkPlaceholders(grants: readonly Grant[], isIssuer: boolean): void {
  for (const grant of grants) {
    if (grant.kind === "cluster") continue;
    const text = grant.name ?? grant.prefix;
    const rests = text.split(placeholder).slice(1);
    if (rests.length === 0) continue;
    if (!isIssuer) {
      reject(`${shown(text)} contains {sub}, which only the grants of an issuer can use`);
    }
    const separator = grant.kind === "keys" ? "/" : ".";
    // The name of a log cannot end with it: the dead-letter log of `ada` would be the log of `ada-failed`.
    const mayEnd = grant.kind === "keys" && grant.name !== undefined;
    const isSeparated = (rest: string, index: number): boolean =>
      rest.startsWith(separator) || grant.kind === "logs" && rest.startsWith("/") ||
      mayEnd && rest === "" && index === rests.length - 1;
    if (!rests.every(isSeparated)) {
      reject(
        `in ${shown(text)}, "${separator}" must follow {sub}, or one subject could reach another's data`,
      );
    }
  }
}

/** A subject's own grants. Those whose separator the subject contains are omitted. */
export function grantsOfSubject(grants: readonly Grant[], subject: string): readonly Grant[] {
  return grants.flatMap((grant): Grant[] => {
    if (grant.kind === "cluster") return [grant];
    const field = grant.name === undefined ? "prefix" : "name";
    const parts = grant[field]!.split(placeholder);
    if (parts.length === 1) return [grant];
    const fits = grant.kind === "keys" ? /^[^/\p{Surrogate}]+$/u : /^[\w-]+$/;
    return fits.test(subject) ? [{ ...grant, [field]: parts.join(subject) }] : [];
  });
}

/** Warns of grants that look like templates or patterns. They are valid, because a key may contain any character. */
export function literalWarnings(
  { name, grants }: { readonly name: string; readonly grants: readonly Grant[] },
): string[] {
  return grants.flatMap((grant) => {
    if (grant.kind !== "keys") return [];
    const text = grant.name ?? grant.prefix;
    const literal = text.match(/\$?\{+[^{}]*\}+|\*/g)?.find((part) => part !== placeholder);
    if (literal === undefined) return [];
    const why = literal === "*"
      ? "a prefix covers all keys that begin with it, and needs no wildcard"
      : "the only placeholder is exactly {sub}, in the grants of an issuer";
    return [
      `credential "${name}" takes ${shown(literal.replace(placeholder, "…"))} in ${
        shown(text)
      } literally: ${why}`,
    ];
  });
}
