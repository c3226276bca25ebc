/**
 * A join token is a key pair that identifies a node until its static key is known. The node gets the private
 * key, as text in a file. The cluster configuration lists the public key and its expiry time. Error messages
 * never contain a token.
 */
import { CarillonError } from "../../../../core/errors.ts";
import type { Micros } from "../../../../core/ids.ts";
import type { Cryptography } from "../../../runtime.ts";
import { unixMillis } from "../../../runtime.ts";
import { fromBase64Url, toBase64Url } from "../../../../services/memory/text.ts";
import type { KeyPair } from "../keys/key.ts";
import type { JoinListing } from "../keys/joins.ts";
import type { KeySource } from "../keys/key_file.ts";
import { newKeyPair } from "../keys/node_key.ts";

const marker = "carillon-join-1";
const listingPrefix = "cj1_";
const keyBytes = 32;
const minuteMs = 60_000;

/** Null if the text is not a listing. */
export function parseJoin(text: string): JoinListing | null {
  const bytes = text.startsWith(listingPrefix) ? fromBase64Url(text.slice(listingPrefix.length)) : null;
  if (bytes?.byteLength !== keyBytes + 4) return null;
  const minutes = new DataView(bytes.buffer, bytes.byteOffset).getUint32(keyBytes);
  return { text, publicKey: bytes.slice(0, keyBytes), expiresAt: minutes * minuteMs };
}

/** Whether the token no longer permits a join handshake. */
export function isExpired({ expiresAt }: JoinListing, wall: Micros): boolean {
  return unixMillis(wall) >= expiresAt;
}

/** A new token, valid until `expiresAt` (milliseconds since 1970), rounded up to a whole minute. */
export function newToken(
  source: KeySource,
  expiresAt: number,
): { readonly token: string; readonly listing: JoinListing } {
  const { privateKey, publicKey } = newKeyPair(source.cryptography, () => source.entropy());
  const bytes = new Uint8Array(keyBytes + 4);
  bytes.set(publicKey);
  new DataView(bytes.buffer).setUint32(keyBytes, Math.ceil(expiresAt / minuteMs));
  return {
    token: `${marker} ${toBase64Url(privateKey)}`,
    listing: parseJoin(listingPrefix + toBase64Url(bytes))!,
  };
}

/**
 * Reads the token from a text that may also have comments and empty lines. `place` is for error messages.
 * Throws CarillonError `config`.
 */
export function parseToken(text: string, place: string, cryptography: Cryptography): KeyPair {
  const lines = text.split(/\r?\n/).map((line) => line.trim()).filter((line) =>
    line !== "" && !line.startsWith("#")
  );
  const [line, ...more] = lines;
  if (line === undefined) refuse(place, "there is none");
  if (more.length > 0) refuse(place, `there are ${lines.length} lines, but a token is a single line`);
  const [word, encoded, ...rest] = line.split(/\s+/);
  if (line.includes(listingPrefix)) {
    refuse(place, "that is the listing for the cluster configuration; the token is the other line");
  }
  if (word !== marker) refuse(place, `a token is "${marker}" and a key`);
  const privateKey = encoded === undefined || rest.length > 0 ? null : fromBase64Url(encoded);
  if (privateKey?.byteLength !== keyBytes) {
    refuse(place, `"${marker}" must be followed by ${keyBytes} bytes in base64url, 43 characters`);
  }
  return { privateKey, publicKey: cryptography.publicKey(privateKey) };
}

function refuse(place: string, state: string): never {
  throw new CarillonError("config", `Cannot read a join token from ${place}: ${state}`);
}
