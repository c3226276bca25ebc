/**
 * The faults of a run: partitions, delayed paths, crashes, pauses, clock steps and forced leadership transfers. They
 * are healed at the end.
 */
import type { Epoch, Quorums } from "../../core/epoch.ts";
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import { excused } from "../search/excusing.ts";
import type { Host } from "./host.ts";
import type { Network } from "./network.ts";
import { indispensable, type PermanentFault, type Plan } from "./plan.ts";
import type { Prng } from "./prng.ts";
import type { EventQueue } from "./queue.ts";

export interface FaultCounts {
  partitions: number;
  oneWayCuts: number;
  holds: number;
  crashes: number;
  pauses: number;
  clockSteps: number;
  handovers: number;
  staleCoordinators: number;
}

/** The acceptors of a group in its present epoch. */
export interface Electorate {
  readonly group: GroupId;
  readonly voters: Epoch;
  /** A new set of acceptors has been requested, but its epoch has not started. */
  readonly isChanging: boolean;
}

export class Faults {
  readonly counts: FaultCounts = {
    partitions: 0,
    oneWayCuts: 0,
    holds: 0,
    crashes: 0,
    pauses: 0,
    clockSteps: 0,
    handovers: 0,
    staleCoordinators: 0,
  };
  /** After healing: the node that stays broken, and how. */
  permanentFault: PermanentFault = "none";
  broken: NodeId = 0;
  #over = false;
  readonly #plan: Plan;
  readonly #queue: EventQueue;
  readonly #prng: Prng;
  readonly #network: Network;
  readonly #hosts: ReadonlyMap<NodeId, Host>;
  readonly #crash: (host: Host) => void;
  readonly #start: (host: Host) => void;
  readonly #mayLose: (node: NodeId) => boolean;
  readonly #voters: () => readonly Quorums[];
  readonly #electorates: () => readonly Electorate[];
  readonly #isAlone: (node: NodeId) => boolean;

  constructor(
    options: {
      plan: Plan;
      queue: EventQueue;
      prng: Prng;
      network: Network;
      hosts: ReadonlyMap<NodeId, Host>;
      crash: (host: Host) => void;
      start: (host: Host) => void;
      /** Whether a diskless node can crash without losing the last copy of a checkpoint that is still needed. */
      mayLose: (node: NodeId) => boolean;
      /** The past, present and requested acceptor sets of all groups. */
      voters: () => readonly Quorums[];
      /** The current acceptors of each group. */
      electorates: () => readonly Electorate[];
      /** Whether a node has the only copy of state that other nodes need. */
      isAlone: (node: NodeId) => boolean;
    },
  ) {
    this.#plan = options.plan;
    this.#queue = options.queue;
    this.#prng = options.prng;
    this.#network = options.network;
    this.#hosts = options.hosts;
    this.#crash = options.crash;
    this.#start = options.start;
    this.#mayLose = options.mayLose;
    this.#voters = options.voters;
    this.#electorates = options.electorates;
    this.#isAlone = options.isAlone;
  }

