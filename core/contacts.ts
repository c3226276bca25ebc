/**
 * Chooses the nodes with which this one exchanges heartbeats (R18):
 *
 * - its *neighbours*: the nodes that share a data group with it, and those next to it in the relay tree;
 * - nodes that it *watches* for a while, because a request needs them;
 * - nodes that ask for heartbeats, for as long as they do.
 */
import type { Context } from "./context.ts";
import type { Group } from "./group/group.ts";
import type { GroupId, Millis, NodeId } from "./ids.ts";
import type { Heartbeat, HeartbeatMode } from "./message.ts";
import { metaId } from "./topology.ts";
import { Tree } from "./tree.ts";

/** How long a node is watched after its last use. */
const watchMs: Millis = 10_000;
/** A former neighbour is kept this long, so that the tree stays connected while it changes. */
const lingerMs: Millis = 3_000;
/** How long a stand-in for the parent has to respond before more are tried. */
const attemptMs: Millis = 1_000;

export class Contacts {
  /** Contacts that have yet to get their first heartbeat. */
  readonly fresh = new Set<NodeId>();
  readonly #context: Context;
  readonly #groups: ReadonlyMap<GroupId, Group>;
  #neighbours: ReadonlySet<NodeId> = new Set();
  /** The nodes that share a data group with this one. */
  #mates: ReadonlySet<NodeId> = new Set();
  #regions: ReadonlyMap<NodeId, string> = new Map();
  #children: readonly NodeId[] = [];
  /** The parent and its stand-ins, of which the first `#tried` are neighbours. */
  #candidates: readonly NodeId[] = [];
  #tried = 1;
  /** When to try more candidates; null while one responds. */
  #attemptEndsAt: Millis | null = Infinity;
  readonly #watchedUntil = new Map<NodeId, Millis>();
  /** The watched nodes that still count as neighbours. */
  readonly #lingersUntil = new Map<NodeId, Millis>();
  /** The peers that ask for heartbeats, and why. */
  readonly #asking = new Map<NodeId, HeartbeatMode>();
  #isStale = false;
  #hasStarted = false;

  constructor(context: Context, groups: ReadonlyMap<GroupId, Group>) {
    this.#context = context;
    this.#groups = groups;
  }

  /** Call when the topology or the hosted groups have changed. */
  configure(): void {
    const { topology, self, isSparse } = this.#context;
    const tree = isSparse ? new Tree(topology) : null;
    const candidates = tree?.candidatesOf(self) ?? [];
    if (candidates[0] !== this.#candidates[0]) {
      this.#tried = 1;
      this.#attemptEndsAt = Infinity;
    }
    this.#candidates = candidates;
    this.#children = tree?.childrenOf(self) ?? [];
    this.#regions = new Map(topology.nodes.map(({ id, region }) => [id, region]));
    this.#adopt();
  }

  /** The members of a group have changed. */
  invalidate(): void {
    this.#isStale ||= this.#context.isSparse;
  }

