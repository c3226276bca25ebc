/**
 * What services need from the node that orders their commands. The edge implements it on the host; tests may
 * implement it on a bare core.
 */
import type { BlockedSubscription, Cursor, Delivery, Miss, Pace } from "../../core/effects.ts";
import type { CarillonError } from "../../core/errors.ts";
import type { GroupId, Instance, Micros, Millis, NodeId, Origin, Stamp } from "../../core/ids.ts";
import type { Lanes } from "../../core/lanes.ts";
import type { Attempt } from "../../core/multi_group.ts";
import type { Timing } from "../../core/group/parts.ts";
import type { Undelivered } from "../../core/group/read_leases/holding.ts";
import type { Outage } from "../../core/outage.ts";
import type { LogProgress } from "../../core/persistence.ts";
import type { Position } from "../../core/position.ts";
import type { Topology } from "../../core/topology.ts";
import type { Leap, Times } from "../../core/timekeeper.ts";
import type { Trust } from "../../core/view.ts";

/**
 * For each group, the instance after which its log resumes. Everything up to these instances is ordered at or before
 * one position.
 */
export type ResumePoints = readonly { readonly group: GroupId; readonly instance: Instance }[];

export interface Subscription {
  /**
   * Allows this many more commands to be delivered (see `demand`). A negative number withdraws demand, except for
   * commands already in flight.
   */
  more(commands: number): void;
  close(): void;
  /** See `onBlocked`. */
  inform?(upTo: Position): void;
}

export interface SubscribeOptions {
  /** The node must learn every one of them. */
  readonly groups: readonly GroupId[];
  /** Deliveries begin after this position; null: with the oldest command. */
  readonly after: Position | null | "now";
  /** At most this many commands are delivered, until `more` allows more. */
  readonly demand: number;
  /** Views of payloads inside a delivery are valid only during the call, unless the entry is retained. */
  readonly onDelivery: (delivery: Delivery) => void;
  /** For a caller restored from a checkpoint at `after`: the logs may be trimmed up to these instances. */
  readonly from?: ResumePoints;
  /**
   * The subscription has ended, because every node has trimmed the commands it needs next. A new one can start after
   * `oldest`.
   */
  readonly onLost?: (oldest: Position) => void;
  /**
   * Further groups that this node replicates but that are not delivered. A command of a group that spans one of them
   * waits until nothing can precede it there.
   */
  readonly waitFor?: readonly GroupId[];
  /** Which of them a command waits for. Absent, or null: all. */
  readonly awaitedBy?: (command: Uint8Array) => readonly GroupId[] | null;
  /** The first bytes of the commands that the subscriber has no use for. Under `rr` they may be delivered late. */
  readonly ignoredPrefixes?: readonly number[];
  /** Delivers multi-group commands at a barrier with this node's other subscriptions that set this. */
  readonly usesBarrier?: boolean;
  /**
   * The first bytes of the multi-group commands that need the state of all their groups, and so are delivered one by
   * one.
   */
  readonly fullStatePrefixes?: readonly number[];
  /**
   * The next such commands involve groups of which this node has no replica. They are delivered after `inform` is
   * called with the position of the last one, or a later position.
   */
  readonly onBlocked?: (blocked: Omit<BlockedSubscription, "subscription">) => void;
}

export interface GroupOutage extends Omit<Outage, "since"> {
  /** How long the missing acceptors have been silent. Negative while the cluster is starting. */
  readonly forMs: number;
}

/** What services/commit needs to order multi-group commands (merge `ts`). */
export interface MultiGroupOrderer {
  /** `refused` is called, at most once, if the attempt was not and will not be ordered in any of its groups. */
  propose(attempt: Attempt, refused: (error: CarillonError) => void): void;
  /** Adds a listener for the misses of the attempts that this node has proposed. */
  onMiss(listener: (miss: Miss) => void): void;
  /** Calls back just before the next proposals are ordered, so that they form one batch and have a fresh timestamp. */
  beforeTick(callback: () => void): void;
  /** Null if this node knows no coordinator of the group. */
  timing(group: GroupId): Timing | null;
  /** Where this node's proposed timestamps belong. */
  lanes(): Lanes;
  /** How many more bytes fit into the window of the link to a node, while that is in slow start. Otherwise Infinity, or absent. */
  roomBytes?(node: NodeId): number;
  /** The monotonic time, and the node's hybrid logical clock. */
  clock(): { readonly mono: Millis; readonly stamp: Stamp };
  /** Advances that clock to another node's. */
  observe(stamp: Stamp): void;
}

/** Keeps the requests through one node in real-time order, although other nodes serve some of them (docs/design/ordering.md). */
export interface SessionOrder {
  /** The latest timestamp that this node's callers may have seen. */
  latest(): Stamp;
  /** Orders this node's later commands after the timestamp. */
  follow(stamp: Stamp): void;
}

