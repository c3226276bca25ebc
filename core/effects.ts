/**
 * The interface between a node's core and its host: inputs go in through `step`, effects come out
 * through `drain`. Several steps may precede one drain, so all inputs of one event loop tick share
 * one journal append and one frame per peer.
 *
 * Each kind of effect has its own field. One array of tagged effects would hide which of them wait for the disk.
 */
import type { Entry } from "./entry.ts";
import type { ErrorCode } from "./errors.ts";
import type { Repetition, SnapshotMetadata, SparseIndexEntry } from "./snapshot_metadata.ts";
import type { Ballot, GroupId, Instance, Lsn, Micros, Millis, NodeId, Origin, Stamp } from "./ids.ts";
import type { Message, Named } from "./message.ts";
import type { Attempt } from "./multi_group.ts";
import type { Position } from "./position.ts";
import type { Topology } from "./topology.ts";

/**
 * How long a command may wait for an entry that is logged anyway, which saves packets and a sync. It never delays another
 * command of its node, and keeps its place before the later ones.
 *
 * - `tick`: at a coordinator, for an entry that is due within a tick.
 * - `entry`: up to 100 ms. A coordinator waits for its next entry, and another node for its own next batch.
 * - `followed`: like `tick`. Another entry will follow, and no other replica needs this one earlier: see group/vote_fanout.ts.
 */
export type Pace = "tick" | "entry" | "followed";

