/** Generates and hashes tokens. A token has 256 random bits, so a fast hash without a salt is enough. */
import { toBase64Url, toHex } from "../../../services/memory/text.ts";
import { cryptography } from "../../runtime/cryptography.ts";
import { parseCredential } from "./parse.ts";
import type { CredentialTerms, TokenCredential } from "./record.ts";

const utf8 = new TextEncoder();

/** The prefix lets secret scanners find leaked tokens, and nodes refuse other text without asking a quorum. */
export function isGenerated(token: string): boolean {
  return /^ct1_[\w-]{43}$/.test(token);
}

export function sha256(text: string): Uint8Array {
  return cryptography.sha256(utf8.encode(text));
}

export function hashOf(token: string): string {
  return `sha256:${toHex(sha256(token))}`;
}

/** A new token, and the credential that accepts it. Throws `bad-request` or `too-large`. */
export function newToken(
  name: string,
  terms: CredentialTerms,
  entropy: () => number,
): { readonly token: string; readonly credential: TokenCredential } {
  const token = `ct1_${toBase64Url(new Uint8Array(Uint32Array.from({ length: 8 }, entropy).buffer))}`;
  return { token, credential: parseCredential({ ...terms, name, hash: hashOf(token) }) as TokenCredential };
}
