// Written by `npm run reference`: change the schemas of the same names instead.
import type { DescribedEvent } from "../results.ts";
import type {
  Emptied,
  FailedMove,
  GlobalConfig,
  GroupConfig,
  LogMoveStatus,
  MoveJobStatus,
  MoveStatus,
  NodeConfig,
  QuorumLoss,
  RegionConfig,
} from "./config.ts";
import type { AuditRecord } from "./credentials.ts";
import type { Grant } from "../../security/credentials/grants.ts";

export interface InviteResult {
  /** Increases with every change; 0 until the configuration is stored. */
  readonly version: number;
  readonly cluster: string;
  readonly merge: "ts" | "rr";
  /** M of Multi-Ring Paxos. Present with the merge `rr`, as are the next two, λ and Δ. */
  readonly turn?: number;
  readonly skipRate?: number;
  readonly skipIntervalMs?: number;
  readonly nodes: readonly NodeConfig[];
  readonly groups: readonly GroupConfig[];
  /** The group that orders changes of the cluster. */
  readonly configurationGroup?: GroupConfig;
  /** Unfinished key moves, oldest first. */
  readonly moves?: readonly MoveStatus[];
  /** Unfinished log moves, oldest first. */
  readonly logMoves?: readonly LogMoveStatus[];
  /** Unfinished jobs, oldest first. Absent if there are none. */
  readonly moveJobs?: readonly MoveJobStatus[];
  /** Only in the result of `moveKeys` and `moveLogs`: the id for `carillon.erasure`. */
  readonly erasure?: string;
  /** The latest moves that were cancelled because their copy differed or did not fit, oldest first. */
  readonly failedMoves?: readonly FailedMove[];
  /** Every region that has a node or a policy. */
  readonly regions?: readonly RegionConfig[];
  /** The data that survives any region and is read locally in all, if there is any. */
  readonly global?: GlobalConfig;
  /** Present while these groups, or else the whole cluster, are closed to applications until a backup is restored. */
  readonly restoring?: {
    readonly backup: string;
    readonly groups?: readonly string[];
  };
  /**
   * The groups that were given up, oldest first. `isRestored`: a restore has covered it, or an operator has
   * accepted the loss.
   */
  readonly lostGroups?: readonly {
    readonly name: string;
    readonly id: number;
    readonly untilMs?: number;
    readonly isRestored?: boolean;
  }[];
  /** The backup for which the cluster was bootstrapped. */
  readonly restoredFrom?: string;
  /** In the response to a change or its dry run: the groups that survive less afterwards. */
  readonly warnings?: readonly {
    /** A stable name. Later releases add kinds. */
    readonly kind: string;
    /** The node, group or region that it is about. */
    readonly subject?: string;
    readonly text: string;
    /** The command to run next. */
    readonly next?: string;
  }[];
  /** One sentence for each change that is committed but not complete. */
  readonly pending: readonly string[];
  /** `pending` as data, in the same order. */
  readonly pendingReasons: readonly {
    /** A stable name. Later releases add kinds. */
    readonly kind: string;
    /** The node, group or region that it is about. */
    readonly subject?: string;
    readonly text: string;
    /** The command to run next. */
    readonly next?: string;
  }[];
  /** The secret for `carillon start --join`, valid for an hour. Null for a dry run. */
  readonly invitation: string | null;
}

/** An estimate of the writes of the last ten minutes to some keys of one group. */
export interface PrefixWrites {
  /** The keys up to their last `/` or `:`, at most the fourth. Empty for keys without one. */
  readonly prefix: string;
  readonly group: string;
  readonly writes: number;
  /** The number of sampled writes on which the estimate rests. */
  readonly samples: number;
}

export interface WriteReport {
  readonly node: string;
  /** The most written first. */
  readonly prefixes: readonly PrefixWrites[];
}

export interface RangeUsage {
  readonly from: string;
  /** Exclusive. Null for no end. */
  readonly to: string | null;
  readonly group: string;
  /** Null if this node has no current replica. */
  readonly keys: number | null;
  /** Of keys and values. An estimate if the group has several large ranges. */
  readonly bytes: number | null;
  /** Keys read in the last ten minutes. A scan or count is one read of its first key. */
  readonly reads: number;
  /** Keys that calls have tried to write or delete. */
  readonly writes: number;
  /** Calls whose condition or check failed, or that waited for another command. */
  readonly conflicts: number;
}

