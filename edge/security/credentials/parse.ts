/** Validates credentials from requests, exports and configuration files. Throws `bad-request` or `too-large`. */
import { parse, unchecked } from "../../util/schema.ts";
import { type Fields, invalid, listUpTo, shown } from "./fields.ts";
import { Credential, credentialName } from "./record.ts";

export const credentialsMax = 1_000;
/** An import. The stored credentials have at most 1 MiB, and a file of them may be indented. */
export const credentialsBodyBytesMax = 4 << 20;

export function parseName(name: unknown): string {
  return parse(credentialName, name, "this name for a credential");
}

export function parseCredentials(value: unknown): readonly Credential[] {
  const credentials = parse(listUpTo(credentialsMax, unchecked("unknown")), value, "these credentials").map(
    parseCredential,
  );
  checkDistinct(credentials);
  return credentials;
}

export function checkDistinct(credentials: readonly Credential[]): void {
  const names = new Set<string>();
  const hashes = new Map<string, string>();
  const audiences = new Map<string, string>();
  for (const { name, hash, issuer } of credentials) {
    if (names.has(name)) invalid(`credential "${name}"`, "it is listed twice");
    names.add(name);
    if (issuer !== undefined) {
      const claims = JSON.stringify([issuer.iss, issuer.aud]);
      const other = audiences.get(claims);
      if (other !== undefined) {
        invalid(`credentials "${other}" and "${name}"`, "they have the same iss and aud");
      }
      audiences.set(claims, name);
      continue;
    }
    if (hashes.has(hash)) invalid(`credential "${name}"`, `it has the same token as "${hashes.get(hash)}"`);
    hashes.set(hash, name);
  }
}

export function parseCredential(value: unknown): Credential {
  const given = (value as Fields | null)?.name;
  const place = given === undefined ? "this credential" : `credential ${shown(parseName(given))}`;
  return parse(Credential, value, place);
}
