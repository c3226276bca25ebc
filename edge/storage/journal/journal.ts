/**
 * The write-ahead log of a node, shared by all its groups. It uses group commit: the next batch fills while one is
 * written, and a batch costs one write and one sync regardless of its records and groups.
 */
import type { JournalRecord } from "../../../core/effects.ts";
import type { Entry } from "../../../core/entry.ts";
import type { GroupId, Instance } from "../../../core/ids.ts";
import type { Damage } from "./damage.ts";
import type { JournalStats } from "./stats.ts";

export interface Recovery {
  /** A random number that identifies the journal, also after a move. Absent without a disk. */
  readonly journal?: number;
  readonly records: number;
  /** An incomplete write of the previous process. It has been truncated. */
  readonly torn: { readonly file: string; readonly offset: number; readonly bytes: number } | null;
  /** The directory was empty. */
  readonly fresh: boolean;
  /**
   * Records that this node acknowledged may be missing. The node does not vote until the other acceptors have
   * responded (docs/design/recovery.md), and then calls `rejoined`.
   */
  readonly rejoining: boolean;
  /**
   * Earlier records of this node were damaged, or newer ones may exist elsewhere. The node is therefore not new,
   * even if the journal is empty.
   */
  readonly lost: boolean;
  /** The end of the journal was unreadable, and may have been acknowledged. The node rejoins, and keeps its logs. */
  readonly truncated?: true;
  /** Unreadable locations whose records were dropped. */
  readonly damage: readonly Damage[];
  /** Damaged files that were rewritten without loss. Absent if there are none. */
  readonly repaired?: readonly string[];
}

export interface Journal {
  /**
   * Calls `each` for every record since the latest rebase, oldest first, in bounded memory. Call this once, before
   * the first append. Throws CarillonError `corrupt`, with file and offset, if durable data is unreadable.
   */
  recover(each: (record: JournalRecord) => void): Promise<Recovery>;
  /**
   * Quarantines the damaged files and starts an empty journal in the rejoining state. Call this after `recover`
   * threw `corrupt`, and only if peers hold the same records. `each` may have received records before the error, so
   * continue with a new core.
   */
  quarantine(): Promise<Recovery>;
  /** Records that the node has rejoined, so the next start need not wait for its peers. Durable when it resolves. */
  rejoined(): Promise<void>;
  /** Makes releases below this command level refuse the directory. Durable when it resolves. */
  markLevel(level: number): Promise<void>;
  /** The level that has been marked, or 0. Valid after `recover`. */
  readonly level: number;
  /** Stores the id of the cluster. */
  markCluster(id: string): Promise<void>;
  readonly clusterId?: string | undefined;
  /**
   * Appends the records in order. `done` is called once: when they are durable (`sync`), when they are written
   * (`async`), or synchronously (`memory`). After an error nothing more is written, and every `done` receives that
   * error.
   */
  append(records: readonly JournalRecord[], done: (error: Error | null) => void): void;
  /**
   * Resolves when all appended records are durable. It does not wait for a full disk, since the caller may be about to
   * free space.
   */
  sync(): Promise<void>;
  /** Resolves when the records whose `done` has been called are durable, also on a full disk. */
  syncWritten(): Promise<void>;
  /**
   * Compacts the journal by restarting it with these records: one `base` per group, and a ceiling. They must
   * summarize all records appended before the call. Appends may continue immediately. `done` is called once the
   * next recovery would start here; after an earlier crash, recovery starts at the previous bases.
   */
  rebase(records: readonly JournalRecord[], done: (error: Error | null) => void): void;
  /** Calls `rebase` when it would not block writes. Calls made while one is pending are ignored. */
  whenRebaseFits(rebase: () => void): void;
  /** No existing segment will be recycled, so their contents are gone once they are released. Returns the number of the last. */
  retire(): number;
  /** Drops the group's entries up to `upTo`. They become unreadable immediately, and their space is freed later. */
  trim(group: GroupId, upTo: Instance): void;
  /** Returns the oldest readable instance, or the next one to be appended if there is none. */
  oldest(group: GroupId): Instance;
  /**
   * Reads consecutive entries of the group's current log, starting at `from`: up to `bytesMax`, but at least one if
   * it exists. Stops before an unreadable entry. If that is the first, the result is empty and `onDamage` is
   * called.
   */
  read(group: GroupId, from: Instance, to: Instance, bytesMax: number): Promise<Entry[]>;
  /** Reserves this much additional space, which the store uses when the disk is full. */
  reserve(bytes: number): void;
  /** Resolves once the reserve exists, or has not fitted. No file of the store may take its space first. */
  afterReserve(): Promise<void>;
  /** Releases part of the reserve after a write of the store found the disk full. Returns false if none is left. */
  makeRoom(): Promise<boolean>;
  /** Appends are blocked because the disk is full and the reserve is exhausted. */
  readonly isStalled: boolean;
  /** Nothing more is appended to the segments before this one. */
  readonly openSegment: number;
  /** Appended records that are not written yet. */
  readonly queuedBytes: number;
  /** Total since the journal was opened. */
  readonly bytesWritten: number;
  stats(): JournalStats;
  /** Writes and syncs all appended records, and releases the directory. */
  close(): Promise<void>;
}

/** Events of an open journal. */
export interface JournalEvents {
  /** A write or sync failed. It is not retried, and the process must exit. Called at most once. */
  readonly onFailure: (error: Error) => void;
  /** Durable data was found unreadable. Called once per location. */
  readonly onDamage: (damage: Damage) => void;
  /** `full` is true when only the reserve is left, so commands that need space must be rejected. */
  readonly onSpace: (full: boolean) => void;
}
