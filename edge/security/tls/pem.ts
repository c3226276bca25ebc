/** Reads and writes PEM, and explains why a text is not the certificate or key that was expected. */
import type { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { toBase64 } from "../../../services/memory/text.ts";

export interface PemBlock {
  /** Such as `CERTIFICATE`. */
  readonly label: string;
  readonly bytes: Uint8Array<ArrayBuffer>;
}

export function pemOf({ label, bytes }: PemBlock): string {
  const base64 = toBase64(bytes);
  return `-----BEGIN ${label}-----\n${base64.replace(/.{1,64}/g, "$&\n")}-----END ${label}-----\n`;
}

/** Whether a setting holds PEM instead of a path. It errs towards PEM, because paths are printed and keys must not be. */
export function isPemText(value: string): boolean {
  return /-----BEGIN|\n|^LS0tLS1CRUdJTi|^M[A-Za-z0-9+/]{100}/.test(value);
}

/** `what` names the source, such as `tls.cert node.crt`. */
export function unusable(what: string, why: string, cause?: unknown): CarillonError {
  return errorFrom("config", { subject: what, action: `use ${what}`, text: why }, { cause });
}

/** All certificates of the text, in order; at least one. Throws `config`. */
export function certificatesIn(text: string, what: string): PemBlock[] {
  const blocks = blocksIn(text, what);
  const certificates = blocks.filter(({ label }) => label === "CERTIFICATE");
  if (certificates.length > 0) return certificates;
  throw unusable(what, `it contains ${contents(blocks)} and no certificate${swapped(blocks.some(isKey))}`);
}

/** The private key of the text. Throws `config`. */
export function privateKeyIn(text: string, what: string): PemBlock {
  if (/BEGIN ENCRYPTED PRIVATE KEY|Proc-Type: *4,ENCRYPTED/.test(text)) {
    throw unusable(what, "the key is encrypted; decrypt it with: openssl pkey -in FILE -out plain.key");
  }
  const blocks = blocksIn(text, what);
  const key = blocks.find(isKey);
  if (key !== undefined) return key;
  const hasCertificate = blocks.some(({ label }) => label === "CERTIFICATE");
  throw unusable(what, `it contains ${contents(blocks)} and no TLS private key${swapped(hasCertificate)}`);
}

const isKey = ({ label }: PemBlock): boolean => /^(RSA |EC )?PRIVATE KEY$/.test(label);
const swapped = (isLikely: boolean): string => isLikely ? "; are the certificate and the key swapped?" : "";
const contents = (blocks: readonly PemBlock[]): string => `a block "${blocks[0]!.label}"`;

/** Ignores text between blocks, line ends and indentation. */
function blocksIn(text: string, what: string): PemBlock[] {
  const blocks = text.split("-----BEGIN ").slice(1).map((part): PemBlock => {
    const [, label, body] = /^([A-Z0-9 ]{1,40})-----([^-]*)-----END \1-----/.exec(part) ?? [];
    if (label === undefined || body === undefined) throw unusable(what, "a PEM block is cut off or damaged");
    try {
      // Secret stores and variables often hold line breaks as a backslash and an n.
      return { label, bytes: Uint8Array.fromBase64(body.replace(/\s|\\[rn]/g, "")) };
    } catch (error) {
      throw unusable(what, `its block "${label}" is not valid base64`, error);
    }
  });
  if (blocks.length > 0) return blocks;
  if (text.trim() === "") throw unusable(what, "it is empty");
  throw unusable(
    what,
    'it is not PEM: no line begins with "-----BEGIN"; if it is base64, decode it with: base64 -d',
  );
}
