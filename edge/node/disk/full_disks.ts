/**
 * Handles a full disk on this node or a peer. Nodes with full disks tell the nodes with which they exchange heartbeats.
 *
 * - Commands that need space are refused at such a node, and everywhere if their group has no quorum with room. So only
 *   commands that are under way, and those that free space, use the reserve.
 * - If dropping history has made room for more than an allowance, nothing is refused until that is used up, or the space
 *   should have been reclaimed.
 * - The node keeps accepting commands, up to an allowance. After that it stops in each group that can do without it, and
 *   keeps the rest of its reserve for getting space back.
 */
import type { Advisory, AdvisoryOn, DiskState } from "../../../core/advisory.ts";
import type { Input } from "../../../core/effects.ts";
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import {
  allGroups,
  groupById,
  type GroupSpec,
  hasGroup,
  metaId,
  type NodeSpec,
  type Topology,
} from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import { nameOf } from "../../health/status.ts";
import type { Journal } from "../../storage/journal/journal.ts";
import type { Clock } from "../../runtime.ts";
import { freesSpace } from "../../../services/summary.ts";

type Room = DiskState["room"] | "stopped";

const pollIntervalMs: Millis = 250;
/** Reports are repeated at every poll, and expire after this time. */
const reportMs: Millis = 2_000;
const reclaimMs: Millis = 10_000;
/** Long enough for the coordinator of a repair to ask. */
const failedCopyMs: Millis = 10_000;
const notFull: DiskState = { room: "room", stopped: [] };

export interface FullDisksOptions {
  readonly self: NodeId;
  readonly topology: Topology;
  readonly clock: Clock;
  readonly journal: Pick<Journal, "bytesWritten" | "isStalled">;
  /** How much of the journal a node uses for a group that could do without it. */
  readonly allowanceBytes: number;
  readonly view: () => NodeView;
  readonly submit: (input: Input) => void;
  readonly send: (to: readonly NodeId[], message: Advisory) => void;
}

export class FullDisks {
  /** Whether any disk is full. While none is, callers can skip all other checks. */
  isAny = false;
  /** The groups for which `isLeftBehind` held at the last poll. */
  leftBehind: ReadonlySet<GroupId> = new Set();
  /** Called when the disk has become full. Returns the bytes that will be reclaimed. */
  dropHistory: () => number = () => 0;
  readonly #options: FullDisksOptions;
  readonly #peers = new Map<NodeId, DiskState & { readonly until: Millis }>();
  #own: DiskState = notFull;
  /** Bytes written to the journal when the disk became full, or null while it has space. */
  #fullAt: number | null = null;
  #wasFull = false;
  /** A peer's checkpoint has exhausted the reserve since the disk became full, so the node counts as over its allowance. */
  #hasFailedCopy = false;
  /** Until then, the disk counts as having room, within the allowance. */
  #reclaimedAt: Millis = 0;
  #copyFailedAt: Millis = -Infinity;
  #cancel: () => void = () => {};
  #closed = false;

  constructor(options: FullDisksOptions) {
    this.#options = options;
  }

  close(): void {
    this.#closed = true;
    this.#cancel();
  }

  setFull(full: boolean): void {
    const { clock, allowanceBytes } = this.#options;
    if (full && this.#fullAt === null) {
      this.#reclaimedAt = this.dropHistory() > allowanceBytes ? clock.now().mono + reclaimMs : 0;
    }
    this.#hasFailedCopy &&= full;
    this.#fullAt = full ? this.#fullAt ?? this.#options.journal.bytesWritten : null;
    this.#poll();
  }

  /** The nodes whose disks are known to be full, including this one. */
  get nodes(): readonly NodeId[] {
    return [...this.#own.room === "room" ? [] : [this.#options.self], ...this.#peers.keys()];
  }

  onCopyTooLarge(): void {
    this.#copyFailedAt = this.#options.clock.now().mono;
    this.#hasFailedCopy = this.#fullAt !== null;
  }

  /** A copy that did not fit is deleted and tried again, so the free space does not show it. */
  get isTooSmallForCopy(): boolean {
    return this.#options.clock.now().mono < this.#copyFailedAt + failedCopyMs;
  }

  /** Call this after commands are delivered. Under full load, the next poll would be too late. */
  delivered(): void {
    if (this.#fullAt !== null && this.#own.room !== "over" && this.#isOver()) this.#poll();
  }

  onAdvisory(from: NodeId, { room, stopped }: AdvisoryOn<"disk">): void {
    if (room === "room") this.#peers.delete(from);
    else this.#peers.set(from, { room, stopped, until: this.#options.clock.now().mono + reportMs });
    if (!this.isAny) this.#poll();
  }

  /** Returns the other nodes that replicate all of these groups and still follow them. */
  #followers(groups: readonly GroupId[]): readonly NodeSpec[] {
    const { self, topology } = this.#options;
    return topology.nodes.filter(({ id }) =>
      id !== self &&
      groups.every((group) =>
        groupById(topology, group).learners.includes(id) && !this.#hasStopped(id, group)
      )
    );
  }

  #hasStopped(node: NodeId, group: GroupId): boolean {
    return this.isAny && this.#roomOf(node, group) === "stopped";
  }

