/** Likely mistakes in valid credentials. Storing one needs `insist`, and nodes log those that are stored. */
import { lacksSeparator } from "../../../services/call/arguments/neighbours.ts";
import { shown } from "../../util/escape.ts";
import type { Credential } from "./record.ts";

/** The Frontend API of a production or development instance. */
const clerkIssuer = /^https:\/\/(clerk\.|[^/]+\.clerk\.accounts\.dev)/;

/** Supabase, Auth0 and Clerk keep in these what users may set. */
const editableClaim = /(^|[./])(user|unsafe)_?metadata([./]|$)/i;

/**
 * Warns of claims that users can edit or that go unchecked, and of grants that look like templates or patterns. Those are valid, because a key may
 * contain any character.
 */
export function grantWarnings(
  { name, grants, issuer }: Pick<Credential, "name" | "grants" | "issuer">,
): string[] {
  const known = ["sub", ...Object.keys(issuer?.claims ?? {})].map((one) => `{${one}}`);
  const editable = Object.entries(issuer?.claims ?? {}).filter(([, claim]) => editableClaim.test(claim))
    .map(([placeholder, claim]) =>
      `credential "${name}" takes {${placeholder}} from ${
        shown(claim)
      }, which users can usually edit, and so reach ` +
      "the data of others; use a claim that only your server sets, such as one in app_metadata"
    );
  const literals = grants.flatMap((grant) => {
    if (grant.kind !== "keys") return [];
    const text = grant.name ?? grant.prefix;
    const literal = text.match(/\$?\{+[^{}]*\}+|\*/g)?.find((part) => !known.includes(part));
    if (literal === undefined) return [];
    const why = literal === "*"
      ? "a prefix covers all keys that begin with it, and needs no wildcard"
      : "the only placeholders are exactly {sub} and those that --claim defines, in the grants of an issuer";
    return [
      `credential "${name}" takes ${shown(literal.replace("{sub}", "…"))} in ${
        shown(text)
      } literally: ${why}`,
    ];
  });
  const required = issuer?.requires?.map(({ claim }) => claim) ?? [];
  const weak = required.filter((claim) => editableClaim.test(claim))
    .map((claim) =>
      `credential "${name}" checks ${
        shown(claim)
      }, which users can usually edit; use a claim that only your server sets`
    );
  if (clerkIssuer.test(issuer?.iss ?? "") && !required.includes("sts")) {
    weak.push(
      `credential "${name}" accepts pending sessions, which Clerk treats as signed out; ` +
        `exclude them with --require "sts!=pending", or in "requires" with { "claim": "sts", "isNot": "pending" }`,
    );
  }
  return [
    ...editable,
    ...weak,
    ...literals,
    ...overlaps(grants).map((text) => `credential "${name}" ${text}`),
  ];
}

/** Grants that reach the data of another tenant or user. */
function overlaps(grants: Credential["grants"]): string[] {
  const placeholders = new Map<string, string>();
  return grants.flatMap((grant) => {
    if (grant.kind === "cluster") return [];
    const text = grant.name ?? grant.prefix;
    const [, before, first] = /^([^{]*)(\{\w+\})/.exec(text) ?? [];
    if (first === undefined) {
      return grant.kind === "keys" && grant.name === undefined && /[/:]/.test(text) && lacksSeparator(text)
        ? [
          `has the prefix ${shown(text)}, which also covers ${
            shown(`${text}2/…`)
          }; end it with its separator`,
        ]
        : [];
    }
    const other = placeholders.get(`${grant.kind} ${before}`) ?? first;
    placeholders.set(`${grant.kind} ${before}`, other);
    return other === first ? [] : [
      `has both ${other} and ${first} after ${
        shown(before!)
      }, so equal values reach the same data; give each its own prefix`,
    ];
  });
}
