/** The result of `status()`: one node's view of itself and its cluster. */
import type { Reason } from "../../core/reasons.ts";

export interface GroupStatus {
  readonly id: number;
  readonly name: string;
  readonly shape: string;
  readonly acceptors: readonly string[];
  readonly coordinator: string | null;
  readonly ballot: string;
  /** The number of log entries decided; 0 at a node that neither votes in the group nor replicates it. */
  readonly decided: number;
  readonly spans: readonly string[];
  readonly keys: readonly { readonly from: string; readonly to: string | null }[];
  /** The number of all its ranges, if the HTTP header `Carillon-Ranges-Max` has shortened `keys`. */
  readonly rangeCount?: number;
  /** The roles of the responding node in this group: `acceptor`, `learner`, `proposer`, `coordinator`. */
  readonly roles: readonly string[];
  /** The number of entries that this node knows of but has not delivered. */
  readonly lag: number;
  /**
   * Replication lag: this node has everything that the group ordered up to this many milliseconds ago. Null
   * with `cluster.merge = "rr"`.
   */
  readonly lagMs: number | null;
  /** The nodes that writes wait for, because they hold read leases. Absent if the responding node knows of none. */
  readonly leaseHolders?: readonly string[];
  /** The further failures of each kind that it survives now, in the worst case; -1 without a quorum. */
  readonly survival?: {
    readonly nodes: number;
    /** Absent if no voter has announced a host, or a zone. */
    readonly hosts?: number;
    readonly zones?: number;
    readonly regions: number;
    /** The host, or the zone, that can acknowledge a write alone. */
    readonly quorumHost?: string;
    readonly quorumZone?: string;
  };
}

/** A merge of `groups` on the responding node, which is waiting for the group `on`. */
export interface Wait {
  readonly groups: readonly string[];
  readonly on: string;
  readonly forMs: number;
}

/** Commands of a group that cannot be executed until other groups respond about them, or about earlier commands. */
export interface Blocked {
  readonly group: string;
  /** The groups that do not respond, or the group itself if it cannot log a decision. */
  readonly by: readonly string[];
  /** When the oldest blocked command was ordered, in Unix milliseconds. */
  readonly sinceMs: number;
  readonly commands: number;
  /**
   * The first 20 affected keys (and, in `logs`, logs). A key range appears as its first key followed by "…".
   */
  readonly keys: readonly string[];
  readonly logs: readonly string[];
  /** Whether the group's messages are blocked. */
  readonly messages: boolean;
}

/** A node's memory budget and its use. */
export interface MemoryStatus {
  readonly budgetBytes: number;
  /** Where the budget comes from: `node.memoryMb`, the cgroup's limit, or the machine's memory. */
  readonly source: "setting" | "container" | "machine";
  /** Of the whole process. */
  readonly residentBytes: number;
  /** Whether the node admits fewer requests because it is close to its budget. */
  readonly isUnderPressure: boolean;
  /** The estimated size of the node's keys, TTLs, logs, queues and key ranges, and their share of the budget. */
  readonly keyBytes: number;
  readonly keyBytesMax: number;
  /** Whether new keys are refused in the node's groups, because that share is used up. */
  readonly refusesKeys: boolean;
  readonly stateBytes?: StateBytes;
}

/** The estimated memory of a node's replicated state, by kind. The first six add up to `keyBytes`. */
export interface StateBytes {
  readonly keys: number;
  /** What TTLs add to their keys. */
  readonly deadlines: number;
  /** The logs of its groups, with their record indexes and tombstones. */
  readonly logs: number;
  /** The names of all logs of the cluster. */
  readonly catalog: number;
  /** Consumers, unfinished jobs and delays. */
  readonly queues: number;
  /** The key ranges of the cluster, and the records of their moves. */
  readonly ranges: number;
  readonly idempotency: number;
  /** The cached results of increments, and the metadata of etcd's keys. */
  readonly counters: number;
  /** Commands that wait for other groups. */
  readonly parked: number;
  /** Values and records. 0 if the node has a disk. */
  readonly values: number;
}

