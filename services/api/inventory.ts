/** What a prefix stores, and which queues there are. */
import type { Schedule } from "./jobs.ts";
import type { ConsumerInfo } from "./queue.ts";
import type { Quota } from "./quota.ts";

/** Methods of the handle that `open` returns, besides those of `Carillon`. */
export interface Inventory {
  /**
   * Measures the keys and logs that begin with `prefix`. It needs the right `read` on these keys, and asks only the groups
   * that have some of them. The result is not a snapshot.
   */
  usage(prefix: string, options?: UsageOptions): Promise<Usage>;
  /**
   * Lists the largest prefixes that match a pattern, in which `*` stands for one segment. It needs the right `read` on the
   * keys before the first `*`. It needs no quorum, so its figures may be stale.
   */
  largest(pattern: string, options?: LargestOptions): Promise<Largest>;
  /** Lists one page of the consumers of all logs that the caller may read. */
  queues(options?: QueuesOptions): Promise<QueuePage>;
}

export interface InventoryOptions {
  readonly signal?: AbortSignal | undefined;
  /** Default 10 000, and 60 000 for `largest`. A list waits half as long for each group. */
  readonly timeoutMs?: number | undefined;
}

export interface UsageOptions extends InventoryOptions {
  /** Reads the nearest replicas, which needs no quorum and may be stale. */
  readonly local?: boolean | undefined;
}

/** What a quota can limit. */
export interface Amounts {
  readonly keys: number;
  /** Of current entries and retained records, in one replica. */
  readonly bytes: number;
  /** The estimated memory of keys, logs and queues in one replica, in bytes. */
  readonly keyMemory: number;
  readonly logs: number;
  /** The separate parts into which placement has divided the prefix. */
  readonly ranges: number;
}

export interface RegionUsage extends Amounts {
  /** That of a group's policy, or else of its preferred coordinator. */
  readonly region: string;
}

/** The sum of all regions. */
export interface Usage extends Amounts {
  readonly prefix: string;
  readonly regions: readonly RegionUsage[];
  /** The limits of exactly this prefix, which apply in each region. Null if it has none. */
  readonly quota: Quota | null;
  /** The figures leave out logs, because no grant of the caller covers the logs with this prefix. */
  readonly omitsLogs?: true;
}

export interface LargestOptions extends InventoryOptions {
  /** Default `bytes`. */
  readonly by?: "keys" | "bytes" | "keyMemory" | "logs" | undefined;
  /** Default 20, at most 1 000. */
  readonly limit?: number | undefined;
  /** Counts only the groups that the node of this name replicates. */
  readonly storedAt?: string | undefined;
}

export interface Largest {
  /** The largest first. */
  readonly prefixes: readonly Usage[];
  /** The groups that did not respond, and whose data is not counted. */
  readonly unavailable: readonly string[];
}

export interface QueuesOptions extends InventoryOptions {
  /** Only the logs whose names begin with this. */
  readonly prefix?: string | undefined;
  /** Also lists the schedules of the logs. They count towards `limit`. */
  readonly schedules?: boolean | undefined;
  /** A page ends with the log with which it has this many consumers. Default 1 000, at most 10 000. */
  readonly limit?: number | undefined;
  /** The `cursor` of the previous page. */
  readonly cursor?: string | undefined;
}

export interface ListedConsumer extends ConsumerInfo {
  /** The group that orders its log. */
  readonly group: string;
}

export interface ListedSchedule extends Schedule {
  readonly log: string;
}

export interface QueuePage {
  /** Sorted by log, and then by name. */
  readonly consumers: readonly ListedConsumer[];
  /** Present with the option `schedules`. Sorted like the consumers. */
  readonly schedules?: readonly ListedSchedule[];
  /** Null on the last page. An earlier one may be empty, if there are many logs without consumers. */
  readonly cursor: string | null;
  /** The groups that did not respond, and whose queues are missing. */
  readonly unavailable: readonly string[];
  /**
   * Present if no quorum has confirmed the node's list of logs in time, or if a log is blocked. Recently created logs, or the
   * latest writes to that log, may then be missing.
   */
  readonly unconfirmed?: true;
}