export interface PrefixUsage {
  /** Keys up to one of their first four `/` or `:`, or a whole key. */
  readonly prefix: string;
  readonly groups: readonly string[];
  /** Keys read in the last ten minutes. A scan or count is one read of its first key. */
  readonly reads: number;
  /** Keys that calls have tried to write or delete. */
  readonly writes: number;
  /** Calls whose condition or check failed, or that waited for another command. */
  readonly conflicts: number;
}

/** The load is estimated from a sample of this node's own clients. */
export interface UsageReport {
  readonly node: string;
  /** In the order of their keys. */
  readonly ranges: readonly RangeUsage[];
  /** The number of all ranges, if `Carillon-Ranges-Max` has kept only the most used. */
  readonly rangeCount?: number;
  /** The most used, and those with the most conflicts. */
  readonly prefixes: readonly PrefixUsage[];
}

export interface RecoveryStatus {
  /** Empty while every group of the node has a quorum. */
  readonly losses: readonly QuorumLoss[];
  /** The members that the node cannot reach. A recovery must name all of them. */
  readonly silent: readonly string[];
  /** Absent unless nodes that are up have lost data that a group needs. A recovery names them, but keeps them. */
  readonly emptied?: Emptied;
  /** What is lost, according to this node and the peers that it reaches. Absent if nothing is. */
  readonly diagnosis?: {
    /** A row of the manual's table of losses, such as `partition` or `lost-quorum`. */
    readonly kind: string;
    readonly text: string;
    readonly nodes: readonly string[];
    readonly groups: readonly string[];
    /** The command for that row. One with `--lose` is only for a permanent loss. */
    readonly next?: string;
  };
  /** The groups that an unfinished recovery has already continued, if any. */
  readonly forced?: readonly string[];
  /** The survivors of an unfinished recovery without which this node has continued, if any. */
  readonly contested?: readonly string[];
  /** The nodes that have left the cluster. Absent if no node is missing, or if not all are known. */
  readonly removed?: readonly string[];
}

/**
 * The link to one peer. Optional fields are absent without a link driver, and null if the driver cannot measure
 * them.
 */
export interface LinkStatus {
  /** The other node. */
  readonly peer: string;
  readonly region: string;
  readonly connected: boolean;
  /** Whether heartbeats are overdue. */
  readonly suspected: boolean;
  /** The round-trip time. */
  readonly rttMs: number | null;
  /** Time since the last heartbeat. Null if nothing was ever received from the peer. */
  readonly heardMsAgo: number | null;
  /** The peer's node key if it was learned through a join token; null if it is configured. */
  readonly learnedKey: string | null;
  readonly address?: string;
  readonly connectedMs?: number | null;
  readonly driver?: "udp" | "h2";
  /** Why this driver was chosen. */
  readonly reason?: string;
  readonly lossRatio?: number | null;
  readonly mtuBytes?: number | null;
  readonly congestionWindowBytes?: number | null;
  /** Packets. */
  readonly retransmitted?: number | null;
  /** Packets. */
  readonly lost?: number | null;
  /** Messages. */
  readonly sent?: number;
  /** Messages. */
  readonly received?: number;
  /** Messages that were not sent. */
  readonly dropped?: number;
  readonly sentBytes?: number;
  readonly receivedBytes?: number;
  readonly queuedBytes?: number;
  readonly reconnects?: number;
  /** The state of the UDP path, also while HTTP/2 is in use. Null if UDP is not tried. */
  readonly udp?: {
    readonly state: "trying" | "open" | "failing";
    readonly failure: string | null;
    readonly failingMs: number | null;
    /** The largest datagram that arrived. */
    readonly passedBytes: number | null;
    /** The smallest datagram that did not. */
    readonly stuckBytes: number | null;
  } | null;
}

export interface LinkReport {
  /** The responding node. */
  readonly node: string;
  /** The node's wall clock (RFC 3339), for estimating clock offsets. */
  readonly at: string;
  readonly links: readonly LinkStatus[];
  /** Since the node started. Null for a node without peers. */
  readonly counts: {
    readonly handshakes: number;
    readonly handshakesRefused: number;
    readonly datagramsIgnored: number;
  } | null;
  /** A position in the total order: 20 hex digits that sort as text. */
  readonly position: string;
}

