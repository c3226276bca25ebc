/**
 * The cursor of a scan: its direction and the last key returned, in base64url, and the position of its listing
 * unless that is live. It is opaque to users and valid on every node.
 */
import { CarillonError } from "../../core/errors.ts";
import { binaryBytes, binaryString } from "../memory/bytes.ts";
import { fromBase64Url, toBase64Url } from "../memory/text.ts";

const forward = "\x01";
const backward = "\x02";

/** `last`: the last key returned, as a binary string. */
export function formatCursor(reverse: boolean, last: string): string {
  return toBase64Url(binaryBytes((reverse ? backward : forward) + last));
}

/** Returns the cursor without its position, and the position. */
export function splitCursor(cursor: string | undefined): [string | undefined, string | undefined] {
  const parts = typeof cursor === "string" ? /^(.*)\.([0-9a-f]{20})$/.exec(cursor) : null;
  return parts === null ? [cursor, undefined] : [parts[1], parts[2]];
}

/**
 * Returns the last key as a binary string. Throws `bad-cursor` unless `formatCursor` wrote this cursor for
 * the same direction.
 */
export function parseCursor(cursor: string, reverse: boolean, keyBytesMax: number): string {
  // Base64 encodes three bytes as four characters. A longer cursor cannot hold a key, so it is not decoded.
  const charactersMax = Math.ceil((keyBytesMax + 1) / 3) * 4;
  const bytes = typeof cursor === "string" && cursor.length <= charactersMax ? fromBase64Url(cursor) : null;
  const text = bytes === null ? "" : binaryString(bytes);
  if (text.length > 1 && text[0] === (reverse ? backward : forward)) return text.slice(1);
  throw new CarillonError(
    "bad-cursor",
    "Cannot continue from this cursor: it does not come from a page of this scan",
  );
}
