/** Keys and key ranges as the fields of a document. Keys are binary strings. */
import type { KeyRange } from "../../services/machines/keys.ts";
import { namedKey } from "../../services/memory/text.ts";

export function boundsData({ from, to }: KeyRange): Record<string, string> {
  return { ...keyed("start", from), ...to !== null && keyed("end", to) };
}

/** A key that is not UTF-8 is sent as base64url. */
export function keyed(name: string, binary: string): Record<string, string> {
  const named = namedKey(binary);
  return "key" in named ? { [name]: named.key } : { [`${name}64`]: named.key64 };
}
