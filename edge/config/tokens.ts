/** `[[tokens]]`: credentials that a configuration file lists by their hashes. They need no quorum. */
import { CarillonError } from "../../core/errors.ts";
import { grantKinds, grantOfText, grantText } from "../security/credentials/grants.ts";
import { parseCredentials } from "../security/credentials/parse.ts";
import type { TokenCredential } from "../security/credentials/record.ts";
import { asTable, onlyKeys, refuse } from "./read.ts";
import { lines } from "./toml_text.ts";

/** Throws CarillonError `config`. */
export function readTokens(value: unknown): readonly TokenCredential[] {
  if (!Array.isArray(value)) refuse("[tokens]: each token needs its own heading, [[tokens]]");
  return asConfig(() =>
    checkedTokens(value.map((entry, index) => credentialOf(entry, `[[tokens]] ${index + 1}`)))
  );
}

/** Validates the credentials of a node's options. Throws CarillonError `config`. */
export function checkedTokens(credentials: unknown): readonly TokenCredential[] {
  const parsed = asConfig(() => parseCredentials(credentials));
  return parsed.map((one) =>
    one.issuer === undefined
      ? one
      : refuse(`credential "${one.name}": issuers can only be stored in the cluster`)
  );
}

/** Trims the tokens, as HTTP trims a header. Throws `config` for one that no client could send, without repeating it. */
export function rootTokens(given: string | readonly string[], place: string): readonly string[] {
  return [given].flat().map((token) =>
    typeof token === "string" && /^[^\r\n\0]+$/.test(token.trim())
      ? token.trim()
      : refuse(`${place}: each token must be a string of one line, and not empty; for several, give a list`)
  );
}

/** A node without a root token accepts every request, so its credentials would only seem to protect it. */
export function checkRootToken(
  tokens: readonly string[],
  credentials: readonly TokenCredential[],
  setting: string = "listen.token",
): void {
  if (tokens.length > 0 || credentials.length === 0) return;
  refuse(
    `credential "${credentials[0]!.name}": without a root token, every request is accepted; set ${setting}`,
  );
}

function credentialOf(value: unknown, place: string): object {
  const table = asTable(value, place);
  if (table.token !== undefined) refuse(`${place}: list the token's hash, not the token: hash = "sha256:…"`);
  onlyKeys(table, ["name", "hash", ...grantKinds, "expires", "rate", "streams"], place);
  const grants = grantKinds.flatMap((kind) =>
    [table[kind] ?? []].flat().map((text) =>
      typeof text === "string"
        ? grantOfText(kind, text, `${place}, ${kind}`)
        : refuse(`${place}, ${kind}: it must be a list of strings`)
    )
  );
  const { name, hash, expires, rate, streams } = table;
  return {
    name,
    hash,
    grants,
    rate,
    streams,
    expiresAtMs: expires === undefined ? undefined : timeOf(expires, place),
  };
}

/** Without a time zone, nodes would disagree. */
function timeOf(value: unknown, place: string): number {
  const text = value instanceof Date ? value.toISOString() : String(value);
  const ms = /^\d{4}-\d\d-\d\d([T ][\d:.]+(Z|[+-]\d\d:\d\d))?$/.test(text) ? Date.parse(text) : NaN;
  return Number.isNaN(ms)
    ? refuse(`${place}, expires: it must look like 2030-01-31 or 2030-01-31T12:00:00Z`)
    : ms;
}

/** The lines of a credential in a configuration file. */
export function tokenEntry({ name, hash, grants, expiresAtMs, rate, streams }: TokenCredential): string {
  const lists = grantKinds.map((kind) => {
    const texts = grants.filter((grant) => grant.kind === kind).map(grantText);
    return [kind, texts.length === 0 ? undefined : texts];
  });
  const expires = expiresAtMs === undefined ? undefined : new Date(expiresAtMs);
  const values = { name, hash, ...Object.fromEntries(lists), expires, rate, streams };
  return ["[[tokens]]", ...lines(values)].join("\n");
}

function asConfig<T>(parse: () => T): T {
  try {
    return parse();
  } catch (error) {
    throw error instanceof CarillonError ? new CarillonError("config", error.message) : error;
  }
}
