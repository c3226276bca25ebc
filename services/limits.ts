/**
 * The limits of the services. A request that exceeds one fails with `too-large`, with the limit in its facts.
 */
import { assert } from "../core/assert.ts";

export interface ServiceLimits {
  /** UTF-8 bytes of a key: 2 KiB, and room for the prefix that a protocol adapter adds. */
  readonly keyBytesMax: number;
  /** Bytes of one value, record or message. */
  readonly valueBytesMax: number;
  /** ASCII characters of a content type. */
  readonly typeBytesMax: number;
  /** Records of one append, and their total bytes. */
  readonly batchRecordsMax: number;
  readonly batchBytesMax: number;
  /** Logs of one multi-append; groups of one multicast or stream. */
  readonly logsMax: number;
  readonly groupsMax: number;
  /** Entries or records of one page: the default, and the maximum. */
  readonly pageItems: number;
  readonly pageItemsMax: number;
  /**
   * The same in bytes. At least one entry or record is returned, however large. `pageBytesMax` also limits
   * the reads of a transaction.
   */
  readonly pageBytes: number;
  readonly pageBytesMax: number;
  /** A page of a scan ends after this many bytes, if that is less. */
  readonly scanBytes: number;
  /** Bytes of large reads that begin in one tick. */
  readonly readBytes: number;
  /** The default and the maximum timeout of a call. */
  readonly timeoutMs: number;
  readonly timeoutMsMax: number;
  /** Commands that a delivery stream may buffer for its reader. */
  readonly streamCommands: number;
  /** Their bytes. A command that was requested but has not arrived counts at the maximum size. */
  readonly streamBytes: number;
  /** The most that a move of keys or logs has in flight. */
  readonly moveBytes: number;
  /**
   * Summaries that a command stream may buffer for its reader. Streams that share a merge may be this many
   * events apart.
   */
  readonly summaries: number;
  /** Bytes on disk that one partition's history retains: replaced entries, and the records of the changes. */
  readonly historyBytes: number;
  /** The same for all partitions of a node together. With many partitions, each has an equal share. */
  readonly historiesBytes: number;
  /** The memory of the index of one partition's history. A change takes its key and 35 to 60 bytes. */
  readonly historyIndexBytes: number;
  /** A command whose deletions exceed both that and this in the index ends the history. */
  readonly deletionIndexBytes: number;
  /** The newest messages that a replica retains in its data files for listeners, and their bytes. */
  readonly retainedMessages: number;
  readonly retainedMessageBytes: number;
  /**
   * The size at which a replica's data file is full. With many groups, files are smaller: they total
   * `dataFilesBytes`, but none is below 1 MiB. Nodes with different limits cannot share their files.
   */
  readonly dataFileBytes: number;
  readonly dataFilesBytes: number;
  /**
   * Each group retains this many idempotency keys, and as many positions of duplicate messages. Both are
   * replicated state, so this limit must be the same on every node.
   */
  readonly idempotencyKeys: number;
  /** The memory for the accounts of quotas. Beyond it, idle ones are evicted. */
  readonly quotaBytes: number;
  /** The tombstones of deleted logs in all groups together, before they are swept. */
  readonly tombstonesMax: number;
  /**
   * Multi-group commands that a replica parks until they are decided, and their bytes; as many again may
   * queue behind them. Must be the same on every node.
   */
  readonly parkedCommands: number;
  readonly parkedBytes: number;
  /** The key ranges in the document of the cluster's configuration. Any more are stored apart from it. */
  readonly inlineRangeBytes: number;
  /** Once a group retains this many commit decisions, it is told which of them it may discard. */
  readonly commitsKept: number;
  /** A stream reports a stalled merge after this long, and again at this interval. */
  readonly stalledMs: number;
}

export const defaultServiceLimits: ServiceLimits = {
  keyBytesMax: 2_176,
  valueBytesMax: 1 << 20,
  typeBytesMax: 255,
  batchRecordsMax: 1_000,
  batchBytesMax: 1 << 20,
  logsMax: 64,
  groupsMax: 64,
  pageItems: 1_000,
  pageItemsMax: 10_000,
  pageBytes: 1 << 20,
  pageBytesMax: 16 << 20,
  scanBytes: 16 << 20,
  readBytes: Infinity,
  timeoutMs: 10_000,
  timeoutMsMax: 600_000,
  streamCommands: 64,
  streamBytes: 16 << 20,
  moveBytes: 8 << 20,
  summaries: 1_024,
  historyBytes: 64 << 20,
  historiesBytes: 1 << 30,
  historyIndexBytes: 32 << 20,
  deletionIndexBytes: 2 ** 31,
  retainedMessages: 100_000,
  retainedMessageBytes: 32 << 20,
  dataFileBytes: 16 << 20,
  dataFilesBytes: 128 << 20,
  idempotencyKeys: 100_000,
  quotaBytes: 128 << 20,
  tombstonesMax: 20_000,
  parkedCommands: 10_000,
  parkedBytes: 64 << 20,
  inlineRangeBytes: 2 << 10,
  commitsKept: 256,
  stalledMs: 1_000,
};

/** The bytes after which a page of a scan ends. */
export function scanBytesOf({ pageBytesMax, scanBytes }: ServiceLimits): number {
  return Math.min(pageBytesMax, scanBytes);
}

/** The highest setting of `valueBytesMax`. With its keys, the command must fit the 2 MiB that all releases order. */
export const valueBytesCeiling: number = 1_792 << 10;

/** The limit in the configuration group. It exceeds every setting, so that a full configuration can still be changed. */
export const clusterValueBytesMax: number = 2_040 << 10;

/** For code that does not know the settings of the node, which makes the exact check. */
export const widestServiceLimits: ServiceLimits = {
  ...defaultServiceLimits,
  valueBytesMax: valueBytesCeiling,
  batchBytesMax: valueBytesCeiling,
};

/** Throws an AssertionError naming the relation that does not hold. */
export function checkServiceLimits(limits: ServiceLimits): ServiceLimits {
  // Key lengths and record counts are encoded as u16, and type lengths as u8.
  assert(
    limits.keyBytesMax <= 16_384,
    "Cannot start: several keys of keyBytesMax must fit into a page of the index",
  );
  assert(limits.typeBytesMax <= 255, "Cannot start: typeBytesMax must fit into 8 bits");
  assert(limits.batchRecordsMax <= 65_535, "Cannot start: batchRecordsMax must fit into 16 bits");
  assert(limits.valueBytesMax <= limits.batchBytesMax, "Cannot start: a value must fit into batchBytesMax");
  assert(limits.pageItems <= limits.pageItemsMax, "Cannot start: pageItems must not exceed pageItemsMax");
  assert(limits.pageBytes <= limits.pageBytesMax, "Cannot start: pageBytes must not exceed pageBytesMax");
  assert(limits.streamCommands >= 1, "Cannot start: streamCommands must be at least 1");
  assert(limits.summaries >= 1, "Cannot start: summaries must be at least 1");
  assert(limits.valueBytesMax <= limits.streamBytes, "Cannot start: a value must fit into streamBytes");
  assert(limits.historyBytes >= 1, "Cannot start: historyBytes must be at least 1");
  assert(limits.historiesBytes >= 1, "Cannot start: historiesBytes must be at least 1");
  assert(limits.idempotencyKeys >= 1, "Cannot start: idempotencyKeys must be at least 1");
  return limits;
}

/** How long a write waits for its node's clock to reach the position that its client has seen. */
export const orderWaitMsMax = 1_000;
