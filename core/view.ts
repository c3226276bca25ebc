/** A read-only view of a node, for status pages, metrics and the simulator's oracles. */
import type { Entry } from "./entry.ts";
import type { Ballot, GroupId, Instance, Millis, NodeId, Stamp } from "./ids.ts";
import type { Position } from "./position.ts";

/**
 * Why a node's coordinator changed. It lost one because: the lease expired; heartbeats are overdue
 * or the link broke; a higher ballot preempted it (`outdone`); it lost its quorum; it transferred
 * leadership. It gained one because: none was known before; the predecessor transferred leadership;
 * a message from it arrived. These strings are public.
 */
export type RoleReason =
  | "lease-expired"
  | "suspected"
  | "outdone"
  | "no-quorum"
  | "handed-over"
  | "first"
  | "released"
  | "heard";

export interface RoleChange {
  /** Counts the changes in one incarnation, from 1. */
  readonly number: number;
  readonly at: Millis;
  /** The coordinator that the node follows from then on; 0 for none. */
  readonly coordinator: NodeId;
  readonly ballot: Ballot;
  /** For a node that won an election: why there was no coordinator before. */
  readonly why: RoleReason;
}

/** Decided entries that this node rolled back because a quorum decided others in their place. */
export interface Abandoned {
  /** Counts the rollbacks in one incarnation, from 1. */
  readonly number: number;
  /** The entries came after `behind`, and went up to `upTo`. The range begins too early where the log does not tell. */
  readonly behind: Position;
  readonly upTo: Position;
  readonly entries: number;
  /** An upper bound, like `entries`. */
  readonly commands: number;
}

/** Another member of a group, as of its last heartbeat. */
export interface MemberView {
  readonly node: NodeId;
  readonly voting: boolean;
  readonly voted: Instance;
  readonly decided: Instance;
  /** It does not receive this node's heartbeats. */
  readonly isDeaf: boolean;
}

export interface GroupView {
  readonly group: GroupId;
  readonly voting: boolean;
  /**
   * Acceptors that have lost their promises, if the others cannot begin a ballot without them. The
   * group will then never have a coordinator.
   */
  readonly recovering: readonly NodeId[];
  /** Members that this node has never seen in this group. They are down, or older than the group. */
  readonly unseen: readonly NodeId[];
  /** The members with which this node exchanges heartbeats. */
  readonly members?: readonly MemberView[];
  /** Counts the changes of the group's acceptors that have been completed here. */
  readonly epoch: number;
  /** The acceptors of this epoch have yet to decide an entry, so they may still need those of the one before. */
  readonly isUnsettled?: true;
  /** The acceptors, as far as this node knows. */
  readonly acceptors: readonly NodeId[];
  /** The nodes whose acknowledgement writes need, because they may hold a read lease. Absent if there are none. */
  readonly leaseHolders?: readonly NodeId[];
  /** This node can serve linearizable reads under its lease. */
  readonly holdsLease?: true;
  /** Acceptors that are unreachable or cannot regain their votes, if the others do not form a quorum. */
  readonly missing: readonly NodeId[];
  /** If acceptors are missing: the members that are up but have lost their state. Absent if there are none. */
  readonly emptied?: readonly NodeId[];
  /** This node does not vote until the configuration group has told it whether it has lost a disk. */
  readonly isUnconfirmed?: true;
  /** Without a coordinator: a sentence that names the nodes that a new cluster waits for. */
  readonly nodesToStart?: string;
  /** The reachable member with the most complete log; 0 if they have all lost theirs. */
  readonly fullest: NodeId;
  /** Number of entries from before the node's start that its replicas have not applied yet. */
  readonly toReplay: number;
  /** What other replicas have decided and this node lacks, and for how long it has known that. */
  readonly behind?: { readonly entries: number; readonly ms: Millis };
  /** This node follows a coordinator, and has all that it has lately reported as decided. */
  readonly isCaughtUp?: boolean;
  /** Members whose decided entries differ from this node's. */
  readonly divergent: readonly NodeId[];
  /**
   * Those members form a quorum. This node waits for one of their checkpoints and rolls back what
   * only it decided.
   */
  readonly isDiverged: boolean;
  /** Other members have lost the whole log, and begun a new one. */
  readonly isBegunAgain?: true;
  /** The survivors of a recovery that this node does not follow, with their forced epochs. They may have stopped since. */
  readonly contested?: readonly { readonly node: NodeId; readonly epoch: number }[];
  /** The decided entries that this node rolled back last. */
  readonly abandoned: Abandoned | null;
  readonly promised: Ballot;
  /** The ballot whose log this is, its decided base and its `start` entry. */
  readonly logBallot: Ballot;
  readonly start: Instance;
  readonly last: Instance;
  readonly decided: Instance;
  /** How far this node has durably voted in `logBallot`. */
  readonly voted: Instance;
  /** The ballot this node coordinates, or 0. */
  readonly coordinates: Ballot;
  /** The coordinator it follows, or 0. */
  readonly coordinator: NodeId;
  /** The newest changes of the coordinator, oldest first. */
  readonly roles: readonly RoleChange[];
  readonly clock: Stamp;
  /** Every command of the group at or before this position is known here. */
  readonly frontier: Position;
  /** The suffix kept in memory, ascending. */
  readonly suffix: readonly Entry[];
  readonly slots: number;
  /**
   * Entries up to `trimmed` are no longer kept. Durable checkpoints of all this node's replicas cover the log
   * up to `safe`.
   */
  readonly trimmed: Instance;
  readonly safe: Instance;
  readonly pendingCommands: number;
  readonly pendingBytes: number;
}

