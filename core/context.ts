/**
 * State shared by all parts of one node's core: id, limits, clock, random numbers and the outbox.
 */
import type { HybridClock } from "./clock.ts";
import type { GroupId, Micros, Millis, NodeId, Stamp } from "./ids.ts";
import type { Founded } from "./effects.ts";
import type { Limits } from "./limits.ts";
import type { Incarnations } from "./incarnations.ts";
import type { Outbox } from "./outbox.ts";
import type { Peers } from "./peers.ts";
import type { Prng } from "./prng.ts";
import type { Reads } from "./reads.ts";
import type { Timekeeper } from "./timekeeper.ts";
import type { Topology } from "./topology.ts";

/** Total bytes of the entries that this process has appended to any of its logs, or of its journal if that is more. */
export interface Volume {
  bytes: number;
}

/**
 * Whether a node that lacks all records of a group may conclude that it has never voted there. `unconfirmed`: its
 * journal began empty, and may have had a predecessor. `wiped`: it had one.
 */
export type Standing = "trusted" | "unconfirmed" | "wiped";

export interface Context {
  readonly self: NodeId;
  readonly incarnation: number;
  readonly skippedRounds: number;
  readonly incarnations: Incarnations;
  standing: Standing;
  /** When an unlisted node last dialled this one: see founding.ts. */
  dialledAt: Millis;
  founded?: Founded | null;
  /** This node has a journal that survives a restart. */
  readonly isDurable: boolean;
  /** It acknowledges records before they are synced. */
  readonly isAsync: boolean;
  /** Replaced when the cluster changes. */
  topology: Topology;
  limits: Limits;
  /** Some node lacks some group. Nodes then hear only of their own groups, and only from their contacts (contacts.ts). */
  isSparse: boolean;
  /** The number of this incarnation's last batch in each group. It outlasts the node's membership. */
  readonly sequences: Map<GroupId, number>;
  readonly clock: HybridClock;
  readonly timekeeper: Timekeeper;
  readonly random: Prng;
  readonly out: Outbox;
  readonly peers: Peers;
  readonly reads: Reads;
  /** How much all groups have written to the journal that they share. */
  readonly volume: Volume;
  /** The latest timestamp delivered in any group, on this node or on one with which it has exchanged a call. */
  delivered: Stamp;
  /** The groups in which this node may be lagging: see group/lag.ts. */
  readonly lagging: Set<GroupId>;
  /** Whether it still lags in one of them. */
  readonly isLagging: () => boolean;
  /** The disk has room for votes and little more. */
  full: boolean;
  /** The groups that accept commands even when the disk is full. */
  open: readonly GroupId[];
  /** How much more the journal takes in this tick. Commands wait while it is used up. */
  roomBytes: number;
  /** Monotonic time of the current step. */
  now: Millis;
  /** The machine's own wall clock at that step, unchecked. */
  wall: Micros;
  /** The node is about to stop. It gives up its read leases, and holds back no commands. */
  isStopping: boolean;
  /** Some heartbeats stay frequent until this time, because a group is active or a merge waits. */
  activeUntil: Millis;
  /** Skips (merge `rr`) or clocks stay frequent until this time, because a merge here or at a peer has waited. */
  skipsUntil: Millis;
  /** When this node last learned a multi-group command. */
  multiGroupAt: Millis;
}