/** What one replica retains for watches, reads at a position, and reverts. */
export interface HistoryStatus {
  readonly group: string;
  /** The earliest position at which all keys can be read. All zeros if no change has been evicted. */
  readonly oldest: string;
  /** Its time in Unix milliseconds, and how long ago that is. Absent then, and with `cluster.merge = "rr"`. */
  readonly oldestAtMs?: number;
  readonly reachMs?: number;
  /** When keys last moved into the group, if that is after `oldest`. A revert of them reaches back only to their move. */
  readonly movedIn?: string;
  readonly changes: number;
  /** Its size in the data files, and the memory of its index. */
  readonly bytes: number;
  readonly indexBytes: number;
  /** The setting `store.history`. */
  readonly keepMs?: number;
  /** Present if the history is shorter than its settings ask for. */
  readonly cutShortBy?: "memory" | "disk" | "damage";
  /** Once changes are evicted: the tenant, or else the prefix, with the largest part of it. Only for a caller that may read those keys. */
  readonly largest?: { readonly prefix: string; readonly percent: number };
}

export interface ClusterStatus {
  readonly cluster: string;
  /** Random, and the value for the setting `cluster.id`. Absent in a node's first moments, and with `memory`. */
  readonly clusterId?: string;
  readonly node: string;
  readonly version: string;
  readonly merge: string;
  readonly durability: string;
  /** The latest position that the responding node has applied; see `Version`. */
  readonly position: string;
  readonly nodes: readonly {
    readonly id: number;
    readonly name: string;
    readonly region: string;
    readonly http: string;
    readonly connected: boolean;
    readonly rttMs: number | null;
    /** Present if its release cannot run beside that of the responding node: why, and what to do. */
    readonly refusal?: string;
    /** Present if it is refused because it belonged to another cluster when it was last seen: the id of that. */
    readonly otherCluster?: string;
  }[];
  readonly groups: readonly GroupStatus[];
  /** The group that orders configuration changes. It has no user keys or logs. */
  readonly configurationGroup?: GroupStatus;
  /** Merges on the responding node that are stalled. */
  readonly waits: readonly Wait[];
  /** Blocked commands on the responding node, by group. They do not affect readiness. */
  readonly blocked?: readonly Blocked[];
  /** The size of the responding node's journal, on disk or in memory. */
  readonly journalBytes: number;
  /** Of the responding node. */
  readonly memory?: MemoryStatus;
  /** Of the responding node, for each group that it replicates. */
  readonly history?: readonly HistoryStatus[];
  /** Absent if there is neither a schedule nor a loss. */
  readonly backup?: BackupState;
  /** The uptime of the responding node. */
  readonly upMs: number;
  /**
   * The highest command level that all nodes are known to support. It rises when the last node is upgraded;
   * after that, no node may be downgraded.
   */
  readonly commandLevel?: number;
  /** Present during a held upgrade: `commandLevel` does not rise above it until `admin.finishUpgrade`. */
  readonly heldLevel?: number;
  /** Present while these groups, or else the whole cluster, are closed to applications until a backup is restored. */
  readonly restoring?: { readonly backup: string; readonly groups?: readonly string[] };
  /** Why the node is not ready; empty when it is. */
  readonly notReady: readonly string[];
  /** `notReady` as data, in the same order. */
  readonly notReadyReasons: readonly Reason[];
}

/** A give-up or a recovery. What the group has lost is only in backups from before it. */
export interface DataLoss {
  readonly cause: "give-up" | "recovery";
  /** Empty for the configuration group. */
  readonly group: string;
  /** The group that replaces a given-up one has its name, but another id. */
  readonly id: number;
  /** The epoch that a recovery has forced. */
  readonly epoch?: number;
  /** The time of a give-up, as in the names of backups. 0.2.0 did not record it. */
  readonly atMs?: number;
  /** A restore has covered the given-up group, or an operator has accepted the loss. */
  readonly isRestored?: true;
}

export interface BackupState {
  /** Ends the names of this cluster's scheduled backups. Absent without a schedule, and just after a start. */
  readonly series?: string;
  readonly losses: readonly DataLoss[];
  /** For each loss, the last complete backup from before it, if that is known. It never expires. Absent without a schedule. */
  readonly kept?: readonly { readonly loss: DataLoss; readonly backup?: string }[];
}
