/** Which nodes and paths the faults have disturbed, and until when. It is read from the simulated machines and network. */
import type { Millis, NodeId } from "../../../core/ids.ts";
import { has } from "../features/feature.ts";
import type { Machine } from "../machine.ts";
import type { World } from "../world.ts";

/** A read lease runs out in 1.5 s, an election takes a lease of 1.3 s, and a full disk is reported for 3 s. */
export const settleMs: Millis = 3_000;
/**
 * Back-offs and backlogs grow with a fault, so its duration is added, up to this. A link gives up a silent connection or
 * attempt within 5 s (http2/lane.ts), and dials again within 1 s (backoff.ts).
 */
const catchUpMsMax: Millis = 6_000;
/** The workloads can saturate a path with less bandwidth. */
const ampleBytesPerMs = 10_000;

/** Others stop waiting for what is `silent`. What is `impaired` still responds, so it can delay them. */
type State = "healthy" | "impaired" | "silent";

export class Disturbance {
  /** A call that begins later can count on this node or path. */
  until: Millis = -Infinity;
  /** A call that begins later, and can do without this node or path, is not delayed by it. */
  delaysUntil: Millis = -Infinity;
  /** When it began, counting earlier ones from which it had not recovered, and when it was last seen. */
  since: Millis = 0;
  lastAt: Millis = -Infinity;
  #state: State = "healthy";

  note(state: State, now: Millis): void {
    const before = this.#state;
    this.#state = state;
    if (state === "healthy" && before === "healthy") return;
    this.lastAt = now;
    if (now > this.until) this.since = now;
    this.until = now + settleMs + Math.min(now - this.since, catchUpMsMax);
    if (state !== "silent") this.delaysUntil = this.until;
    else if (before !== "silent") this.delaysUntil = now + settleMs;
  }
}

export class Disturbances {
  readonly #world: World;
  readonly #all = new Map<number, Disturbance>();
  readonly #incarnations = new Map<NodeId, number>();
  /** The acceptors that had yet to gain a vote when all groups had coordinators. */
  readonly #lateFounders = new Set<NodeId>();
  #hasFormed = false;

  constructor(world: World) {
    this.#world = world;
  }

  /** Of the path between two nodes, in either direction, or of the node itself if they are the same. */
  of(a: NodeId, b: NodeId = a): Disturbance {
    const key = keyOf(a, b);
    if (!this.#all.has(key)) this.#all.set(key, new Disturbance());
    return this.#all.get(key)!;
  }

  get lastAt(): Millis {
    return Math.max(...[...this.#all.values()].map(({ lastAt }) => lastAt));
  }

  /** When the oldest disturbance began that a call of this time meets; that time itself if none is older. */
  beganBy(calledAt: Millis): Millis {
    return Math.min(
      calledAt,
      ...this.#all.values().filter(({ until }) => calledAt <= until).map(({ since }) => since),
    );
  }

  /** Whether this holds for one of the nodes, or for a path between two. */
  some(nodes: readonly NodeId[], holds: (disturbance: Disturbance) => boolean): boolean {
    return nodes.some((a) => nodes.some((b) => a <= b && holds(this.of(a, b))));
  }

  /** What a call that began at this time could not count on. */
  describe(calledAt: Millis): string {
    const { machines, network } = this.#world;
    const nodes = [...machines.keys()];
    const names = nodes.flatMap((a) =>
      nodes.filter((b) => a <= b && calledAt <= this.of(a, b).until).map((b) => {
        if (a === b) return `n${a}`;
        const [out, back] = [network.isCut(a, b), network.isCut(b, a)];
        return out === back ? `n${a}-n${b}` : out ? `n${a}>n${b}` : `n${b}>n${a}`;
      })
    );
    return `disturbed: ${names.join(" ") || "nothing"}`;
  }

  /** Forgets the cluster's start. A path that is still bad keeps its age, since its link may have been silent all along. */
  clear(): void {
    this.#hasFormed = true;
    const { machines } = this.#world;
    for (const [a, { incarnation }] of machines) {
      const node = incarnation?.node;
      const lacksVote = node?.standing === "unconfirmed" &&
        node.wholeView().groups.some(({ acceptors, voting }) => acceptors.includes(a) && !voting);
      if (lacksVote) this.#lateFounders.add(a);
      for (const b of machines.keys()) {
        if (a === b ? !this.#lateFounders.has(a) : this.#stateBetween(a, b) === "healthy") {
          this.#all.delete(keyOf(a, b));
        }
      }
    }
  }

  observe(): void {
    const { machines, network, loop: { queue: { now } } } = this.#world;
    for (const [a, b] of network.breaks.splice(0)) this.of(a, b).note("impaired", now);
    for (const [a, machine] of machines) {
      this.of(a).note(this.#stateOf(machine), now);
      for (const b of machines.keys()) if (a < b) this.of(a, b).note(this.#stateBetween(a, b), now);
    }
  }

  #stateOf({ id, incarnation, incarnations, paused, stalledGroups, disk }: Machine): State {
    const hasRestarted = incarnations > (this.#incarnations.get(id) ?? 0);
    this.#incarnations.set(id, incarnations);
    if (hasRestarted) return "impaired";
    if (incarnation === null || paused) return "silent";
    if (!incarnation.up || incarnation.leaving) return "impaired";
    if (disk.full || disk.slowMs > 0 || stalledGroups.length > 0) return "impaired";
    const { faults, members, plan, loop } = this.#world;
    // A removed node runs until it learns of that.
    if (members.departs(id) && this.#world.topology.nodes.every((node) => node.id !== id)) return "impaired";
    // The clients can begin before the last founder has a vote. On a bad network or slow disks, no founder may have one yet.
    const isLate = !this.#world.isHealed &&
      (this.#hasFormed ? this.#lateFounders.has(id) : has(plan, "slow-syncs"));
    const isForming = (isLate || !this.#hasFormed && has(plan, "bad-network")) &&
      incarnation.node!.standing === "unconfirmed";
    // Only a node that is new or has lost data may withhold its vote. The check of liveness bounds for how long.
    const mayBeNew = loop.queue.now <= this.of(id).until && (isForming || has(plan, "diskless", "bootstrap"));
    const isRejoining = (mayBeNew || incarnations > 1) &&
      incarnation.node!.wholeView().groups.some(({ group, acceptors, voting, isDiverged }) =>
        (isDiverged || !voting && acceptors.includes(id)) &&
        (mayBeNew || faults.dataLoss.mayHaveForgotten(group))
      );
    return isRejoining ? "impaired" : "healthy";
  }

  #stateBetween(a: NodeId, b: NodeId): State {
    const { network, plan: { link, limits } } = this.#world;
    if (network.isCut(a, b) || network.isCut(b, a)) return "silent";
    const { loss, bytesPerMs, datagrams, delayTypicalMs } = network.faults;
    const drops = loss > 0 || link !== "h2" && datagrams.loss + datagrams.corrupt + datagrams.late > 0;
    // `longTail` has a maximum of 50 times its argument.
    const longestMs = 50 * delayTypicalMs + Math.max(network.extraMs(a, b), network.extraMs(b, a));
    return drops || bytesPerMs < ampleBytesPerMs || longestMs > limits.stallMs ? "impaired" : "healthy";
  }
}

function keyOf(a: NodeId, b: NodeId): number {
  return 1_000 * Math.min(a, b) + Math.max(a, b);
}