/** Every input that the core accepts. */
export type Input =
  | { readonly kind: "receive"; readonly from: NodeId; readonly message: Message }
  /**
   * Multicasts a command to one group. The ticket (positive, unique in this process) is returned
   * only in a refusal; responses are up to the service. After `dueAt` on the monotonic clock, the
   * command is refused with `timeout`. Default: no deadline. If it `expires`, it is not ordered long after `dueAt` either.
   * All members of the group must then have command level 7.
   */
  | {
    readonly kind: "propose";
    readonly ticket: number;
    readonly group: GroupId;
    readonly payload: Uint8Array;
    readonly dueAt?: Millis;
    readonly expires?: boolean;
    readonly pace?: Pace | undefined;
  }
  /**
   * Proposes one attempt of multi-group commands (merge `ts`). It is refused in all groups or in none. Each
   * group that misses its timestamp is reported in `misses`.
   */
  | { readonly kind: "attempt"; readonly ticket: number; readonly attempt: Attempt }
  /** Another node has reported this value of its clock, outside a heartbeat. */
  | { readonly kind: "observe"; readonly stamp: Stamp }
  /** Another node has delivered this timestamp. Commands that are proposed here from now on are ordered after it. */
  | { readonly kind: "follow"; readonly stamp: Stamp }
  /** All records handed over so far, up to this count, are durable. Groups that wait for a sync have a lower count. */
  | { readonly kind: "persisted"; readonly upTo: Lsn; readonly except?: ReadonlyMap<GroupId, Lsn> }
  /**
   * Responds to a `ReadRequest` with consecutive entries starting at its `from`. There may be fewer
   * than requested; none means that they are lost.
   */
  | { readonly kind: "read"; readonly request: number; readonly entries: readonly Entry[] }
  /**
   * Starts a merged stream of groups that this node replicates. `after: null` starts at the
   * beginning, `"now"` after everything that could have been delivered here so far. `demand` is the
   * initial credit in commands (Infinity for replicas).
   */
  | {
    readonly kind: "subscribe";
    readonly subscription: number;
    readonly groups: readonly GroupId[];
    readonly after: Position | null | "now";
    readonly demand: number;
    /**
     * If `after` is the position of a checkpoint: the last instance of each group that the
     * checkpoint covers. Other groups are searched by position.
     */
    readonly from?: readonly { readonly group: GroupId; readonly instance: Instance }[];
    /**
     * Groups that are not part of the subscription. A command of a group that spans one of them waits until
     * no earlier command can turn up in that one.
     */
    readonly waitFor?: readonly GroupId[];
    /**
     * A pure function that returns which of those groups a command waits for. Absent or null: all.
     */
    readonly awaitedBy?: (command: Uint8Array) => readonly GroupId[] | null;
    /** Commands that start with one of these bytes are delivered, but no group is asked to skip for them. */
    readonly ignoredPrefixes?: readonly number[];
    /**
     * All subscriptions of a node that set this receive a multi-group command only once all have
     * reached it.
     */
    readonly usesBarrier?: boolean;
    /**
     * Multi-group commands that start with one of these bytes need the state of all their groups,
     * so each is delivered to all barrier subscriptions before the next is delivered to any. If no
     * subscription with prefixes covers one of the groups, the others block: see
     * `BlockedSubscription`.
     */
    readonly fullStatePrefixes?: readonly number[];
  }
  /** A negative number withdraws unused credit. */
  | { readonly kind: "demand"; readonly subscription: number; readonly commands: number }
  /**
   * The subscriber knows the outcomes of all multi-group commands up to here and need not block
   * before them.
   */
  | { readonly kind: "inform"; readonly subscription: number; readonly upTo: Position }
  | { readonly kind: "unsubscribe"; readonly subscription: number }
  /**
   * Linearizable read: yields a `Confirmation` once the subscription has delivered every write in
   * `groups` that is complete by now, and every command at or before `atLeast` (a session's
   * position).
   */
  | {
    readonly kind: "confirm";
    readonly request: number;
    readonly subscription: number;
    readonly groups: readonly GroupId[];
    readonly atLeast?: Position | undefined;
  }
  /** The caller no longer waits for this confirmation. */
  | { readonly kind: "cancel"; readonly request: number }
  /**
   * All local replicas that subscribe to a group have durable checkpoints that cover it up to this
   * instance.
   */
  | {
    readonly kind: "checkpointed";
    readonly groups: readonly { readonly group: GroupId; readonly instance: Instance }[];
  }
  /** Trims every log to its present end as soon as checkpoints allow, without retaining entries for slow readers. */
  | { readonly kind: "purge" }
  /** How much has been written to the journal in all. With their padding, small entries take many times their size. */
  | { readonly kind: "written"; readonly bytes: number }
  /**
   * The node resumes from a checkpoint, its own or a peer's. Everything that the checkpoint covers
   * is decided, and those entries are no longer needed.
   */
  | { readonly kind: "resume"; readonly from: readonly Resume[] }
  /** The disk is known to have space for this many more bytes of entries. Without this input, there is no limit. */
  | { readonly kind: "room"; readonly bytes: number }
  /**
   * A peer or this node is loading a checkpoint and will read the entries after it, so nothing after these
   * instances is trimmed. An empty list releases the hold.
   */
  | {
    readonly kind: "hold";
    readonly holder: number;
    /** The receiver of the checkpoint. Entries are released once its own checkpoints cover them. */
    readonly peer?: NodeId;
    readonly groups: readonly { readonly group: GroupId; readonly instance: Instance }[];
  }
  /**
   * The cluster's nodes, groups or roles have changed. Acceptors change only through an entry in
   * the group's log, which its coordinator proposes.
   */
  | { readonly kind: "configure"; readonly topology: Topology }
  /**
   * Most acceptors of the group are permanently lost, with their disks. This node continues alone
   * with what it has; an operator has accepted the loss of everything else. `commands` are ordered before
   * anything that the new epoch serves.
   */
  | { readonly kind: "force"; readonly group: GroupId; readonly commands?: readonly Uint8Array[] }
  /** The node is about to stop. It gives up its read leases, so that no write has to wait for them to expire. */
  | { readonly kind: "stopping" }
  /** Transfers leadership to `to` (0: the best candidate). Without a candidate, one of `fallbacks` may end its cooldown. */
  | {
    readonly kind: "handover";
    readonly group: GroupId;
    readonly to: NodeId;
    readonly fallbacks?: readonly NodeId[];
  }
  /**
   * The journal now records that the next incarnation need not rejoin. Groups that waited for this
   * may vote.
   */
  | { readonly kind: "rejoined" }
  /** A node that the topology does not list has dialled this one, and knows its key. */
  | { readonly kind: "dialled" }
  | { readonly kind: "founded"; readonly founded: Founded | null }
  /** What the cluster knows about an unconfirmed journal. `trusted` must also hold for the next incarnation. */
  | { readonly kind: "standing"; readonly standing: "trusted" | "wiped" }
  /**
   * Whether the disk is full, with room for votes and little more. If so, no entries are retained,
   * and only the `open` groups accept commands.
   */
  | { readonly kind: "space"; readonly full: boolean; readonly open?: readonly GroupId[] }
  /** The link to this node broke. This is only a hint; correctness does not depend on it. */
  | { readonly kind: "unreachable"; readonly node: NodeId }
  /** The host uses these nodes, so their liveness and round-trip time are measured for a while. */
  | { readonly kind: "watch"; readonly nodes: readonly NodeId[] }
  | { readonly kind: "wake" };

