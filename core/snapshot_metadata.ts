/**
 * Summary of the trimmed part of a group's log: enough to resume after it and to detect duplicate
 * batches. It depends only on the decided log up to its instance, so it is identical on every node, except that earlier
 * releases record no copies of unvoted commands (see group/legacy/copies.ts).
 */
import type { BegunEpoch } from "./epoch.ts";
import type { Ballot, Instance, Origin, Stamp } from "./ids.ts";
import type { Roster } from "./roster.ts";

export interface SnapshotMetadata {
  /**
   * The last instance that it covers. This and all earlier ones are decided. 0 if nothing has been trimmed.
   */
  readonly instance: Instance;
  /** The ballot in which the entry at `instance` was first proposed. */
  readonly ballot: Ballot;
  /** The largest timestamp used up to there. */
  readonly stamp: Stamp;
  /** Slots filled up to there. */
  readonly slots: number;
  /** The newest `start` entries up to there, ascending. */
  readonly started: readonly Started[];
  /**
   * Batches that have occurred up to there, by origin. The least recently seen origin comes first.
   */
  readonly seen: readonly SeenBatches[];
  /** The acceptors of the entries after it; absent in the first epoch. */
  readonly epoch?: BegunEpoch;
  /** The holders of read leases, who must acknowledge the entries after it; absent if there are none. */
  readonly roster?: Roster;
}

export interface Started {
  readonly ballot: Ballot;
  readonly instance: Instance;
}

export interface SeenBatches {
  readonly origin: Origin;
  /** Every sequence number up to here has occurred. */
  readonly upTo: number;
  /** Sequence numbers that have occurred after a gap, ascending. */
  readonly ahead: readonly number[];
}

export const noSnapshotMetadata: SnapshotMetadata = {
  instance: 0,
  ballot: 0,
  stamp: 0,
  slots: 0,
  started: [],
  seen: [],
};

/** Locates positions without reading the log. See `sparseIndexEvery`. */
export interface SparseIndexEntry {
  readonly instance: Instance;
  readonly stamp: Stamp;
  readonly slotBase: number;
}

/**
 * Indices of the batches in one entry that have no effect: duplicates, or `missed` (see
 * multi_group.ts).
 */
export interface Repetition {
  readonly instance: Instance;
  readonly batches: readonly number[];
}
