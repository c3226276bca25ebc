/** Bytes as text: as UTF-8, as a binary string (one character per byte), as hexadecimal digits, and as base64. */
import { binaryBytes, binaryString } from "./bytes.ts";

const encoder: TextEncoder = new TextEncoder();
// A byte-order mark is text like any other: without it, two different byte strings would give the same text.
const decoder: TextDecoder = new TextDecoder("utf-8", { ignoreBOM: true });
const strictDecoder: TextDecoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
// deno-lint-ignore no-control-regex
const ascii = /^[\x00-\x7f]*$/;

/** The UTF-8 bytes of a text as a binary string. */
export function textBinary(text: string): string {
  return ascii.test(text) ? text : binaryString(encoder.encode(text));
}

/** For display: invalid UTF-8 becomes replacement characters. */
export function binaryText(binary: string): string {
  return ascii.test(binary) ? binary : decoder.decode(binaryBytes(binary));
}

/** A key that is text, or the base64url of one that is not. */
export type NamedKey = { readonly key: string } | { readonly key64: string };

export function namedKey(binary: string): NamedKey {
  if (ascii.test(binary)) return { key: binary };
  const bytes = binaryBytes(binary);
  const key = utf8OrNull(bytes);
  return key === null ? { key64: toBase64Url(bytes) } : { key };
}

/** Null if the bytes are not UTF-8. */
export function utf8OrNull(bytes: Uint8Array): string | null {
  try {
    return strictDecoder.decode(bytes);
  } catch {
    return null;
  }
}

export function toHex(bytes: Uint8Array): string {
  return bytes.toHex();
}

export function toBase64(bytes: Uint8Array): string {
  return bytes.toBase64();
}

/** Without padding: fits in headers, file names and addresses. */
export function toBase64Url(bytes: Uint8Array): string {
  return bytes.toBase64({ alphabet: "base64url", omitPadding: true });
}

/** Lenient: accepts either alphabet, with or without padding. Null for anything else. */
export function fromBase64(text: string): Uint8Array | null {
  const digits = text.replace(/==?$/, "");
  if (digits.length % 4 === 1 || /[^\w+/-]/.test(digits)) return null;
  return Uint8Array.fromBase64(digits.replaceAll("-", "+").replaceAll("_", "/"));
}

/** Only what `toBase64Url` writes, so that each value has one spelling. Null for anything else. */
export function fromBase64Url(text: string): Uint8Array | null {
  const bytes = fromBase64(text);
  return bytes !== null && toBase64Url(bytes) === text ? bytes : null;
}
