/** Merges pages of one scan that have different keys, such as those of groups whose ranges alternate. */
import type { Stored } from "../machines/kv/outcome.ts";
import { formatCursor } from "./cursor.ts";

export interface Entries {
  readonly entries: Stored[];
  /** Null if there are no more. */
  readonly cursor: string | null;
}

export interface PageLimits {
  readonly reverse: boolean;
  readonly limit: number;
  readonly bytes: number;
}

/** The result ends where either page has a cursor, since the entries after that are unknown. */
export function mergedPage(a: Entries, b: Entries, { reverse, limit, bytes }: PageLimits): Entries {
  const entries: Stored[] = [];
  for (let [i, j] = [0, 0];;) {
    const [x, y] = [a.entries[i], b.entries[j]];
    const isCut = x === undefined && a.cursor !== null || y === undefined && b.cursor !== null;
    if (!isCut && x === undefined && y === undefined) return { entries, cursor: null };
    if (isCut || entries.length === limit || bytes <= 0) {
      return { entries, cursor: formatCursor(reverse, entries.at(-1)!.key) };
    }
    const next = y === undefined || x !== undefined && x.key < y.key !== reverse
      ? a.entries[i++]!
      : b.entries[j++]!;
    entries.push(next);
    bytes -= bytesOf(next);
  }
}

export function bytesOf({ key, bytes }: Stored): number {
  return key.length + bytes.byteLength;
}
