// Written by `npm run reference`: change the schemas of the same names instead.

export interface NodeConfig {
  readonly name: string;
  readonly id: number;
  readonly region: string;
  /** Its failure domain within the region, if it has announced one. */
  readonly zone?: string;
  /** The machine that it may share with other nodes, if it has announced one. */
  readonly host?: string;
  readonly link: string;
  readonly http: string;
  /** The node's public keys, or the public part of its join token. */
  readonly keys: readonly string[];
  readonly state: "member" | "invited" | "drained" | "leaving";
}

export interface GroupConfig {
  readonly name: string;
  readonly id: number;
  readonly acceptors: readonly string[];
  readonly learners: readonly string[];
  readonly proposers: readonly string[];
  /** All nodes with a role in the group, in ring order. */
  readonly ring: readonly string[];
  /** Election quorum (Paxos phase 1). */
  readonly q1: number;
  /** Write quorum (Paxos phase 2). */
  readonly q2: number;
  readonly shape: "star" | "ring";
  readonly leadMs: number;
  readonly spans: readonly string[];
  /** Key ranges: `from` is inclusive, `to` is exclusive (null: unbounded). */
  readonly keys: readonly {
    readonly from: string;
    readonly to: string | null;
  }[];
  /** The number of all ranges, if `Carillon-Ranges-Max` has shortened the list. */
  readonly rangeCount?: number;
  /** The backup for which this group was closed when it was given up. Absent once it is open. */
  readonly restoring?: string;
  /** The nodes that should hold a read lease. Absent if there are none. */
  readonly leaseHolders?: readonly string[];
  /** The further failures of each kind that it survives now, in the worst case; -1 without a quorum. */
  readonly survival?: {
    readonly nodes: number;
    /** Absent if no voter has announced a host. */
    readonly hosts?: number;
    /** Absent if no voter has announced a zone. */
    readonly zones?: number;
    readonly regions: number;
    /** The host that can acknowledge a write alone. */
    readonly quorumHost?: string;
    /** The zone that can acknowledge a write alone. */
    readonly quorumZone?: string;
  };
}

/** For several groups, `write` and `survives` describe the worst. They are null for a region without a group. */
export interface RegionConfig {
  readonly name: string;
  readonly nodes: readonly string[];
  /** Null unless the region has been added. */
  readonly policy: {
    /** Its only group, or its first shard. */
    readonly group: string;
    readonly survive: "node" | "region";
    /** `home`, `all`, or a list of regions. */
    readonly replicas: "home" | "all" | readonly string[];
    /** Absent for `none`. */
    readonly localReads?: "home" | "all";
    /** The number of groups that it should have. Absent for `off`. */
    readonly shards?: "auto" | number;
    /** The nodes that `auto` holds back. Absent for 0. */
    readonly spares?: number;
    /** The prefixes whose keys and logs stay in one shard. */
    readonly together?: readonly string[];
    /** How long a node may be silent until others take its roles. Absent for the default. */
    readonly replaceAfterMs?: number | "never";
    /** False if the balancer is off, and otherwise absent. */
    readonly balance?: boolean;
    /** The shard that is being emptied, and is then removed. */
    readonly emptying?: string;
    readonly state: "active" | "leaving";
  } | null;
  /**
   * The groups of its policy, the first shard first. Without one, the groups whose preferred coordinator is in the
   * region.
   */
  readonly groups: readonly string[];
  /** With `shards`: its nodes that have joined, and have a role in none of them. */
  readonly spareNodes?: readonly string[];
  /** Key ranges: `from` is inclusive, `to` is exclusive (null: unbounded). */
  readonly keys: readonly {
    readonly from: string;
    readonly to: string | null;
  }[];
  /** The number of all ranges, if `Carillon-Ranges-Max` has shortened the list. */
  readonly rangeCount?: number;
  /** The farthest region that a write waits for, and the round trip to it. */
  readonly write: {
    readonly region: string;
    /** 0 within the region, otherwise measured or estimated, and null if unknown. */
    readonly roundTripMs: number | null;
  } | null;
  /** With all nodes up: how many may fail, and whether any one region may. */
  readonly survives: {
    readonly nodes: number;
    readonly region: boolean;
  } | null;
  /** The further failures of each kind that it survives now, in the worst case; -1 without a quorum. */
  readonly survival?: {
    readonly nodes: number;
    /** Absent if no voter has announced a host. */
    readonly hosts?: number;
    /** Absent if no voter has announced a zone. */
    readonly zones?: number;
    readonly regions: number;
    /** The host that can acknowledge a write alone. */
    readonly quorumHost?: string;
    /** The zone that can acknowledge a write alone. */
    readonly quorumZone?: string;
  };
  /** The regions of the acceptors and learners. */
  readonly storedIn: readonly string[];
  /** The regions in which linearizable reads are local. Absent if there are none. */
  readonly localIn?: readonly string[];
}

