/**
 * A point-in-time backup of all keys and logs, taken while writes continue. One replica of each group opens a view of its
 * state at the same position (source.ts), and the views are read afterwards (dispatch/gather/backup.ts).
 */
import type { CallOptions, Entry, Version } from "../api.ts";
import type { BackedUpLog } from "./logs.ts";
import type { Missing } from "./missing.ts";

export interface BackupOptions extends CallOptions {
  /** Omits unreachable groups instead of failing. */
  readonly partial?: boolean;
  /** Makes a part: only these groups are read. Default: all. */
  readonly groups?: readonly string[];
  /** Makes a part: the time of its position, in Unix milliseconds. Parts with the same one form one backup. */
  readonly at?: number;
  /** The file has only this log; see one_log.ts. */
  readonly log?: string;
  /**
   * For a caller that read the configuration before `at`. The replicas then skip the quorum check, which during an election
   * would last until they have passed the position. `graceMs`: how long a group may be without a coordinator.
   */
  readonly scheduled?: { readonly graceMs: number } | undefined;
}

/** What a restore needs to join a part with the others. No part can tell alone where moving data is at the position. */
export interface Part {
  /** The groups whose data it has. */
  readonly groups: readonly string[];
  /** The numbers of the key moves that these groups had not completed as the target. */
  readonly arriving: readonly number[];
  /** The logs that were deleted after a move to these groups. The source may still have a copy. */
  readonly deletedLogs: readonly { readonly name: string; readonly generation: number }[];
}

export interface BackedUpEntry extends Entry {
  /** Only in a part: the group has handed the key over in this move. It is valid only if a part lists that as `arriving`. */
  readonly move?: number;
}

export interface Backup {
  /** The backup contains exactly the commands ordered up to this position. */
  readonly position: Version;
  readonly groups: readonly string[];
  /** Absent if the backup is complete. */
  readonly missing?: Missing;
  readonly part?: Part;
  /** Number of entries. */
  readonly keys: number;
  /** The approximate size of all keys, values and records. */
  readonly bytes: number;
  readonly logCount: number;
  /** Sorted by name. */
  readonly logs: AsyncIterable<BackedUpLog>;
  /** Yields the entries in batches, in no particular order. Each call begins the reading of the backup anew. */
  entries(): AsyncIterable<readonly BackedUpEntry[]>;
  /** Must always be called: until then, obsolete data files cannot be deleted. */
  close(): void;
}