  begin(): void {
    const { faultRates, clock } = this.#plan;
    this.#every("partition", faultRates.partitionEveryMs, (prng) => this.#partition(prng));
    this.#every("hold", faultRates.holdEveryMs, (prng) => this.#hold(prng));
    this.#every("crash", faultRates.crashEveryMs, (prng) => this.#crashOne(prng));
    this.#every("pause", faultRates.pauseEveryMs, (prng) => this.#pause(prng));
    this.#every("handover", faultRates.handoverEveryMs, (prng) => this.#handover(prng));
    this.#every("eclipse", faultRates.staleCoordinatorEveryMs, (prng) => this.#isolateCoordinator(prng));
    this.#every("unreachable", faultRates.unreachableEveryMs, (prng) => {
      const [node, other] = prng.sample(this.#nodes, 2);
      this.#hosts.get(node!)!.submit({ kind: "unreachable", node: other! });
    });
    if (clock.stepMs > 0) {
      this.#every("clock", clock.stepEveryMs, (prng) => {
        this.counts.clockSteps++;
        this.#hosts.get(prng.pick(this.#nodes))!.clock.step(prng.range(-clock.stepMs, clock.stepMs));
      });
    }
  }

  /** Ends all faults, except for one permanent fault that leaves every group its quorums. */
  heal(): void {
    this.#over = true;
    this.#network.mendAll();
    this.#network.faults = {
      delayMinMs: 0.1,
      delayTypicalMs: 0.5,
      loss: 0,
      duplicate: 0,
      inOrder: this.#network.faults.inOrder,
    };
    for (const host of this.#hosts.values()) {
      host.disk.faults = { ...host.disk.faults, syncMinMs: 0.1, syncTypicalMs: 0.2, stallChance: 0 };
      host.resume();
    }
    this.#leavePermanentFault();
    for (const host of this.#hosts.values()) {
      if (!host.up && !(this.permanentFault === "dead" && host.id === this.broken)) this.#start(host);
    }
  }

  #leavePermanentFault(): void {
    const voters = this.#voters();
    const candidates = this.#nodes.filter((node) => !indispensable(voters, node) && !this.#isAlone(node));
    if (this.#plan.permanentFault === "none" || candidates.length === 0) return;
    // A node that has lost its promises must reach every other acceptor, so none may stay broken.
    if (this.#plan.durability === "memory") return;
    this.permanentFault = this.#plan.permanentFault;
    this.broken = this.#prng.pick(candidates);
    const host = this.#hosts.get(this.broken)!;
    if (this.permanentFault === "dead") {
      if (host.up) this.#crash(host);
      return;
    }
    for (const other of this.#nodes) {
      if (this.permanentFault === "deaf") this.#network.cut(other, this.broken);
      else this.#network.cut(this.broken, other);
    }
  }

  get #nodes(): NodeId[] {
    return [...this.#hosts.keys()];
  }

  #partition(prng: Prng): void {
    this.counts.partitions++;
    const mode = prng.pick(["split", "isolate", "deaf", "mute", "path", "bridge"]);
    const nodes = this.#aimed(prng, prng.shuffle(this.#nodes));
    const cuts: [NodeId, NodeId][] = [];
    const [first, second] = nodes;
    for (const other of nodes) {
      if (other === first) continue;
      if (mode === "isolate" || mode === "deaf") cuts.push([other, first!]);
      if (mode === "isolate" || mode === "mute") cuts.push([first!, other]);
    }
    if (mode === "path") cuts.push([first!, second!]);
    if (mode === "split" || mode === "bridge") {
      const size = prng.between(1, nodes.length - 1);
      // A bridge node stays connected to both sides.
      const left = nodes.slice(0, size);
      const right = nodes.slice(mode === "bridge" ? size + 1 : size);
      for (const a of left) for (const b of right) cuts.push([a, b], [b, a]);
    }
    if (mode === "deaf" || mode === "mute" || mode === "path") this.counts.oneWayCuts++;
    for (const [from, to] of cuts) this.#network.cut(from, to);
    this.#queue.after(prng.longTail(this.#plan.faultRates.partitionLastsMs), () => {
      if (this.#over) return;
      for (const [from, to] of cuts) this.#network.mend(from, to);
    });
  }

  /** Half of the time, puts a coordinator first, because its failure has the greatest effect. */
  #aimed(prng: Prng, nodes: readonly NodeId[]): readonly NodeId[] {
    const coordinators = nodes.filter((node) =>
      this.#hosts.get(node)!.view?.groups.some((group) => group.coordinates !== 0)
    );
    if (coordinators.length === 0 || prng.chance(0.5)) return nodes;
    const first = prng.pick(coordinators);
    return [first, ...nodes.filter((node) => node !== first)];
  }

  /** Delays messages from or to one node without losing any. This produces stale coordinators. */
  #hold(prng: Prng): void {
    this.counts.holds++;
    const node = this.#aimed(prng, prng.shuffle(this.#nodes))[0]!;
    const until = this.#queue.now + prng.longTail(this.#plan.faultRates.partitionLastsMs);
    const way = prng.pick(["out", "in", "both"]);
    for (const other of this.#nodes) {
      if (other === node || prng.chance(0.2)) continue;
      if (way !== "in") this.#network.hold(node, other, until);
      if (way !== "out") this.#network.hold(other, node, until);
    }
  }

  /**
   * Separates a coordinator from the other acceptors, and lets only those receive from its successor. Learners then
   * receive from the old coordinator, and from acceptors that have promised the new one.
   */
  #isolateCoordinator(prng: Prng): void {
    const led = [...this.#hosts.values()].flatMap((host) =>
      (host.view?.groups ?? []).flatMap(({ group, coordinates }) =>
        coordinates === 0 ? [] : [{ node: host.id, group }]
      )
    );
    if (led.length === 0) return;
    this.counts.staleCoordinators++;
    const { node, group } = prng.pick(led);
    const others = prng.shuffle(
      this.#plan.topology.groups.find(({ id }) => id === group)!.acceptors.filter((other) => other !== node),
    );
    const until = this.#queue.now + prng.range(1, 3) * this.#plan.faultRates.partitionLastsMs;
    for (const other of others) {
      this.#network.hold(node, other, until);
      this.#network.hold(other, node, until);
    }
    const [successor] = others;
    for (const other of this.#nodes) {
      if (other !== successor && !others.includes(other)) this.#network.hold(successor!, other, until);
    }
  }

  #crashOne(prng: Prng): void {
    const up = [...this.#hosts.values()].filter((host) =>
      host.up && (this.#mayForget(host.id) || !excused("diskless-crash"))
    );
    if (up.length === 0) return;
    this.counts.crashes++;
    const host = prng.pick(up);
    this.#crash(host);
    this.#queue.after(prng.longTail(this.#plan.faultRates.downMs), () => {
      if (!this.#over && !host.up) this.#start(host);
    });
  }

  /**
   * Whether the node may crash. Without disks, only one acceptor of a group may be down or without a vote at
   * a time, and the others must be able to begin a ballot without it. While acceptors change, none may crash:
   * until a new acceptor has entered the epoch, a former one may have the only copy of the log's end.
   * If logs have been trimmed, only one replica may be without a checkpoint, and never the only one.
   */
  #mayForget(node: NodeId): boolean {
    if (this.#plan.durability !== "memory") return true;
    if (!this.#mayLose(node)) return false;
    return this.#electorates().every(({ group, voters: { acceptors, q1, number }, isChanging }) => {
      const remembers = (other: NodeId): boolean => this.#remembers(other, group, number);
      if (isChanging || number > 0 && !acceptors.some(remembers)) return false;
      return !acceptors.includes(node) || q1 < acceptors.length && acceptors.every(remembers);
    });
  }

  #remembers(node: NodeId, group: GroupId, epoch: number): boolean {
    const host = this.#hosts.get(node)!;
    const seen = host.view?.groups.find((view) => view.group === group);
    return host.up && seen !== undefined && seen.voting && seen.epoch === epoch;
  }

  #pause(prng: Prng): void {
    this.counts.pauses++;
    this.#hosts.get(prng.pick(this.#nodes))!.pause(
      this.#queue.now + prng.longTail(this.#plan.faultRates.pauseMs),
    );
  }

  #handover(prng: Prng): void {
    this.counts.handovers++;
    const group = prng.pick(this.#plan.topology.groups);
    const to = prng.pick([0, ...group.acceptors]);
    for (const node of group.acceptors) {
      this.#hosts.get(node)!.submit({ kind: "handover", group: group.id, to });
    }
  }

  #every(name: string, mean: Millis, act: (prng: Prng) => void): void {
    if (mean === Infinity) return;
    const prng = this.#prng.split(name);
    const next = (): void => {
      this.#queue.after(prng.range(0, 2 * mean), () => {
        if (this.#over) return;
        act(prng);
        next();
      });
    };
    next();
  }
}