/** Where a decided log, or a checkpoint of it, ends. */
export type LogEnd = { readonly group: GroupId; readonly snapshotMetadata: Named };

/** How far a checkpoint goes in one group. */
export interface Resume {
  readonly group: GroupId;
  /**
   * The highest promise of the node that wrote the checkpoint. The covered entries may have been
   * decided in that ballot.
   */
  readonly promised: Ballot;
  readonly snapshotMetadata: SnapshotMetadata;
}

/**
 * The position of a subscription, with everything needed to resume there after the log has been
 * trimmed.
 */
export interface Cursor {
  /** Every command at or before this position has been delivered, and none after it. */
  readonly position: Position;
  readonly groups: readonly Resume[];
}

export interface Envelope {
  /** The message is encoded once, and sent to each of these nodes. */
  readonly to: readonly NodeId[];
  readonly message: Message;
}

/**
 * State that must survive a restart. Records are passed to `CoreNode.restore`, in order, before the
 * first step.
 */
export type JournalRecord =
  | { readonly kind: "promise"; readonly group: GroupId; readonly ballot: Ballot }
  /** The next entry in the log of `ballot`. */
  | { readonly kind: "accept"; readonly group: GroupId; readonly ballot: Ballot; readonly entry: Entry }
  /** Atomic change to the log of a higher ballot: drop everything above `above`, and append these entries. */
  | {
    readonly kind: "install";
    readonly group: GroupId;
    readonly ballot: Ballot;
    readonly base: Instance;
    readonly start: Instance;
    readonly above: Instance;
    readonly entries: readonly Entry[];
  }
  /**
   * Entries known to be decided, fetched from a peer: drop everything above `above`, and append them. This
   * may also raise `promised`.
   */
  | {
    readonly kind: "learn";
    readonly group: GroupId;
    readonly promised: Ballot;
    readonly above: Instance;
    readonly entries: readonly Entry[];
  }
  /** A hint, written lazily: a restart may treat everything up to here as decided. */
  | { readonly kind: "decided"; readonly group: GroupId; readonly upTo: Instance }
  /**
   * Summarizes all earlier records of the group, so that recovery can start here. It replaces any
   * earlier records, which exist if the node has installed a peer's checkpoint or trimmed
   * multi-group commands with unknown outcomes.
   */
  | {
    readonly kind: "base";
    readonly group: GroupId;
    readonly promised: Ballot;
    /** The ballot whose log this is, with its base and start; 0 where it is only a decided prefix. */
    readonly ballot: Ballot;
    readonly base: Instance;
    readonly start: Instance;
    readonly snapshotMetadata: SnapshotMetadata;
    /** Entries up to here can no longer be read back. */
    readonly trimmed: Instance;
    /** The sparse index of the entries that can still be read, up to the snapshot metadata. */
    readonly sparseIndex: readonly SparseIndexEntry[];
    readonly repeated: readonly Repetition[];
    /** Entries after the snapshot metadata. None of them is known to be decided. */
    readonly entries: readonly Entry[];
  }
  /**
   * The multi-group commands up to here have known outcomes: they took effect, except in the
   * entries `missed`.
   */
  | {
    readonly kind: "settled";
    readonly group: GroupId;
    readonly upTo: Instance;
    readonly missed: readonly Instance[];
  }
  /**
   * No clock value above this has been reported, and none will be until a higher ceiling is
   * durable.
   */
  | { readonly kind: "ceiling"; readonly stamp: Stamp }
  /** See group/rejoins.ts. */
  | { readonly kind: "rejoins"; readonly group: GroupId; readonly node: NodeId; readonly count: number }
  /**
   * The journal has all promises and votes of this incarnation; see incarnations.ts. The kind's
   * name is public.
   */
  | { readonly kind: "life"; readonly incarnation: number };

