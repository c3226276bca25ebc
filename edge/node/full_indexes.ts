/**
 * Tracks which key indexes have used up their share of the memory budget, on this node and its peers. Every replica
 * must apply what is ordered, so a full node tells the other replicas of its groups to refuse new keys too.
 */
import type { AdvisoryOn } from "../../core/advisory.ts";
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import { metaId, replicates, type Topology } from "../../core/topology.ts";
import type { FullIndex, KeySpace } from "../../services/call/key_space.ts";
import { nameOf } from "../health/status.ts";
import type { Clock } from "../runtime.ts";

/** Reports are repeated at this interval, and expire after the next. */
const repeatMs: Millis = 250;
const reportMs: Millis = 2_000;
/** About the fastest that an index grows. */
const bytesPerMs = 256 << 10;
const pollMsMin: Millis = 20;
const pollMsMax: Millis = 2_000;
/** A full node accepts new keys again below this fraction of its limit, so that it does not flap. */
const resumeBelow = 0.95;

export interface FullIndexesOptions {
  readonly self: NodeId;
  readonly topology: Topology;
  readonly clock: Clock;
  readonly limitBytes: number;
  /** The size of all indexes of this node. */
  readonly usedBytes: () => number;
  readonly send: (to: readonly NodeId[], message: AdvisoryOn<"index">) => void;
  readonly log: (message: string) => void;
}

export class FullIndexes implements KeySpace {
  isShort = false;
  /** Whether this node's own indexes are full. */
  isFull = false;
  readonly #options: FullIndexesOptions;
  readonly #peers = new Map<NodeId, { readonly limitBytes: number; readonly until: Millis }>();
  #cancel: () => void = () => {};
  #closed = false;

  constructor(options: FullIndexesOptions) {
    this.#options = options;
  }

  start(): void {
    this.#poll();
  }

  close(): void {
    this.#closed = true;
    this.#cancel();
  }

  onAdvisory(from: NodeId, { limitBytes }: AdvisoryOn<"index">): void {
    if (limitBytes === 0) this.#peers.delete(from);
    else this.#peers.set(from, { limitBytes, until: this.#options.clock.now().mono + reportMs });
    if (!this.isShort) this.#poll();
  }

  fullIndexOf(id: GroupId): FullIndex | null {
    const { self, topology, limitBytes } = this.#options;
    // Cluster changes and credentials must work on a full node.
    const group = id === metaId ? undefined : topology.groups.find((one) => one.id === id);
    if (group === undefined || !group.learners.includes(self)) return null;
    const name = nameOf(topology.nodes);
    // Deletions take effect immediately.
    if (this.isFull && !this.#isOver()) this.#poll();
    if (this.isFull) return { node: name(self), limitBytes };
    for (const [node, { limitBytes }] of this.#peers) {
      if (replicates(group, node)) return { node: name(node), limitBytes };
    }
    return null;
  }

  #isOver(): boolean {
    const { usedBytes, limitBytes } = this.#options;
    return usedBytes() >= (this.isFull ? resumeBelow : 1) * limitBytes;
  }

  #poll(): void {
    if (this.#closed) return;
    const { clock, limitBytes, usedBytes, log } = this.#options;
    const now = clock.now().mono;
    for (const [node, { until }] of this.#peers) if (until < now) this.#peers.delete(node);
    const wasFull = this.isFull;
    this.isFull = this.#isOver();
    if (this.isFull !== wasFull) {
      log(
        this.isFull
          ? "The key index has used up its share of the memory budget: new keys are refused; delete keys or raise node.memoryMb"
          : "The key index has room again: new keys are accepted",
      );
    }
    if (this.isFull || wasFull) this.#report();
    this.isShort = this.isFull || this.#peers.size > 0;
    const untilFullMs = this.isFull ? Infinity : (limitBytes - usedBytes()) / bytesPerMs;
    const waitMs = Math.min(Math.max(untilFullMs, pollMsMin), this.isShort ? repeatMs : pollMsMax);
    this.#cancel();
    this.#cancel = clock.wakeAt(now + waitMs, () => this.#poll(), waitMs / 4);
  }

  /** Only a node with a replica of a group proposes writes to its keys. */
  #report(): void {
    const { self, topology, limitBytes, send } = this.#options;
    const groups = topology.groups.filter((group) => replicates(group, self));
    const others = [...new Set(groups.flatMap(({ learners }) => learners))].filter((node) => node !== self);
    if (others.length === 0) return;
    send(others, { kind: "advisory", topic: "index", limitBytes: this.isFull ? limitBytes : 0 });
  }
}
