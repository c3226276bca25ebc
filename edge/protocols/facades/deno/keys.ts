/** Where a database keeps its keys: under `deno/NAME/`, followed by the client's own encoding, which sorts correctly. */
import { CarillonError } from "../../../../core/errors.ts";
import { badRequest, quote } from "../../../formats/problems.ts";
import { joined } from "../../../util/text.ts";

/** Deno's limit. A bound of a range may have one byte more. */
const denoKeyBytesMax = 2_048;
/** In an encoded key, a string part begins with this byte and ends with 0. */
export const stringTag = 2;

/** Throws `bad-request`. */
export function databasePrefix(name: string): string {
  if (/^[\w.-]{1,63}$/.test(name)) return `deno/${name}/`;
  throw badRequest(
    `Cannot use ${quote(name)} as a database name: it must be 1 to 63 letters, digits, _, . or -`,
  );
}

/** `extra`: bytes allowed beyond the limit of a key. Throws `too-large`. */
export function storedKey(prefix: Uint8Array, key: Uint8Array, extra = 0): Uint8Array {
  checkCount(key.length, denoKeyBytesMax + extra, "bytes in a key");
  return joined([prefix, key]);
}

/** The stored keys of `DATABASE/PART/…`: those whose first parts are these strings. */
export function storedRange(path: string): { readonly from: string; readonly to: string } {
  const [name, ...parts] = path.replace(/\/$/, "").split("/");
  const prefix = databasePrefix(name!);
  if (parts.length === 0) return { from: prefix, to: `${prefix.slice(0, -1)}0` };
  const from = prefix + parts.map((part) => String.fromCharCode(stringTag) + part).join("\0");
  return { from, to: `${from}\x01` };
}

/** Throws `too-large`. */
export function checkCount(count: number, limit: number, things: string): void {
  if (count <= limit) return;
  throw new CarillonError("too-large", `Cannot accept ${count} ${things}: at most ${limit} are allowed`, {
    facts: { limit },
  });
}
