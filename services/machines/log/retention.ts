/** Computes which records of a log its retention deletes. */
import type { Micros } from "../../../core/ids.ts";
import type { Retention } from "../../api.ts";

/** Records that are retained or deleted together. */
export interface Piece {
  /** Offset of its first record. */
  readonly first: number;
  readonly count: number;
  /** Payload bytes of its records. */
  readonly payload: number;
  /** Major of the position of its last record: with merge `ts`, its time. */
  readonly major: number;
}

/** One trim frees at most this many pieces, which is about 1 GiB. */
export const piecesPerTrim = 16_384;

export function sameRetention(a: Retention | null, b: Retention | null): boolean {
  return a?.ageMs === b?.ageMs && a?.bytes === b?.bytes && a?.records === b?.records;
}

/**
 * Returns the first offset to retain. `pieces` covers the whole log, oldest first, and is read only up to the first
 * retained piece. `bytes` is their total payload. A piece is deleted when all of it is beyond a limit; only the
 * record limit can split one.
 */
export function firstKept(
  { pieces, bytes, next }: {
    readonly pieces: Iterable<Piece>;
    readonly bytes: number;
    readonly next: number;
  },
  retention: Retention,
  now: Micros,
): number {
  const oldest = retention.ageMs === undefined ? 0 : now - retention.ageMs * 1_000;
  const enough = retention.bytes ?? Infinity;
  const byRecords = next - (retention.records ?? Infinity);
  let left = bytes;
  let visited = 0;
  for (const { first, count, payload, major } of pieces) {
    if (visited++ === piecesPerTrim) return first;
    left -= payload;
    if (major >= oldest && left < enough && first + count > byRecords) return Math.max(first, byRecords);
  }
  return next;
}