  #adopt(): void {
    const { self, peers, now } = this.#context;
    const groups = [...this.#groups.values()];
    const before = this.#neighbours;
    const neighbours = new Set([
      ...groups.flatMap(({ shape }) => shape.holders),
      ...this.#children,
      ...this.#candidates.slice(0, this.#tried),
    ]);
    neighbours.delete(self);
    this.#neighbours = neighbours;
    this.#mates = new Set(groups.flatMap(({ id, shape }) => id === metaId ? [] : shape.others));
    for (const node of before) {
      if (peers.hears(node, now) && this.#watch(node, lingerMs)) this.#lingersUntil.set(node, now + lingerMs);
    }
    for (const others of [this.#watchedUntil, this.#lingersUntil, this.#asking]) {
      for (const node of others.keys()) if (!this.#regions.has(node)) others.delete(node);
    }
    this.#isStale = false;
    this.#apply();
  }

  #apply(): void {
    const { peers, now, isSparse } = this.#context;
    const all = new Set([...this.#neighbours, ...this.#watchedUntil.keys(), ...this.#asking.keys()]);
    const gone = [...peers.nodes].filter((node) => !all.has(node));
    for (const node of all) if (isSparse && !peers.has(node)) this.fresh.add(node);
    peers.adopt(all, this.#hasStarted ? now : -Infinity);
    for (const node of gone) {
      this.fresh.delete(node);
      for (const group of this.#groups.values()) group.onParted(node);
    }
  }

  /** Exchanges heartbeats with these nodes for a while. */
  watch(nodes: Iterable<NodeId>, forMs: Millis = watchMs): void {
    let isNew = false;
    for (const node of nodes) isNew = this.#watch(node, forMs) && !this.#context.peers.has(node) || isNew;
    if (isNew) this.#apply();
  }

  #watch(node: NodeId, forMs: Millis): boolean {
    const { self, now } = this.#context;
    if (node === self || this.#neighbours.has(node) || !this.#regions.has(node)) return false;
    this.#watchedUntil.set(node, Math.max(now + forMs, this.#watchedUntil.get(node) ?? now));
    return true;
  }

  isMember(node: NodeId): boolean {
    return this.#context.peers.has(node) || this.#regions.has(node) && node !== this.#context.self;
  }

  /** Call first for each heartbeat. Its sender becomes a contact if it asks for that. */
  onHeartbeat(from: NodeId, { mode = "watch" }: Heartbeat): void {
    const isChanged = mode === "reply" ? this.#asking.delete(from) : !this.#context.peers.has(from);
    if (mode !== "reply") this.#asking.set(from, mode);
    if (isChanged) this.#apply();
  }

  modeFor(node: NodeId): HeartbeatMode {
    return this.#hasChosen(node) ? "neighbour" : this.#watchedUntil.has(node) ? "watch" : "reply";
  }

  /** Whether either node has chosen the other as a neighbour. */
  isNeighbour(node: NodeId): boolean {
    return this.#hasChosen(node) || this.#asking.get(node) === "neighbour";
  }

  #hasChosen(node: NodeId): boolean {
    return this.#neighbours.has(node) || this.#context.now < (this.#lingersUntil.get(node) ?? -Infinity);
  }

  isMate(node: NodeId): boolean {
    return this.#mates.has(node);
  }

  isInRegion(node: NodeId): boolean {
    return this.#regions.get(node) === this.#regions.get(this.#context.self);
  }

  /** The nodes below this one in the tree, and those for which it stands in as the parent. */
  get children(): NodeId[] {
    const adopted = [...this.#asking].filter(([node, mode]) =>
      mode === "neighbour" && !this.#neighbours.has(node)
    );
    return [...this.#children, ...adopted.map(([node]) => node)];
  }

  /** Call before each drain. Heartbeats wake the node often enough for these timers. */
  review(): void {
    const { peers, now, isSparse } = this.#context;
    this.#hasStarted = true;
    if (this.#candidates.length > 0) this.#findParent();
    if (this.#isStale) this.#adopt();
    if (!isSparse) return;
    let isChanged = false;
    for (const [node, until] of this.#watchedUntil) {
      if (now >= until) isChanged = this.#watchedUntil.delete(node);
    }
    // A node that stops asking just falls silent, which is no sign of a failure.
    for (const node of this.#asking.keys()) {
      if (peers.suspected(node, now)) isChanged = this.#asking.delete(node);
    }
    if (isChanged) this.#apply();
  }

  /** Keeps the first candidate that responds, and those before it, so that it notices their return. */
  #findParent(): void {
    const { peers, now } = this.#context;
    const before = this.#tried;
    let found = 0;
    for (; found < Math.min(before, this.#candidates.length); found++) {
      const node = this.#candidates[found]!;
      if (peers.hears(node, now) && !peers.deaf(node, now) && !peers.missesUs(node)) break;
    }
    if (found < Math.min(before, this.#candidates.length)) {
      this.#tried = found + 1;
      this.#attemptEndsAt = null;
    } else if (this.#attemptEndsAt === Infinity) this.#attemptEndsAt = now + attemptMs;
    else if (now >= (this.#attemptEndsAt ?? now)) {
      this.#tried = Math.min(2 * before + 1, this.#candidates.length);
      this.#attemptEndsAt = now + attemptMs;
    }
    this.#isStale ||= this.#tried !== before;
  }
}
