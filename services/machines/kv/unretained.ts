/** Refuses a read at a position whose state a group has lost, erased or evicted, and says which of these it is. */
import { comparePositions, formatPosition, latest, type Position } from "../../../core/position.ts";
import type { KeyRange } from "../keys.ts";
import { compactedError, erasedError } from "./historical_entries.ts";
import type { History } from "./history.ts";
import { type Losses, lostError } from "./losses.ts";

export interface PastRead {
  readonly at: Position;
  readonly ranges: readonly KeyRange[];
  /** No history may be lost up to here. Default: `at`. */
  readonly until?: Position;
  /** The changes after this are needed. Default: `at`. */
  readonly since?: Position;
  /** Some of the keys arrived at this position, and the read does not trace their former owners. */
  readonly arrival?: Position;
}

/** Throws `compacted`. */
export function refuseUnretained(
  { history, losses }: { readonly history: History; readonly losses: Losses },
  { at, ranges, until = at, since = at, arrival = history.oldest }: PastRead,
): void {
  const oldest = ranges.map((range) => history.retainedAfter(range)).reduce(latest, arrival);
  const loss = losses.between(at, until);
  if (loss !== undefined) throw lostError(`read at position ${formatPosition(at)}`, loss, oldest);
  const { erased } = history.changes;
  if (ranges.some((range) => comparePositions(erased.through(range), at) > 0)) {
    throw (ranges.some((range) => erased.isPurgedAfter(range, at)) ? erasedError : compactedError)(
      at,
      oldest,
    );
  }
  if (comparePositions(oldest, since) > 0) {
    throw compactedError(at, oldest, comparePositions(oldest, history.oldest) > 0);
  }
}