export interface ReadRequest {
  readonly request: number;
  readonly group: GroupId;
  readonly from: Instance;
  /** Inclusive. */
  readonly to: Instance;
  readonly bytesMax: number;
}

/**
 * A run of commands of one entry, in merged order. Commands are `from ≤ index < to`,
 * counted over all batches.
 */
export interface Delivery {
  readonly subscription: number;
  readonly group: GroupId;
  readonly entry: Entry;
  readonly from: number;
  readonly to: number;
  /** Indices of batches in the entry that occurred before in this log and have no effect; usually null. */
  readonly repeated: ReadonlySet<number> | null;
  /** For multi-group commands, their entries in the subscription's other groups, which may hold other parts. */
  readonly siblings?: readonly Pick<Delivery, "group" | "entry">[];
}

/** The group's log has been trimmed up to here: the journal may drop these entries. */
export interface Trim {
  readonly group: GroupId;
  readonly upTo: Instance;
}

/**
 * A subscription that has ended: its next commands were trimmed, or commands it delivered were
 * rolled back.
 */
export interface Lost {
  readonly subscription: number;
  /** A new subscription can begin after this position. */
  readonly oldest: Position;
}

/**
 * A subscription is blocked before multi-group commands for these groups, the last at `upTo`, until
 * an `inform`.
 */
export interface BlockedSubscription {
  readonly subscription: number;
  readonly groups: readonly GroupId[];
  readonly upTo: Position;
}

export interface Refusal {
  readonly ticket: number;
  readonly code: ErrorCode;
  readonly reason: string;
}

/** A group has ordered a batch of this node after its proposed timestamp, so its commands have no effect. */
export interface Miss {
  readonly group: GroupId;
  /** The proposed timestamp of the first command. */
  readonly at: Stamp;
  readonly count: number;
  readonly late: Micros;
  /** Only for a batch that this node has proposed as a delegate. */
  readonly delegated?: { readonly by: Origin; readonly groups: readonly GroupId[] };
}

export interface Confirmation {
  readonly request: number;
  /** Every command at or before this position has been delivered to the subscription. */
  readonly position: Position;
}

/** Everything that the core has requested from its host since the last drain. */
export interface Effects {
  /** May be sent immediately, in any order, and may be lost. */
  readonly send: readonly Envelope[];
  /** Must be appended to the journal in this order. */
  readonly records: readonly JournalRecord[];
  /**
   * Messages that acknowledge records. They are sent only once all records handed over so far are
   * durable.
   */
  readonly sendAfterPersist: readonly Envelope[];
  /** Old entries to read back from the journal; each is answered by one `read` input. */
  readonly reads: readonly ReadRequest[];
  /** Merged and in order; each subscription gets each command exactly once. */
  readonly deliveries: readonly Delivery[];
  /**
   * Proposals that will not be attempted or retried. None of them has been ordered, and none will
   * be.
   */
  readonly refusals: readonly Refusal[];
  readonly misses: readonly Miss[];
  /** Must be handled after the deliveries of this drain. */
  readonly confirmations: readonly Confirmation[];
  /** For the journal, which may carry them out late or never. */
  readonly trims: readonly Trim[];
  readonly lost: readonly Lost[];
  readonly blocked: readonly BlockedSubscription[];
  /**
   * Groups in which no reachable member has the entries that this node needs next. Repeated until
   * the node has installed a checkpoint.
   */
  readonly behind: readonly GroupId[];
  /**
   * Groups among `behind` in which this node has diverged from the quorum, reported once. Its own
   * checkpoints of such a group are invalid.
   */
  readonly diverged: readonly GroupId[];
  /** If present, the node must stop. */
  readonly contest?: Contest | undefined;
  /** When to step { kind: "wake" } if nothing else happens first; Infinity for never. */
  readonly wakeAt: Millis;
}

/** This node has forced the group, but its old acceptors serve again, and have taken commands since (R13). */
export interface Contest {
  readonly group: GroupId;
  /** A member that has their history. */
  readonly by: NodeId;
}

/** A cluster that exists already, according to this node's directory, its settings or a peer. It is never begun again. */
export interface Founded {
  readonly id: string;
  /** This node or a peer has data of it. */
  readonly isFound: boolean;
}
