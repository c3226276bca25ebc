/**
 * `{sub}` and the other placeholders in the grants of an issuer. A separator that no value contains keeps `ada` out of
 * `adam/` and `ada/x/`.
 *
 * Only the placeholders that the issuer lists are expanded, since existing grants may contain `{name}` literally. A claim that is
 * a list is not expanded, since the number of grants would then depend on the JWT.
 */
import { reject } from "../../util/schema.ts";
import { type Fields, shown } from "./fields.ts";
import { checkCharacters, type Grant, placeholders } from "./grants.ts";

export const subjectLengthMax = 255;

/** By placeholder: the claim that it stands for. */
type ClaimNames = Readonly<Record<string, string>>;
/** By placeholder: the value of its claim in one JWT, or null if that cannot be used. */
export type ClaimValues = ReadonlyMap<string, string | null>;

/** Rejects a grant with which one subject could reach the data of another. */
export function checkPlaceholders(
  grants: readonly Grant[],
  isIssuer: boolean,
  claims: ClaimNames = {},
): void {
  for (const grant of grants) {
    if (grant.kind === "cluster") continue;
    const text = grant.name ?? grant.prefix;
    for (const { 0: placeholder, 1: name, index } of text.matchAll(placeholders)) {
      if (!isKnown(name!, claims)) {
        checkCharacters(grant.kind, text, placeholder);
        continue;
      }
      if (!isIssuer) reject(`${shown(text)} contains {sub}, which only the grants of an issuer can use`);
      const rest = text.slice(index + placeholder.length);
      const separator = grant.kind === "keys" ? "/" : ".";
      // The name of a log cannot end with it: the dead-letter log of `ada` would be the log of `ada-failed`.
      const mayEnd = grant.kind === "keys" && grant.name !== undefined;
      if (
        rest.startsWith(separator) || grant.kind === "logs" && rest.startsWith("/") || mayEnd && rest === ""
      ) continue;
      reject(
        `in ${
          shown(text)
        }, "${separator}" must follow ${placeholder}, or one subject could reach another's data`,
      );
    }
  }
}

/** A claim's name is that of a member of the payload, or else a path through nested objects, such as `o.id`. */
export function claimIn(payload: Fields, claim: string): unknown {
  const member = (object: unknown, name: string): unknown =>
    typeof object === "object" && object !== null && !Array.isArray(object) && Object.hasOwn(object, name)
      ? (object as Fields)[name]
      : undefined;
  return Object.hasOwn(payload, claim) ? payload[claim] : claim.split(".").reduce(member, payload);
}

export function claimValues(payload: Fields, claims: ClaimNames = {}): ClaimValues {
  return new Map(
    Object.entries(claims).map(([name, claim]) => {
      const value = claimIn(payload, claim);
      return [name, typeof value === "string" && value.length <= subjectLengthMax ? value : null];
    }),
  );
}

/** The grants of one JWT. Those are omitted for which it lacks a value, or has one that contains the separator. */
export function grantsOfSubject(
  grants: readonly Grant[],
  subject: string,
  values?: ClaimValues,
): readonly Grant[] {
  return grants.flatMap((grant): Grant[] => {
    if (grant.kind === "cluster") return [grant];
    const field = grant.name === undefined ? "prefix" : "name";
    let isGranted = true;
    // One pass, so that a value that looks like a placeholder stays as it is.
    const text = grant[field]!.replace(placeholders, (placeholder, name: string) => {
      const value = name === "sub" ? subject : values?.get(name);
      if (value === undefined) return placeholder;
      isGranted &&= fits(value, grant.kind);
      return value ?? "";
    });
    return !isGranted ? [] : [text === grant[field] ? grant : { ...grant, [field]: text }];
  });
}

/** Explains why a JWT lacks some of its issuer's grants of this kind. Empty if it has them all. */
export function omissionHint(
  grants: readonly Grant[],
  kind: Grant["kind"],
  subject: string,
  values?: ClaimValues,
  claims: ClaimNames = {},
): string {
  for (const grant of grants) {
    if (grant.kind === "cluster" || grant.kind !== kind) continue;
    for (const { 1: name } of (grant.name ?? grant.prefix).matchAll(placeholders)) {
      const value = name === "sub" ? subject : values?.get(name!);
      if (value === undefined || fits(value, kind)) continue;
      const rule = value === null
        ? `is missing, or is not a string of at most ${subjectLengthMax} characters`
        : kind === "keys"
        ? 'must be text that is not empty and has no "/"'
        : 'must consist of letters, digits, "_" and "-"';
      return `. This JWT does not get the grants on ${kind} with {${name}}, because its claim ${
        shown(claims[name!] ?? name!)
      } ${rule}`;
    }
  }
  return "";
}

function fits(value: string | null, kind: Grant["kind"]): boolean {
  return value !== null && (kind === "keys" ? /^[^/\p{Surrogate}]+$/u : /^[\w-]+$/).test(value);
}

function isKnown(name: string, claims: ClaimNames): boolean {
  return name === "sub" || Object.hasOwn(claims, name);
}