export interface GlobalConfig {
  readonly group: string;
  readonly state: "active" | "leaving";
  /** Key ranges: `from` is inclusive, `to` is exclusive (null: unbounded). */
  readonly keys: readonly {
    readonly from: string;
    readonly to: string | null;
  }[];
  /** The number of all ranges, if `Carillon-Ranges-Max` has shortened the list. */
  readonly rangeCount?: number;
  /** The region of the preferred coordinator, from which `write` is measured. */
  readonly home: string;
  /** The farthest region that a write waits for, and the round trip to it. */
  readonly write: {
    readonly region: string;
    /** 0 within the region, otherwise measured or estimated, and null if unknown. */
    readonly roundTripMs: number | null;
  };
  /** With all nodes up: how many may fail, and whether any one region may. */
  readonly survives: {
    readonly nodes: number;
    readonly region: boolean;
  };
  /** The further failures of each kind that it survives now, in the worst case; -1 without a quorum. */
  readonly survival?: {
    readonly nodes: number;
    /** Absent if no voter has announced a host. */
    readonly hosts?: number;
    /** Absent if no voter has announced a zone. */
    readonly zones?: number;
    readonly regions: number;
    /** The host that can acknowledge a write alone. */
    readonly quorumHost?: string;
    /** The zone that can acknowledge a write alone. */
    readonly quorumZone?: string;
  };
  /** The regions of the acceptors and learners. */
  readonly storedIn: readonly string[];
  /** The regions in which linearizable reads are local. Absent if there are none. */
  readonly localIn?: readonly string[];
}

export interface MoveStatus {
  readonly number: number;
  readonly from: string;
  readonly to: string | null;
  readonly source: string;
  readonly target: string;
  /** After `moved` and `cancelled`, only the cleanup is left. */
  readonly state: "moving" | "moved" | "cancelled";
  readonly cancellable: boolean;
  /** The `number` of the job that has started it. */
  readonly job?: number;
  /** Groups without a quorum that its next step needs. */
  readonly blockedBy: readonly string[];
  /** One sentence. It is also in `pending`, unless it describes a blocked cleanup, or its job has one there. */
  readonly description: string;
  /** Present if the keys leave a region, so that their history ends. */
  readonly endsHistory?: boolean;
}

/** It moves any number of ranges, a few at a time, and then their logs. */
export interface MoveJobStatus {
  readonly number: number;
  readonly from: string;
  readonly to: string | null;
  /** Present if it takes only the keys of this group. */
  readonly source?: string;
  readonly target: string;
  /** The ranges that it moves. */
  readonly ranges: number;
  /** Those that the target has received. */
  readonly moved: number;
  /** Present if the keys leave a region, so that their history ends. */
  readonly endsHistory?: boolean;
  /** One sentence. It is also in `pending`, unless that of its only move says the same. */
  readonly description: string;
}

/** It has either `name` or `prefix`. Its `number` is counted apart from key moves. */
export interface LogMoveStatus {
  readonly number: number;
  readonly name?: string;
  readonly prefix?: string;
  readonly source: string;
  readonly target: string;
  /** After `moved` and `cancelled`, only the cleanup is left. */
  readonly state: "moving" | "moved" | "cancelled";
  readonly cancellable: boolean;
  /** The `number` of the job that has started it. */
  readonly job?: number;
  /** Groups without a quorum that its next step needs. */
  readonly blockedBy: readonly string[];
  /** One sentence. It is also in `pending`, unless it describes a blocked cleanup, or its job has one there. */
  readonly description: string;
}

export interface FailedMove {
  readonly kind: "keys" | "logs";
  /** As in `moves` or `logMoves`. */
  readonly number: number;
  /** The job that had started it. */
  readonly job?: number;
  readonly message: string;
  /** The parts of `message`. Absent if 0.3.0 has stored the failure. */
  readonly attempt?: {
    readonly action: string;
    readonly cause: string;
  };
}

export interface ClusterConfig {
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
}

/** Something that is wanted and not yet true. */
export interface UnmetGoal {
  /** A stable name. Later releases add kinds. */
  readonly kind: string;
  /** The node, group or region that it is about. */
  readonly subject?: string;
  readonly text: string;
  /** The command to run next. */
  readonly next?: string;
  /** The member that it is about, if the subject is a group. */
  readonly node?: string;
  /** For how long a running node has known of it. */
  readonly ageMs: number;
  /** What will happen next, for people. */
  readonly outlook: string;
  /** The cluster cannot resolve it alone. */
  readonly needsOperator: boolean;
  /** It is a committed change, which `pending` of the configuration lists too. */
  readonly isPending: boolean;
}

export interface UnmetList {
  /** Those that need an operator come first, then the oldest. At most 100 of each kind. */
  readonly unmet: readonly UnmetGoal[];
  /** The number of further goals. */
  readonly omitted: number;
  /** The nodes that do not respond. What only they know is missing. */
  readonly unasked: readonly string[];
}

/** A group that has no quorum. */
export interface QuorumLoss {
  /** Empty for the configuration group. */
  readonly group: string;
  /** The unreachable acceptors. */
  readonly missing: readonly string[];
  /** The survivor with the most complete log. */
  readonly by: string;
  /** That node's URL. */
  readonly http: string;
  /** The log is complete up to this position. Later writes may be lost. */
  readonly position: string;
}

/** What is lost although its machines are up, because they have restarted without their data. */
export interface Emptied {
  /** The nodes that cannot regain their state in a group that has no quorum. */
  readonly nodes: readonly string[];
  /** The groups of which no reachable node has a copy. */
  readonly groups: readonly string[];
  /** For groups whose learners are changing: the nodes that have held a copy, which the roles do not tell. */
  readonly changing?: readonly {
    readonly group: string;
    readonly holders: readonly string[];
  }[];
}

/** For the compiler's comparison with the schemas. */
export interface ConfigTypes {
  NodeConfig: NodeConfig;
  GroupConfig: GroupConfig;
  RegionConfig: RegionConfig;
  GlobalConfig: GlobalConfig;
  MoveStatus: MoveStatus;
  MoveJobStatus: MoveJobStatus;
  LogMoveStatus: LogMoveStatus;
  FailedMove: FailedMove;
  ClusterConfig: ClusterConfig;
  UnmetGoal: UnmetGoal;
  UnmetList: UnmetList;
  QuorumLoss: QuorumLoss;
  Emptied: Emptied;
}