export interface EventPage {
  /** Oldest first. */
  readonly events: readonly DescribedEvent[];
  /** Pass it as `after` to continue. */
  readonly next: string;
}

export interface Readiness {
  readonly ready: boolean;
  readonly checks: readonly {
    readonly name: string;
    readonly ok: boolean;
    /** Why the check failed; empty if it passed. */
    readonly reason: string;
  }[];
}

export interface CreatedToken {
  /** A credential's name; `root` for a root token, and `anonymous` at a node without tokens. */
  readonly name: string;
  /** The `sub` claim of a JWT. */
  readonly subject?: string | undefined;
  readonly grants: readonly Grant[];
  /** Unix milliseconds, by each node's own clock. Default: never. */
  readonly expiresAtMs?: number | undefined;
  /** Requests per second at each node; for an issuer, of each subject. Default: no limit. */
  readonly rate?: number | undefined;
  /** Open streams and waiting requests at each node; for an issuer, of each subject. Default: no limit. */
  readonly streams?: number | undefined;
  /** The secret. The cluster stores only its hash, so it cannot be shown again. Null for a dry run. */
  readonly token: string | null;
}

export interface ImportResult {
  /** The names of the credentials that were added or replaced. */
  readonly changed: readonly string[];
}

export interface AuditPage {
  /** Newest first. */
  readonly records: readonly AuditRecord[];
}

export interface BackupCheck {
  readonly node: string;
  /** The node's destination. Null if it has none. */
  readonly to: string | null;
  /** Why a backup could not be stored there, or not be restored. */
  readonly error: string | null;
  /** About the destination, and the node's latest backup. */
  readonly warnings: readonly string[];
  /** True if the destination is on the file system of the node's data, and otherwise absent. */
  readonly sharesDisk?: boolean;
}

export interface CheckReport {
  /** Where groups disagree with each other, the configuration or the catalog. */
  readonly findings: readonly {
    /** The kind of damage, such as `unowned-keys`. */
    readonly kind: string;
    readonly group: string;
    readonly message: string;
    /** The command that repairs it. */
    readonly command: string;
  }[];
  /** The groups that could not be checked completely. They may be damaged. */
  readonly unchecked: readonly {
    readonly group: string;
    readonly reason: string;
  }[];
}

/** The findings are those that remain after the repair. */
export interface RepairReport {
  /** Where groups disagree with each other, the configuration or the catalog. */
  readonly findings: readonly {
    /** The kind of damage, such as `unowned-keys`. */
    readonly kind: string;
    readonly group: string;
    readonly message: string;
    /** The command that repairs it. */
    readonly command: string;
  }[];
  /** The groups that could not be checked completely. They may be damaged. */
  readonly unchecked: readonly {
    readonly group: string;
    readonly reason: string;
  }[];
  /** What the repair has changed, and what was lost. */
  readonly repaired: readonly string[];
}