/** A group that this node does not host, as its members report it. */
export interface OutsideView extends GroupSummary {
  /** The coordinator's ballot, or 0. */
  readonly ballot: Ballot;
}

/** Outside the group, `fullest` is 0 unless acceptors are missing and a member is up. `frontier` goes with it. */
export type GroupSummary = Pick<
  GroupView,
  | "group"
  | "coordinator"
  | "epoch"
  | "isUnsettled"
  | "acceptors"
  | "missing"
  | "emptied"
  | "fullest"
  | "frontier"
  | "pendingCommands"
>;

/** The groups of the cluster, whether or not this node hosts them. */
export function everyGroup(
  { groups, outside = [] }: Pick<NodeView, "groups" | "outside">,
): readonly GroupSummary[] {
  return outside.length === 0 ? groups : [...groups, ...outside];
}

/** The groups without a quorum. */
export function lostIn(view: Pick<NodeView, "groups" | "outside">): readonly GroupId[] {
  return everyGroup(view).filter(({ missing }) => missing.length > 0).map(({ group }) => group);
}

/**
 * What a replica's state is worth. `valid`: it may be stale, but is from the group's history. `incomplete`: it may also lack what
 * the node had before it lost its disk. `invalid`: it may be from another history.
 */
export type Trust = "valid" | "incomplete" | "invalid";

export interface SubscriptionView {
  readonly subscription: number;
  readonly groups: readonly GroupId[];
  /** Position of the last command delivered. */
  readonly delivered: Position;
  /** The group the merge waits for (0: none), and since when that is late (`Infinity`: not yet). */
  readonly blockedOn: GroupId;
  readonly blockedSince: Millis;
  /** Present for a replica that has yet to receive unvoted commands of 0.1.x; see group/legacy/tracker.ts. */
  readonly isDraining?: true;
  /** Decided entries not yet consumed. */
  readonly lag: number;
}

export interface PeerView {
  readonly node: NodeId;
  /** −Infinity if never. */
  readonly lastSeenAt: Millis;
  /** Smoothed; null until measured. */
  readonly rttMs: number | null;
  /** Suspected: its heartbeats are overdue. */
  readonly suspected: boolean;
  /** Two incarnations of this peer are running, and both are ignored. */
  readonly isDuplicate: boolean;
  /** Its current incarnation; 0 if unknown. */
  readonly incarnation: number;
  /** This node receives no heartbeats from it, and knows of it through reports. */
  readonly isIndirect?: true;
}

export interface NodeView {
  /** The groups that this node hosts. */
  readonly groups: readonly GroupView[];
  /** The others. Absent if every node hosts every group. */
  readonly outside?: readonly OutsideView[];
  /** The nodes that are up and receive each group's log, even if they have lost their role (R17). */
  readonly hosts?: ReadonlyMap<GroupId, ReadonlySet<NodeId>>;
  readonly subscriptions: readonly SubscriptionView[];
  readonly peers: readonly PeerView[];
  /** Identifies this run of the node. */
  readonly incarnation: number;
  /** Peers report a second incarnation of this node. */
  readonly isDuplicate: boolean;
}