  /** Whether the group continues without this node, whose replica is therefore stale. */
  isLeftBehind(group: GroupId): boolean {
    const { self, topology } = this.#options;
    return this.#hasStopped(self, group) && hasGroup(topology, group) &&
      this.#isQuorum(groupById(topology, group), ["room", "full", "over"]);
  }

  /** Returns the error that rejects the command in these groups, or null if it can be ordered. */
  refusal(groups: readonly GroupId[], command: Uint8Array): CarillonError | null {
    const { self, topology } = this.#options;
    if (groups.some((group) => this.isLeftBehind(group))) {
      const facts = freesSpace(command) ? { nodes: this.#followers(groups).map(({ name }) => name) } : {};
      return diskFull(
        "the disk of this node is full, and the other nodes have continued without it; send the request to one of them",
        facts,
      );
    }
    if (groups.some((group) => this.#hasStopped(self, group)) && this.#options.journal.isStalled) {
      return diskFull("the disk of this node is full, and its reserve is exhausted; free disk space");
    }
    // Commands of the configuration group are small, and others depend on them.
    if (groups.includes(metaId) || freesSpace(command)) return null;
    const remedy = "delete keys, trim or delete logs, or free disk space";
    if (this.#own.room !== "room") return diskFull(`the disk of this node is full; ${remedy}`);
    for (const group of groups.filter((id) => hasGroup(topology, id)).map((id) => groupById(topology, id))) {
      const full = group.acceptors.filter((node) => this.#peers.has(node)).map(nameOf(topology.nodes));
      if (full.length === 0 || this.#isQuorum(group, ["room"], true)) continue;
      return diskFull(
        `group "${group.name}" has no quorum with free space: the disk is full at ${
          full.join(", ")
        }; ${remedy}`,
      );
    }
    return null;
  }

  #poll(): void {
    if (this.#closed) return;
    const { self, topology, clock, submit, send } = this.#options;
    const now = clock.now().mono;
    for (const [node, { until }] of this.#peers) if (until < now) this.#peers.delete(node);
    const wasFull = this.#wasFull;
    const full = this.#wasFull = this.#fullAt !== null;
    const groups = allGroups(topology).filter(({ members }) => members.includes(self));
    const { room, stopped } = this.#own = !full ? notFull : {
      room: this.#isOver() ? "over" : now < this.#reclaimedAt ? "room" : "full",
      stopped: groups.filter((group) => this.#stops(group)).map(({ id }) => id),
    };
    if (full || wasFull) {
      // Repeat this, because the node may have become coordinator again and must transfer leadership again.
      submit({ kind: "space", full, open: groups.map(({ id }) => id).filter((id) => !stopped.includes(id)) });
      const others = this.#options.view().peers.filter(({ isIndirect }) => !isIndirect).map(({ node }) =>
        node
      );
      if (others.length > 0) send(others, { kind: "advisory", topic: "disk", room, stopped });
    }
    this.isAny = full || this.#peers.size > 0;
    this.leftBehind = new Set(stopped.filter((group) => this.isLeftBehind(group)));
    this.#cancel();
    if (this.isAny) this.#cancel = clock.wakeAt(now + pollIntervalMs, () => this.#poll());
  }

  #isOver(): boolean {
    const { journal, allowanceBytes } = this.#options;
    return this.#hasFailedCopy || journal.bytesWritten - this.#fullAt! > allowanceBytes;
  }

  /**
   * Stopping has a stricter condition than staying stopped, so that nodes which are all beyond their allowance do
   * not flap.
   */
  #stops(group: GroupSpec): boolean {
    if (this.#options.journal.isStalled) return true;
    if (group.id === metaId || !this.#isOver()) return false;
    const hasStopped = this.#own.stopped.includes(group.id);
    return this.#isQuorum(group, hasStopped ? ["room", "full", "over"] : ["room", "full"]);
  }

  /** Whether a quorum of acceptors is reachable and in one of these states. */
  #isQuorum({ id, acceptors, q2 }: GroupSpec, states: readonly Room[], withSelf = false): boolean {
    const { self, view } = this.#options;
    const { peers } = view();
    const counts = (node: NodeId): boolean =>
      node === self ? withSelf : peers.some((peer) => peer.node === node && !peer.suspected);
    return acceptors.filter((node) => counts(node) && states.includes(this.#roomOf(node, id))).length >= q2;
  }

  #roomOf(node: NodeId, group: GroupId): Room {
    const { room, stopped } = node === this.#options.self ? this.#own : this.#peers.get(node) ?? notFull;
    return stopped.includes(group) ? "stopped" : room;
  }
}

export function diskFull(state: string, facts: Record<string, unknown> = {}): CarillonError {
  return new CarillonError("disk-full", `Cannot order a command: ${state}`, {
    retryable: true,
    retryAfterMs: 5_000,
    facts,
  });
}