/** The node's times: see core/timekeeper.ts. */
export interface Timekeeping {
  times(): Times;
  /** The steady time. */
  now(): Micros;
  /** Sets the one listener. It is called before anything with a timestamp after the leap is delivered. */
  onLeap(listener: (leap: Leap) => void): void;
}

/** What call/ordering/synced.ts needs of the node's journal. */
export interface SyncedJournal {
  /** It acknowledges records before they are synced. */
  readonly isAsync: boolean;
  progress(group: GroupId): LogProgress | null;
  /** Calls back when the decided entries of all groups are on the disk. */
  sync(done: () => void): void;
}

export interface Orderer {
  readonly self: NodeId;
  readonly topology: Topology;
  /** This process's origin: batches that carry it hold our own commands. */
  readonly origin: Origin;
  /**
   * Multicasts to one group. Nothing is returned: the caller recognizes its command among the deliveries. `refused`
   * is called, at most once, if the command was not and will not be ordered. A command that has not been sent after
   * `withinMs` is refused with `timeout`, because its caller is no longer waiting. Without `pace`, it is sent immediately.
   * If it `expires`, it is not ordered long after `withinMs`, and may be dropped without a refusal. That needs level 7.
   */
  propose(
    group: GroupId,
    payload: Uint8Array,
    refused: (error: CarillonError) => void,
    withinMs?: number,
    pace?: Pace,
    expires?: boolean,
  ): void;
  readonly multiGroup: MultiGroupOrderer;
  readonly session: SessionOrder;
  readonly journal?: SyncedJournal | undefined;
  readonly timekeeping: Timekeeping;
  /** During a tick, the monotonic time at which it began. The many calls that end in it then need no clock read each. */
  readonly tickMs?: Millis | null;
  subscribe(options: SubscribeOptions): Subscription;
  /**
   * The subscription's current cursor, from which a checkpoint can resume. Null if it cannot be determined right now.
   */
  cursor(subscription: Subscription): Cursor | null;
  /**
   * Calls `confirmed` once `subscription` has delivered everything completed in `groups` before this call, and
   * everything ordered at or before `atLeast`. Returns a cancel function, since without a quorum it would wait
   * indefinitely.
   */
  confirm(
    subscription: Subscription,
    groups: readonly GroupId[],
    confirmed: (position: Position) => void,
    atLeast?: Position,
  ): () => void;
  /**
   * Null unless this node holds the read lease of the subscription's only group. Then every command that is delivered anywhere
   * has been delivered to the subscription, or is in these entries.
   */
  underLease(subscription: Subscription): Undelivered | null;
  /** Null unless too few of the group's acceptors can be reached. */
  outage(group: GroupId): GroupOutage | null;
  /** Whether the group continues without this node, because its disk is full. */
  isLeftBehind(group: GroupId): boolean;
  /** The groups in which another replica is seconds ahead of this node's. */
  laggingGroups(): ReadonlySet<GroupId> | undefined;
  /** The groups in which this node is behind its coordinator by any amount, or has none. Not for frequent use. */
  groupsBehind(): readonly GroupId[];
  /** In this node's log of the group. For a replica, use `Replica.trust`. */
  trustIn(group: GroupId): Trust;
  /** The names of the groups in which this node has a role but knows no coordinator. Used in timeout errors. */
  leaderless(): readonly string[];
  /** Whether the cluster keeps this group in every region, for global data. */
  hasGlobalData(group: GroupId): boolean;
  /** A sentence that names the nodes that a new cluster waits for; null if there are none. */
  nodesToStart(): string | null;
  /** 0 if this node knows none. */
  coordinatorOf(group: GroupId): NodeId;
  /** The other nodes that have been up since this one started. */
  heardNodes(): readonly NodeId[];
  /** This node had never been a working member when it started, as far as its directory shows. */
  readonly startedEmpty: boolean;
  /** Whether this node is linked with a node of 0.5.0. */
  hasOlderPeer?(): boolean;
  /** Whether the node has yet to learn how the cluster has changed while it was away. */
  mayLackGroups?(): boolean;
  /** Logs an error in a callback that only reads, and so is no reason to stop the node. */
  report(error: unknown): void;
  /** Sends a note to the services of other nodes. Delivery is best-effort, without retries. */
  tell(nodes: readonly NodeId[], bytes: Uint8Array): void;
  /**
   * Adds a listener for notes from other nodes. Every listener gets every note, and the first byte identifies its
   * kind. 1 and 2: outcome_notes.ts; 16 and 17: call/levels/upgraded.ts; 18 to 29: services/commit.
   */
  listen(onNote: (from: NodeId, bytes: Uint8Array) => void): void;
  /**
   * The group that a subscription's merge waits for, and for how long it has waited; null if it waits for
   * none. For `stalled` events.
   */
  blocked(subscription: Subscription): { readonly group: GroupId; readonly forMs: number } | null;
}
