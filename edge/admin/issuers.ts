/** `createIssuer`: builds an issuer's credential in the caller's process, so that a private key never leaves it. */
import { durationMsMax } from "../../services/call/duration.ts";
import { fieldsOf, integerOf, invalid, listOf } from "../credentials/fields.ts";
import { discoveryUrl, issuerFields, issuerKeysMax } from "../credentials/issuer.ts";
import { readPublicKeys } from "../credentials/key_files.ts";
import { parseCredential, parseName, termFields } from "../credentials/parse.ts";
import { asymmetricAlgorithms } from "../credentials/public_key.ts";
import type { IssuerCredential } from "../credentials/record.ts";
import type { CredentialChanges, IssuerOptions, IssuerTerms } from "./api.ts";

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
  const fields = fieldsOf(given, [...issuerFields, ...termFields, "validMs"], place);
  const { iss, aud, jwks, keys, algorithms, maxLifetimeMs, validMs, ...rest } = fields;
  const terms: Record<string, unknown> = rest;
  if (validMs !== undefined) {
    if (terms.expiresAtMs !== undefined) invalid(place, "it has both validMs and expiresAtMs");
    terms.expiresAtMs = nowMs + integerOf(validMs, 1, durationMsMax, `${place}, validMs`);
  } else if (typeof terms.expiresAtMs === "number" && terms.expiresAtMs <= nowMs) {
    invalid(place, "its expiresAtMs is in the past; it counts milliseconds since 1970");
  }
  const read = keys === undefined ? undefined : await Promise.all(
    listOf(keys, issuerKeysMax, `${place}, keys`).map((key, at) =>
      readPublicKeys(key, `${place}, keys[${at}]`)
    ),
  );
  const issuer = {
    iss,
    aud,
    algorithms: algorithms ?? asymmetricAlgorithms,
    maxLifetimeMs: maxLifetimeMs ?? defaultLifetimeMs,
    jwks: jwks === undefined && keys === undefined ? discoveryUrl(iss) : jwks,
    keys: read?.flat(),
  };
  return parseCredential({ name, issuer, ...terms }) as IssuerCredential;
}
