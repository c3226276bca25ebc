/**
 * Every bound of the core, and the relations between them. The simulator shrinks them to reach edge
 * cases.
 */
import { assert } from "./assert.ts";

export interface Limits {
  /** Entries in flight per group, and their bytes. */
  readonly windowEntries: number;
  readonly windowBytes: number;
  /**
   * Size of a full entry: no more batches are added to it. A larger batch gets an entry of its own. Larger entries need fewer
   * votes and records, but under load their first command waits until the last has crossed each link.
   */
  readonly entryBytes: number;
  readonly entryCommands: number;
  /**
   * While other entries are in flight, commands accumulate for the next one for at most this long.
   */
  readonly gatherMs: number;
  /** Size at which a proposer closes a batch. */
  readonly batchBytes: number;
  readonly batchCommands: number;
  /** The largest payload of one command. */
  readonly payloadBytesMax: number;
  /** Undecided commands one proposer may have in one group before it refuses more. */
  readonly pendingBytes: number;
  readonly pendingCommands: number;
  /**
   * Suffix of the log kept in memory per group: at most this many bytes, in at most this many entries. Older
   * entries are read back from the journal.
   */
  readonly suffixBytes: number;
  readonly suffixEntries: number;
  /** The bytes of these suffixes in all groups of a node together. With many groups, each has an equal share. */
  readonly suffixesBytes: number;
  /** The size of a chunk: the most that one `entries` message or read returns. */
  readonly fetchBytes: number;
  /**
   * One in this many instances gets a sparse index entry, and so does the first after this many
   * bytes of all groups together. Positions are looked up in the index, and a busy log is trimmed
   * only to an indexed instance.
   */
  readonly sparseIndexEvery: number;
  readonly sparseIndexBytes: number;
  /**
   * Newest entries kept per group although no replica needs them, for nodes and readers that were away for a
   * while. They are kept only until the journal has grown by four times as much, because all groups
   * share it.
   */
  readonly retainBytes: number;
  /**
   * At most this many entries are retained: small ones that arrive alone take a disk sector each,
   * and startup reads them all.
   */
  readonly retainEntries: number;
  /** Bytes of entries kept for a node that is receiving a checkpoint and will then fetch them. */
  readonly holdBytes: number;
  /** From this size on, a log is trimmed without the checkpoints of replicas that cannot be reached. */
  readonly strandedBytes: number;
  /** Out-of-order entries per group that an acceptor buffers until the gap is closed, and their bytes. */
  readonly aheadEntries: number;
  readonly aheadBytes: number;
  /**
   * Heartbeat interval while a merge may be waiting, and while idle. Without a merge, an active
   * node uses four times the first.
   */
  readonly heartbeatMs: number;
  readonly heartbeatIdleMs: number;
  /** How long a healthy node may be busy: heartbeats that are late by this much raise no suspicion. */
  readonly stallMs: number;
  /** How long after the last command a node still counts as active. */
  readonly activeMs: number;
  /** An acceptor rejects other candidates for this long after a message from the coordinator. */
  readonly leaseMs: number;
  /** Election back-off: this long per preferred acceptor, plus up to this much jitter. */
  readonly electionMs: number;
  /** A proposer sends undecided batches again after this long. Fetches and asks are repeated likewise. */
  readonly resendMs: number;
  /**
   * The clock ceiling is written this far ahead of the wall clock, a quarter as far while the node is in use. It is renewed
   * when half of that is left.
   */
  readonly clockAheadMicros: number;
}

export const defaultLimits: Limits = {
  windowEntries: 256,
  windowBytes: 8 << 20,
  entryBytes: 256 << 10,
  entryCommands: 1_024,
  gatherMs: 4,
  batchBytes: 256 << 10,
  batchCommands: 1_024,
  payloadBytesMax: 2 << 20,
  pendingBytes: 32 << 20,
  pendingCommands: 65_536,
  suffixBytes: 8 << 20,
  suffixEntries: 8_192,
  suffixesBytes: 128 << 20,
  fetchBytes: 1 << 20,
  sparseIndexEvery: 256,
  sparseIndexBytes: 4 << 20,
  retainBytes: 32 << 20,
  retainEntries: 8_192,
  holdBytes: 192 << 20,
  strandedBytes: 16 << 20,
  aheadEntries: 512,
  aheadBytes: 128 << 20,
  heartbeatMs: 10,
  heartbeatIdleMs: 250,
  stallMs: 150,
  activeMs: 250,
  leaseMs: 1_000,
  electionMs: 60,
  resendMs: 300,
  clockAheadMicros: 4_000_000,
};

/** The limits of each group of a node with this many groups. */
export function sharedLimits(limits: Limits, groups: number): Limits {
  return {
    ...limits,
    suffixBytes: Math.min(limits.suffixBytes, Math.ceil(limits.suffixesBytes / Math.max(1, groups))),
  };
}

/** Throws an AssertionError naming the relation that does not hold. */
export function checkLimits(limits: Limits): Limits {
  assert(limits.windowEntries >= 1, "Cannot start: windowEntries must be at least 1");
  assert(limits.entryBytes <= limits.windowBytes, "Cannot start: an entry must fit into windowBytes");
  assert(
    limits.heartbeatMs <= limits.heartbeatIdleMs,
    "Cannot start: heartbeatMs must not exceed heartbeatIdleMs",
  );
  // Three heartbeats may be lost before an idle coordinator is suspected.
  assert(
    limits.heartbeatIdleMs * 3 <= limits.leaseMs,
    "Cannot start: leaseMs must outlast three idle heartbeats",
  );
  assert(limits.payloadBytesMax <= limits.pendingBytes, "Cannot start: a payload must fit into pendingBytes");
  assert(limits.sparseIndexEvery >= 2, "Cannot start: sparseIndexEvery must be at least 2");
  assert(limits.aheadEntries >= limits.windowEntries, "Cannot start: aheadEntries must hold a window");
  return limits;
}
