/** Converts between key prefixes and the ranges of text that groups own. */
import type { KeyRange } from "../../../core/topology.ts";

const codePointMax = 0x10ffff;

/** The keys that begin with `prefix`. UTF-8 sorts like code points, so the range ends at the next code point. */
export function prefixRange(prefix: string): KeyRange {
  const points = [...prefix].map((character) => character.codePointAt(0)!);
  while (points.at(-1) === codePointMax) points.pop();
  const last = points.pop();
  if (last === undefined) return { from: prefix, to: null };
  // Surrogates have no UTF-8 form.
  return { from: prefix, to: String.fromCodePoint(...points, last === 0xd7ff ? 0xe000 : last + 1) };
}

/** Null unless the range is exactly the keys with one prefix. */
export function prefixOf({ from, to }: KeyRange): string | null {
  return prefixRange(from).to === to ? from : null;
}
