/**
 * Tracks which state has used up its share of the memory budget, on this node and its peers. Every replica must apply what
 * is ordered, so a full node tells the nodes that propose for its groups to refuse that growth too.
 */
import type { AdvisoryOn, Growth, Shortfall } from "../../../core/advisory.ts";
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import { replicates, type Topology } from "../../../core/topology.ts";
import type { StateBytes } from "../../../services/api/status.ts";
import {
  type FullIndex,
  fullText,
  type KeySpace,
  type ParkedClaim,
  remedyText,
} from "../../../services/call/memory/key_space.ts";
import type { StreamRoom } from "../../../services/call/memory/stream_room.ts";
import { peerRoom, type Readers } from "../../access/readers.ts";
import { nameOf } from "../../health/status.ts";
import type { Clock } from "../../runtime.ts";
import { ParkedRoom } from "./parked_room.ts";
import { assess, type StateLimits } from "./shortfalls.ts";

/** Reports are repeated at this interval, and expire after the next. */
const repeatMs: Millis = 250;
const reportMs: Millis = 2_000;
/** About the fastest that the state grows. */
const bytesPerMs = 256 << 10;
const pollMsMin: Millis = 20;
const pollMsMax: Millis = 2_000;

export interface FullIndexesOptions {
  readonly self: NodeId;
  readonly topology: Topology;
  readonly clock: Clock;
  readonly limits: StateLimits;
  readonly readers?: Readers;
  /** Of all groups of this node. */
  readonly measure: () => StateBytes;
  readonly send: (to: readonly NodeId[], message: AdvisoryOn<"memory">) => void;
  readonly log: (message: string) => void;
}

export class FullIndexes implements KeySpace {
  isShort = false;
  /** What this node itself has no room for. */
  own: readonly Shortfall[] = [];
  readonly #options: FullIndexesOptions;
  readonly #peers = new Map<NodeId, { readonly shortfalls: readonly Shortfall[]; readonly until: Millis }>();
  readonly #parked: ParkedRoom;
  #reportedAt: Millis = -Infinity;
  #cancel: () => void = () => {};
  #closed = false;

  constructor(options: FullIndexesOptions) {
    this.#options = options;
    this.#parked = new ParkedRoom(() => options.clock.now().mono, options.limits.parkedBytes);
  }

  start(): void {
    this.#poll();
  }

  close(): void {
    this.#closed = true;
    this.#cancel();
  }

  onAdvisory(from: NodeId, { shortfalls }: AdvisoryOn<"memory">): void {
    if (shortfalls.length === 0) this.#peers.delete(from);
    else this.#peers.set(from, { shortfalls, until: this.#options.clock.now().mono + reportMs });
    if (!this.isShort) this.#poll();
  }

  fullIndexOf(id: GroupId, growth: Growth = "entries"): FullIndex | null {
    const { self, topology } = this.#options;
    const group = topology.groups.find((one) => one.id === id);
    const isGlobal = isOfAllNodes({ growth });
    if (!isGlobal && !group?.learners.includes(self)) return null;
    const fullAt = (node: NodeId, shortfalls: readonly Shortfall[]): FullIndex | null => {
      const found = shortfalls.find((one) => one.growth === growth);
      return found === undefined ? null : { ...found, node: nameOf(topology.nodes)(node) };
    };
    // Deletions take effect immediately.
    if (fullAt(self, this.own) !== null) this.#assess();
    let full = fullAt(self, this.own);
    for (const [node, { shortfalls }] of this.#peers) {
      if (isGlobal || replicates(group!, node)) full ??= fullAt(node, shortfalls);
    }
    return full;
  }

  reserveParked(bytes: number): (() => void) | null {
    return this.#parked.reserve(bytes);
  }

  awaitParked(claim: ParkedClaim, admit: (release: () => void) => void): (() => void) | null {
    return this.#parked.wait(claim, admit);
  }

  parkedFull(): FullIndex {
    const { self, topology, limits: { parkedBytes: limitBytes } } = this.#options;
    return { growth: "parked", kind: "parked", limitBytes, node: nameOf(topology.nodes)(self) };
  }

  streamRoom(signal: AbortSignal): StreamRoom | undefined {
    const { readers } = this.#options;
    return readers && peerRoom(readers, signal);
  }

  get limits(): StateLimits {
    return this.#options.limits;
  }

  #poll(): void {
    if (this.#closed) return;
    const { clock } = this.#options;
    const now = clock.now().mono;
    for (const [node, { until }] of this.#peers) if (until < now) this.#peers.delete(node);
    const untilFullMs = this.#assess() / bytesPerMs;
    const waitMs = Math.min(Math.max(untilFullMs, pollMsMin), this.isShort ? repeatMs : pollMsMax);
    this.#cancel();
    this.#cancel = clock.wakeAt(now + waitMs, () => this.#poll(), waitMs / 4);
  }

  /** Returns the bytes until the next refusal. */
  #assess(): number {
    const { self, topology, clock, measure, log } = this.#options;
    const before = this.own;
    const { shortfalls, roomBytes } = assess(measure(), this.limits, before);
    this.own = shortfalls;
    this.isShort = shortfalls.length > 0 || this.#peers.size > 0;
    const added = shortfalls.filter(({ growth }) => before.every((one) => one.growth !== growth));
    for (const one of added.filter(isLasting)) {
      log(`Memory is full: ${fullText({ ...one, node: nameOf(topology.nodes)(self) })}. ${remedyText(one)}`);
    }
    if (before.some(isLasting) && !shortfalls.some(isLasting)) {
      log("Memory has room again: new keys are accepted");
    }
    const isDue = shortfalls.length > 0 && clock.now().mono >= this.#reportedAt + repeatMs;
    if (isDue || added.length > 0 || shortfalls.length < before.length) {
      this.#report([...before, ...shortfalls].some(isOfAllNodes));
    }
    return roomBytes;
  }

  /** Only a node with a replica of a group proposes its commands. */
  #report(isForAll: boolean): void {
    const { self, topology, clock, send } = this.#options;
    this.#reportedAt = clock.now().mono;
    const nodes = isForAll
      ? topology.nodes.map(({ id }) => id)
      : topology.groups.filter((group) => replicates(group, self)).flatMap(({ learners }) => learners);
    const others = [...new Set(nodes)].filter((node) => node !== self);
    if (others.length === 0) return;
    send(others, { kind: "advisory", topic: "memory", shortfalls: this.own });
  }
}

function isOfAllNodes({ growth }: Pick<Shortfall, "growth">): boolean {
  return growth === "catalog" || growth === "ranges";
}

/** Parked commands can come and go several times a second. */
function isLasting({ growth }: Shortfall): boolean {
  return growth !== "parked";
}
