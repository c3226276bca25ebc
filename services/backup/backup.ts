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
}

export interface Backup {
  /** The backup contains exactly the commands ordered up to this position. */
  readonly position: Version;
  readonly groups: readonly string[];
  /** Absent if the backup is complete. */
  readonly missing?: Missing;
  /** Number of entries. */
  readonly keys: number;
  /** The approximate size of all keys, values and records. */
  readonly bytes: number;
  /** Sorted by name. */
  readonly logs: readonly BackedUpLog[];
  /** Yields the entries in batches, in no particular order. */
  entries(): AsyncIterable<readonly Entry[]>;
  /** Must always be called: until then, obsolete data files cannot be deleted. */
  close(): void;
}
