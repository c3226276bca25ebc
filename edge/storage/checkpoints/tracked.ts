/** Tracks the newest checkpoints of each replica, and how far they allow the logs to be trimmed. */
import type { Resume } from "../../../core/effects.ts";
import type { GroupId, Instance, Millis, NodeId } from "../../../core/ids.ts";
import { groupById, replicates, type Topology } from "../../../core/topology.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import type { Head } from "./blocks.ts";
import { type CheckpointStore, resumeOf, type Stored } from "./store.ts";

/** The newest checkpoint of a replica. */
export interface ReplicaCheckpoint {
  readonly replica: string;
  /** Time since it was written here or installed from a peer, or null if there is none. */
  readonly ageMs: Millis | null;
  readonly bytes: number;
  readonly made: number;
  readonly installed: number;
}

/** A replica and the state of its checkpoints. */
export interface TrackedReplica {
  readonly replica: Replica;
  /** The nodes that have the same replica. */
  readonly members: readonly NodeId[];
  /**
   * The heads of the newest durable checkpoint and of the previous one, which is the fallback if the newest is
   * damaged.
   */
  head: Head | null;
  before: Head | null;
  fileBytes: number;
  /** Bytes of the newest locally written checkpoint that are neither values nor records. */
  otherBytes: number;
  /** When the newest checkpoint was written or installed, and the bytes written to the journal by then. */
  madeAt: Millis;
  bytesBefore: number;
  /** How many bytes were written to the journal between the two checkpoints. */
  spanBytes: number;
  made: number;
  installed: number;
  busy: boolean;
  /** The replica may have another node's state, which `installed` does not count yet. */
  isInstalling?: boolean;
  /** How often all checkpoints were invalidated. This also invalidates one that is being written. */
  invalidations: number;
  /** The earliest time to retry after a failed checkpoint. */
  notBefore: Millis;
  /** Since when the disk has had no space for another checkpoint, or null if it is not known to be full. */
  fullSince: Millis | null;
  /** When the last failure to write one was logged. */
  loggedAt: Millis;
  /** How many data files the replica had filled when the newest checkpoint was made. */
  filled: number;
  /** A peer needs a newer checkpoint. */
  wanted: boolean;
  /** The replica has diverged from what the quorum decided, so no node may resume from its state. */
  isInvalid: boolean;
  /** Part of the replica's state is unreadable, so a peer's state must replace it. */
  isDamaged: boolean;
  /** The newest checkpoint is in an old format, or unusable for a peer. */
  isStale: boolean;
}

export function track(replica: Replica, topology: Topology, now: Millis): TrackedReplica {
  return {
    replica,
    get members() {
      return membersOf(topology, replica.groups);
    },
    head: null,
    before: null,
    fileBytes: 0,
    otherBytes: 0,
    madeAt: now,
    bytesBefore: 0,
    spanBytes: 0,
    made: 0,
    installed: 0,
    busy: false,
    invalidations: 0,
    notBefore: 0,
    fullSince: null,
    loggedAt: -Infinity,
    filled: 0,
    wanted: false,
    isInvalid: false,
    isDamaged: false,
    isStale: false,
  };
}

/**
 * Returns how far each group's log can be trimmed. Every replica of the group keeps the log after the older of its
 * two checkpoints.
 */
export function safeEnds(
  all: readonly TrackedReplica[],
): { readonly group: GroupId; readonly instance: Instance }[] {
  return endsOf(all, ({ before }) => before).map(([group, ends]) => ({
    group,
    instance: Math.min(...ends.map((end) => end?.snapshotMetadata.instance ?? 0)),
  }));
}

/** Whether log is kept only for the older checkpoint: the log between the two, or before the only one. */
export function holdsBack({ head, before }: TrackedReplica): boolean {
  return head !== null && (before === null || !sameEnds(before.groups, head.groups));
}

/** Returns each group's resume point for the replica that is furthest behind, so that its log is not trimmed. */
export function leastEnds(all: readonly TrackedReplica[]): Resume[] {
  const least: Resume[] = [];
  for (const [, ends] of endsOf(all, ({ head }) => head)) {
    if (ends.some((end) => end === undefined)) continue;
    least.push(
      (ends as Resume[]).reduce((a, b) => b.snapshotMetadata.instance < a.snapshotMetadata.instance ? b : a),
    );
  }
  return least;
}

/** Returns, for each group, the resume points of its replicas in the checkpoints that `which` selects. */
function endsOf(
  all: readonly TrackedReplica[],
  which: (tracked: TrackedReplica) => Head | null,
): [GroupId, (Resume | undefined)[]][] {
  const ends = new Map<GroupId, (Resume | undefined)[]>();
  for (const tracked of all) {
    const resumes = which(tracked)?.groups ?? [];
    for (const group of tracked.replica.groups) {
      const known = ends.get(group) ?? [];
      ends.set(group, known);
      known.push(resumeOf(resumes, group));
    }
  }
  return [...ends];
}

/** Whether the groups have no entries between the two, not even entries without commands. */
export function sameEnds(a: readonly Resume[], b: readonly Resume[]): boolean {
  return a.every(({ group, snapshotMetadata }) =>
    resumeOf(b, group)?.snapshotMetadata.instance === snapshotMetadata.instance
  );
}

/** Returns the nodes that replicate all of these groups, and therefore have or are acquiring the same replica. */
function membersOf(topology: Topology, groups: readonly GroupId[]): NodeId[] {
  return topology.nodes.map(({ id }) => id).filter((node) =>
    groups.every((group) => replicates(groupById(topology, group), node))
  );
}

/** Deletes a damaged checkpoint, leaving at most one. The next poll writes a new one, even if nothing has been ordered. */
export async function dropDamaged(
  store: CheckpointStore,
  tracked: TrackedReplica,
  stored: Stored,
  error: unknown,
): Promise<void> {
  const isNewest = store.of(tracked.replica.name)[0] === stored;
  await store.dropDamaged(stored, error);
  const isLast = store.of(tracked.replica.name).length === 0;
  if (isNewest) tracked.head = isLast ? null : tracked.before;
  Object.assign(tracked, { before: null, bytesBefore: -Infinity, spanBytes: Infinity });
}
