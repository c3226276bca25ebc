/** The interface between checkpoints and their node. */
import type { Input, LogEnd } from "../../../core/effects.ts";
import type { Departure } from "../../../core/hosting.ts";
import type { Note } from "../../../core/message.ts";
import type { GroupId, NodeId } from "../../../core/ids.ts";
import type { Offer, Piece, Pull, Seek } from "../../../core/message.ts";
import type { Parts } from "../../../core/reasons.ts";
import type { NodeView } from "../../../core/view.ts";
import type { JournalStats } from "../journal/stats.ts";
import type { Disk } from "../../runtime.ts";

export interface Checkpointing {
  /** Null for a node without a disk. */
  readonly disk: Disk | null;
  submit(input: Input & { readonly kind: "checkpointed" | "purge" | "written" | "resume" | "hold" }): void;
  /** Schedules a rebase of the journal, so that recovery starts from the current state. */
  rebase(): void;
  /** As `Journal.retire`. */
  retireSegments(): number;
  /** As `Hosting.takeDepartures`. */
  takeDepartures(): readonly Departure[];
  /** Resolves when a power loss can no longer make the cluster forget what this node has decided so far. */
  syncDecided(): Promise<void>;
  decidedEnds(groups: readonly GroupId[]): LogEnd[];
  /** Whether this node has decided other entries than the log or checkpoint that ends here. */
  contradicts(end: LogEnd): boolean;
  /** Call before discarding writes of these groups that peers may lack. Absent if the disk cannot keep a copy. */
  readonly setAside?: (groups: readonly GroupId[]) => Promise<void>;
  /** Stops the node after an unrecoverable error. */
  crash(error: Error): void;
  /** Sends to one peer; the message is lost if there is no connection. */
  send(to: NodeId, message: CheckpointMessage | Note): void;
  /** Whether the peer is a member whose heartbeats arrive on time. */
  isReachable(peer: NodeId): boolean;
  /** Includes the configuration group. */
  view(): NodeView;
  journalStats(): JournalStats;
  /** Total since the process started. Unlike `journalStats`, this is cheap enough to call in every tick. */
  journalBytesWritten(): number;
  /** The node may have lost its stored configuration, so groups may have replicas that it does not know yet. */
  mayBeWiped?(): boolean;
  /** Only the reserve is left. */
  isDiskFull(): boolean;
  /** The disk had no space for a part of a peer's checkpoint. */
  onCopyTooLarge?(): void;
  /** Whether the group continues without this node, which accepts none of its commands because its disk is full. */
  isLeftBehind(group: GroupId): boolean;
  /** As `Journal.reserve`, `Journal.afterReserve` and `Journal.makeRoom`. */
  reserve(bytes: number): void;
  afterReserve(): Promise<void>;
  makeRoom(): Promise<boolean>;
  /** Applies backpressure: rejects new commands with this reason, or accepts them again if it is null. */
  throttle(reason: Parts | null): void;
  /** Registers the listener for the node's events. */
  listen(events: CheckpointEvents): void;
}

export interface CheckpointEvents {
  onMessage(from: NodeId, message: CheckpointMessage): void;
  /**
   * This node needs a checkpoint to make progress in the group. Repeated until it has one. `isInvalid`: its own
   * checkpoints are unusable, because they have diverged from what the quorum decided.
   */
  onBehind(group: GroupId, isInvalid: boolean): void;
  /** A state check message from a peer. */
  onCheck(from: NodeId, bytes: Uint8Array): void;
  /** A peer reports that the cluster has removed this node. */
  onRemoved(): void;
  /** Called after every tick in which this node proposed commands. */
  onProposed(): void;
  /** Whether more data waits to be written to data files than may stay in memory. */
  isBacklogged?(): boolean;
}

export type CheckpointMessage = Seek | Offer | Pull | Piece;
