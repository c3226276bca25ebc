/** `createIssuer`: builds an issuer's credential in the caller's process, so that a private key never leaves it. */
import { invalid } from "../security/credentials/fields.ts";
import { discoveryUrl } from "../security/credentials/issuer.ts";
import { readPublicKeys } from "../security/credentials/key_files.ts";
import { parseCredential, parseName } from "../security/credentials/parse.ts";
import { asymmetricAlgorithms } from "../security/credentials/public_key.ts";
import type { CredentialTerms, IssuerCredential } from "../security/credentials/record.ts";
import { parse } from "../util/schema.ts";
import type { CredentialChanges } from "./api.ts";
import { type IssuerOptions, IssuerTerms, type TokenTerms } from "./arguments.ts";

const defaultLifetimeMs = 3_600_000;

export async function createIssuer(
  admin: Pick<CredentialChanges, "importCredentials">,
  name: string,
  terms: IssuerTerms,
  { replace = false, ...options }: IssuerOptions,
  nowMs: number,
): Promise<IssuerCredential> {
  const credential = await credentialOf(name, terms, nowMs);
  await admin.importCredentials([credential], replace ? { ...options, existing: "replace" } : options);
  return credential;
}

async function credentialOf(name: string, given: IssuerTerms, nowMs: number): Promise<IssuerCredential> {
  const place = `credential "${parseName(name)}"`;
  const { iss, aud, jwks, keys, algorithms, maxLifetimeMs, claims, requires, ...rest } = parse(
    IssuerTerms,
    given,
    place,
  );
  const terms = withExpiry(rest, nowMs, place);
  const read = keys && await Promise.all(keys.map((key, at) => readPublicKeys(key, `${place}, keys[${at}]`)));
  const issuer = {
    iss,
    aud,
    algorithms: algorithms ?? asymmetricAlgorithms,
    maxLifetimeMs: maxLifetimeMs ?? defaultLifetimeMs,
    jwks: jwks === undefined && keys === undefined ? discoveryUrl(iss) : jwks,
    keys: read?.flat(),
    claims,
    requires: requires?.length ? requires : undefined,
  };
  return parseCredential({ name, issuer, ...terms }) as IssuerCredential;
}

/** Turns `validMs` into a time. */
export function withExpiry({ validMs, ...terms }: TokenTerms, nowMs: number, place: string): CredentialTerms {
  if (terms.expiresAtMs === undefined) {
    return validMs === undefined ? terms : { ...terms, expiresAtMs: nowMs + validMs };
  }
  if (validMs !== undefined) invalid(place, "it has both validMs and expiresAtMs");
  if (terms.expiresAtMs > nowMs) return terms;
  invalid(place, "its expiresAtMs is in the past; it counts milliseconds since 1970");
}