export interface RecoveryResult {
  /** Increases with every change; 0 until the configuration is stored. */
  readonly version: number;
  readonly cluster: string;
  readonly merge: "ts" | "rr";
  /** M of Multi-Ring Paxos. Present with the merge `rr`, as are the next two, λ and Δ. */
  readonly turn?: number;
  readonly skipRate?: number;
  readonly skipIntervalMs?: number;
  readonly nodes: readonly NodeConfig[];
  readonly groups: readonly GroupConfig[];
  /** The group that orders changes of the cluster. */
  readonly configurationGroup?: GroupConfig;
  /** Unfinished key moves, oldest first. */
  readonly moves?: readonly MoveStatus[];
  /** Unfinished log moves, oldest first. */
  readonly logMoves?: readonly LogMoveStatus[];
  /** Unfinished jobs, oldest first. Absent if there are none. */
  readonly moveJobs?: readonly MoveJobStatus[];
  /** Only in the result of `moveKeys` and `moveLogs`: the id for `carillon.erasure`. */
  readonly erasure?: string;
  /** The latest moves that were cancelled because their copy differed or did not fit, oldest first. */
  readonly failedMoves?: readonly FailedMove[];
  /** Every region that has a node or a policy. */
  readonly regions?: readonly RegionConfig[];
  /** The data that survives any region and is read locally in all, if there is any. */
  readonly global?: GlobalConfig;
  /** Present while these groups, or else the whole cluster, are closed to applications until a backup is restored. */
  readonly restoring?: {
    readonly backup: string;
    readonly groups?: readonly string[];
  };
  /**
   * The groups that were given up, oldest first. `isRestored`: a restore has covered it, or an operator has
   * accepted the loss.
   */
  readonly lostGroups?: readonly {
    readonly name: string;
    readonly id: number;
    readonly untilMs?: number;
    readonly isRestored?: boolean;
  }[];
  /** The backup for which the cluster was bootstrapped. */
  readonly restoredFrom?: string;
  /** In the response to a change or its dry run: the groups that survive less afterwards. */
  readonly warnings?: readonly {
    /** A stable name. Later releases add kinds. */
    readonly kind: string;
    /** The node, group or region that it is about. */
    readonly subject?: string;
    readonly text: string;
    /** The command to run next. */
    readonly next?: string;
  }[];
  /** One sentence for each change that is committed but not complete. */
  readonly pending: readonly string[];
  /** `pending` as data, in the same order. */
  readonly pendingReasons: readonly {
    /** A stable name. Later releases add kinds. */
    readonly kind: string;
    /** The node, group or region that it is about. */
    readonly subject?: string;
    readonly text: string;
    /** The command to run next. */
    readonly next?: string;
  }[];
  /** What the repair has changed, and what was lost. */
  readonly repaired?: readonly string[];
  /** The groups that could not be checked completely. They may be damaged. */
  readonly unchecked?: readonly {
    readonly group: string;
    readonly reason: string;
  }[];
}

/** Whether some nodes may stop together. */
export interface StopAnswer {
  /**
   * `pause`: some group cannot work without these nodes, waiting does not change that, and nothing else is in the
   * way.
   */
  readonly answer: "yes" | "not-yet" | "pause";
  /** The nodes that the name stands for. */
  readonly nodes: readonly string[];
  /** Empty for `yes`. The subject of most is a group. */
  readonly reasons: readonly {
    /** A stable name. Later releases add kinds. */
    readonly kind: string;
    /** The node, group or region that it is about. */
    readonly subject?: string;
    readonly text: string;
    /** The command to run next. */
    readonly next?: string;
  }[];
}

/** Each share is from 0 to 1, and is that of the shard's busiest node in its region. */
export interface ShardPressure {
  readonly group: string;
  /** The greatest of the three shares. */
  readonly pressure: number;
  /** The share of a core that the main thread has used lately. */
  readonly cpu: number;
  /** The share of the key index's memory that is in use. */
  readonly index: number;
  /** The size of the data, as a share of that size plus the free disk space. */
  readonly disk: number;
}

/** The balancer of a region that has `shards`. */
export interface BalanceReport {
  readonly region: string;
  /** `stuck`: a shard is busy or empty, and no move would help. `unknown`: the balancer did not respond. */
  readonly state: "off" | "waiting" | "moving" | "balanced" | "stuck" | "unknown";
  /** What the balancer does next, or why it cannot help. */
  readonly description: string;
  /** Omits the shards of which no node has responded. */
  readonly shards: readonly ShardPressure[];
}

/** For the compiler's comparison with the schemas. */
export interface ResultsTypes {
  InviteResult: InviteResult;
  PrefixWrites: PrefixWrites;
  WriteReport: WriteReport;
  RangeUsage: RangeUsage;
  PrefixUsage: PrefixUsage;
  UsageReport: UsageReport;
  RecoveryStatus: RecoveryStatus;
  LinkStatus: LinkStatus;
  LinkReport: LinkReport;
  EventPage: EventPage;
  Readiness: Readiness;
  CreatedToken: CreatedToken;
  ImportResult: ImportResult;
  AuditPage: AuditPage;
  BackupCheck: BackupCheck;
  CheckReport: CheckReport;
  RepairReport: RepairReport;
  RecoveryResult: RecoveryResult;
  StopAnswer: StopAnswer;
  ShardPressure: ShardPressure;
  BalanceReport: BalanceReport;
}
