/** A node's key: an X25519 key pair, and its public half as text. */
import { fromBase64Url, toBase64Url } from "../../../../services/memory/text.ts";

const keyPrefix = "ck1_";
const keyBytes = 32;

/** 32 bytes each. */
export interface KeyPair {
  readonly publicKey: Uint8Array;
  readonly privateKey: Uint8Array;
}

/** Whether `keys` contains this key. Compares the content, because the key files may have been read again. */
export function holds(keys: readonly KeyPair[], publicKey: Uint8Array): boolean {
  return keys.some((key) => keyText(key.publicKey) === keyText(publicKey));
}

/** The text form of a public key: `ck1_` and 43 characters. */
export function keyText(publicKey: Uint8Array): string {
  return keyPrefix + toBase64Url(publicKey);
}

/** Null if the text is not a public key. */
export function parseKey(text: string): Uint8Array | null {
  const key = text.startsWith(keyPrefix) ? fromBase64Url(text.slice(keyPrefix.length)) : null;
  return key?.byteLength === keyBytes ? key : null;
}
