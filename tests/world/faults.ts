/** Injects the plan's faults, and heals them at the end, except for a permanent fault. */
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import { metaId, type Topology } from "../../core/topology.ts";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { excused } from "../search/excusing.ts";
import { harmless } from "./datagrams.ts";
import {
  describeFault,
  type Fault,
  type FaultKind,
  type Moment,
  pathsOf,
  reachedBy,
  type Victim,
} from "./fault.ts";
import type { Errors } from "./check/errors.ts";
import type { Promises } from "./check/promises.ts";
import type { Samples } from "./check/samples.ts";
import { shardsIn } from "./check/shards.ts";
import type { Coverage } from "./coverage.ts";
import { DataLoss } from "./data_loss.ts";
import type { Machine } from "./machine.ts";
import { MarkTriggers } from "./mark_triggers.ts";
import { type Network, outside } from "./network.ts";
import type { Operator } from "./operator.ts";
import type { Plan } from "./plan.ts";
import type { Prng } from "../sim/prng.ts";
import type { Loop } from "./loop.ts";
import type { Occurrence, ShardSteps } from "./shard_steps.ts";
import { allowSlowReplicas } from "./slow_replicas.ts";

export interface FaultEnvironment {
  readonly plan: Plan;
  readonly topology: Topology;
  readonly loop: Loop;
  readonly network: Network;
  readonly fronts: { readonly network: Network };
  readonly machines: ReadonlyMap<NodeId, Machine>;
  readonly errors: Errors;
  readonly samples: Samples;
  readonly promises: Promises;
  readonly faults: Faults;
  readonly steps: ShardSteps;
  readonly coverage: Pick<Coverage, "add">;
  readonly operator: Pick<Operator, "unanswered">;
  reachable(): readonly NodeId[];
  start(machine: Machine): void;
  /** Ends the process; with `power`, the machine loses its power too. */
  crash(machine: Machine, how: "power" | "kill"): void;
  /** Stops the process cleanly, as an operator would. */
  stop(machine: Machine): void;
  say(line: () => string): void;
}

/** Schedules the end of a fault that lasts `ms`. */
type Ending = (ms: Millis, end: () => void) => void;

export class Faults {
  readonly counts: Partial<Record<FaultKind, number>> = {};
  /** Nodes that stay broken after healing. */
  readonly broken = new Set<NodeId>();
  readonly dataLoss: DataLoss;
  healedAt: Millis = Infinity;
  #over = false;
  #triggers: MarkTriggers | null = null;
  #endSlowReplicas = (): void => {};
  #endSteps = (): void => {};
  #awaitingSteps = 0;
  #awaitsStart = false;
  readonly #world: FaultEnvironment;
  readonly #prng: Prng;
  readonly #inTime: Ending = (ms, end) => this.later(ms, end);

  constructor(world: FaultEnvironment, prng: Prng) {
    this.#world = world;
    this.#prng = prng;
    this.dataLoss = new DataLoss(world, prng.split("injuries"));
  }

  begin(): void {
    this.#triggers = new MarkTriggers(this.#world.loop);
    this.#endSlowReplicas = allowSlowReplicas(this.#world.loop);
    if (this.#world.plan.sharding !== undefined) this.#endSteps = this.#world.steps.begin();
    for (const fault of this.#world.plan.faults) {
      this.#world.loop.queue.after(fault.at, () => {
        if (!this.#over) this.#inject(fault);
      });
    }
  }

  /** Removes the hooks that `begin` has set in this process. */
  close(): void {
    this.#triggers?.close();
    this.#endSlowReplicas();
    this.#endSteps();
  }

  /** Whether a fault is in force that a step should end. */
  get awaitsEnd(): boolean {
    return this.#awaitingSteps > 0;
  }

  /** Whether such a fault is planned, and none has struck yet. */
  get awaitsStart(): boolean {
    return this.#awaitsStart;
  }

  get total(): number {
    return Object.values(this.counts).reduce((sum, count) => sum + count, 0);
  }

  /** Calls `act` after `ms`, unless the faults have been healed by then. */
  later(ms: number, act: () => void): void {
    this.#world.loop.queue.after(ms, () => {
      if (!this.#over) act();
    });
  }

  /** Restarts a crashed machine after `downMs`, unless it is already running or the faults have been healed. */
  startLater(machine: Machine, downMs: number, ending: Ending = this.#inTime): void {
    ending(downMs, () => {
      if (machine.incarnation === null) this.#world.start(machine);
    });
  }

  /** Ends all faults for a quorum of every group, and for all other nodes unless the plan has a permanent fault. */
  heal(): void {
    this.#over = true;
    this.healedAt = this.#world.loop.queue.now;
    this.#triggers?.close();
    const { machines, network, plan } = this.#world;
    network.mendAll();
    this.#world.fronts.network.mendAll();
    network.faults = {
      delayMinMs: 0.1,
      delayTypicalMs: 0.3,
      loss: 0,
      bytesPerMs: 100_000,
      datagrams: harmless,
    };
    this.#leavePermanentFault();
    if (this.counts.rot !== undefined) this.dataLoss.restore();
    for (const machine of machines.values()) {
      machine.disk.heal();
      for (const group of [...machine.stalledGroups]) endStall(machine, group);
      machine.resume();
      if (machine.incarnation === null && !(plan.permanentFault === "dead" && this.broken.has(machine.id))) {
        this.#world.start(machine);
      }
    }
  }

  /** Whether the fault model promises progress if the node never returns. `allVote`: no node is new or recovering. */
  canSpare(node: NodeId, allVote: boolean): boolean {
    const { machines, samples, plan, topology: { groups, meta } } = this.#world;
    if (!(samples.founded && allVote) && excused("not-voting-yet")) return false;
    const running = [...machines.values()].flatMap(({ incarnation }) => incarnation?.up ? [incarnation] : []);
    if (
      running.every(({ services }) => services!.commandLevel() < currentLevel) &&
      excused("unfinished-upgrade")
    ) return false;
    const left = (acceptors: readonly NodeId[]): number =>
      acceptors.filter((one) => one !== node && !this.broken.has(one)).length;
    const isNeeded = [...groups, meta!].some(({ acceptors, q1, q2 }) => left(acceptors) < Math.max(q1, q2)) ||
      // While votes move, the old acceptors need their quorum too.
      running.some(({ node }) =>
        node!.wholeView().groups.some(({ acceptors }) => 2 * left(acceptors) <= acceptors.length)
      ) ||
      // An order in progress may give any two nodes two of three votes.
      this.broken.size > 0 && plan.orders.length > 0;
    return !(isNeeded && excused("last-quorum"));
  }

  #leavePermanentFault(): void {
    const { plan, machines, network } = this.#world;
    if (plan.permanentFault === "none") return;
    const { allRecovered } = this.dataLoss;
    for (const node of this.#prng.shuffle([...machines.keys()])) {
      if (!this.canSpare(node, allRecovered) || this.broken.size > 0 && this.#prng.chance(0.5)) continue;
      this.broken.add(node);
      this.#world.coverage.add("permanent faults: of any kind");
      this.#world.coverage.add(`permanent faults: ${plan.permanentFault}`);
      if (plan.permanentFault === "dead") this.#world.crash(machines.get(node)!, "power");
    }
    if (plan.permanentFault === "dead") return;
    const cut = this.#prng.pick(["deaf", "mute", "isolated"] as const);
    for (const node of this.broken) {
      for (const [from, to] of pathsOf(cut, node, [...machines.keys()])) network.cut(from, to);
    }
  }

  #inject(fault: Fault, ending: Ending = this.#inTime): void {
    if (fault.kind === "at-step") return this.#aim(fault);
    if (fault.kind !== "at-mark") {
      this.#carryOut(fault, ending);
      // It may end before the next poll.
      return this.#world.errors.causes.observe(false);
    }
    const strike = ({ id }: Machine, mark: string): void =>
      // In a separate event, because the process is still running code.
      this.later(0, () => {
        this.counts["at-mark"] = (this.counts["at-mark"] ?? 0) + 1;
        this.#world.say(() => `n${id} has reached "${mark}"`);
        this.#inject({ ...reachedBy(id, fault.fault), at: this.#world.loop.queue.now });
      });
    this.later(fault.withinMs, this.#triggers!.arm({ salt: fault.salt, strike }));
  }

  #aim({ victim, until, fault, ...moment }: Extract<Fault, { kind: "at-step" }>): void {
    const { coverage, loop, steps } = this.#world;
    this.#awaitsStart ||= until !== undefined;
    this.#at(moment, (occurrence) => {
      if (until !== undefined) this.#awaitsStart = false;
      const node = this.#victimOf(victim, occurrence);
      coverage.add(`faults at steps: ${moment.step}`);
      const ending: Ending = until === undefined ? this.#inTime : (ms, act) => {
        let isOver = false;
        const end = (): void => {
          if (isOver) return;
          isOver = true;
          this.#awaitingSteps--;
          if (steps.isReplacing(node)) coverage.add(`ended during a repair: ${fault.kind}`);
          act();
        };
        this.#awaitingSteps++;
        this.#at(until, end);
        this.later(ms, end);
      };
      this.#inject({ ...reachedBy(node, fault), at: loop.queue.now }, ending);
    });
  }

  #at({ step, skips, afterMs }: Moment, act: (occurrence: Occurrence) => void): void {
    this.#world.steps.at(step, skips, (occurrence) => this.later(afterMs, () => act(occurrence)));
  }

  #victimOf(victim: Victim, { node, shard, newcomers }: Occurrence): NodeId {
    switch (victim) {
      case "actor":
        return node;
      case "newcomer":
        return this.#prng.pick(newcomers.length > 0 ? newcomers : shard.acceptors);
      case "coordinator":
        return this.#coordinator(shard.id);
      case "configuration":
        return this.#coordinator(metaId);
      case "replica":
        return this.#prng.pick(this.#prng.pick(shardsIn(this.#world.topology)).acceptors);
    }
  }

  /** `ending` applies to partitions, crashes and pauses. */
  #carryOut(fault: Exclude<Fault, { kind: "at-mark" | "at-step" }>, ending: Ending): void {
    const { machines, network } = this.#world;
    const nodes = [...machines.keys()];
    const group = fault.kind === "slow-replica" ? this.#groupOf(fault.choice) : undefined;
    const machine = machines.get(
      "target" in fault && fault.target !== 0 ? fault.target : this.#coordinator(group),
    )!;
    if (!this.dataLoss.isTolerable(fault, machine)) return;
    this.counts[fault.kind] = (this.counts[fault.kind] ?? 0) + 1;
    this.#world.say(() => `fault${"target" in fault ? ` at n${machine.id}` : ""}: ${describeFault(fault)}`);
    switch (fault.kind) {
      case "break":
        return network.breakBetween(...fault.nodes);
      case "cut":
      case "client-cut": {
        const { network } = fault.kind === "cut" ? this.#world : this.#world.fronts;
        const paths = pathsOf(fault.shape, machine.id, fault.kind === "cut" ? nodes : [outside]);
        for (const [from, to] of paths) network.cut(from, to);
        return ending(fault.lastsMs, () => {
          if (fault.breaks) { for (const [from, to] of paths) network.breakBetween(from, to); }
          for (const [from, to] of paths) network.mend(from, to);
        });
      }
      case "slow-path":
        network.slow(fault.from, fault.to, fault.byMs);
        return this.later(fault.lastsMs, () => network.slow(fault.from, fault.to, -fault.byMs));
      case "crash":
        if (machine.incarnation === null) return;
        if (fault.how === "stop" && machine.incarnation.up) this.#world.stop(machine);
        else this.#world.crash(machine, fault.how === "power" ? "power" : "kill");
        return this.startLater(machine, fault.downMs, ending);
      case "black-out":
        this.dataLoss.losingPower([...machines.values()]);
        for (const each of machines.values()) this.#world.crash(each, "power");
        [...machines.values()].forEach((each, index) =>
          this.startLater(each, fault.downMs[index % fault.downMs.length]!)
        );
        return;
      case "pause":
        if (machine.paused) return;
        machine.pause();
        return ending(fault.lastsMs, () => machine.resume());
      case "clock-step":
        return machine.clock.step(fault.byMs);
      case "slow-disk":
        machine.disk.slowMs += fault.byMs;
        return this.later(fault.lastsMs, () => {
          machine.disk.slowMs = Math.max(0, machine.disk.slowMs - fault.byMs);
        });
      case "slow-replica":
        machine.stalledGroups.push(group!);
        return this.later(fault.lastsMs, () => endStall(machine, group!));
      case "full-disk":
        machine.disk.full = true;
        return this.later(fault.lastsMs, () => {
          machine.disk.full = false;
        });
      case "failed-sync":
        machine.disk.failSync = true;
        return;
      case "failed-write":
        machine.disk.failWrite = true;
        return;
      case "wipe":
        this.dataLoss.wipe(machine, fault.downMs);
        return;
      case "flip":
        this.dataLoss.flip(machine, fault.bits, fault.running, fault.downMs);
        return;
      case "outage": {
        const paths = pathsOf("isolated", machine.id, nodes);
        for (const [from, to] of paths) network.cut(from, to);
        this.later(fault.lastsMs, () => {
          for (const [from, to] of paths) network.mend(from, to);
        });
        this.dataLoss.losingPower([...machines.values()].filter((each) => each !== machine));
        for (const each of machines.values()) {
          if (each === machine) continue;
          this.#world.crash(each, "power");
          this.startLater(each, fault.downMs);
        }
        return;
      }
      case "cut-tail":
        this.dataLoss.cutTail(machine, fault.downMs);
        return;
      case "spoil":
        this.dataLoss.spoil(machine, fault.downMs);
        return;
      case "rot":
        this.dataLoss.rot(machine, fault.bits, fault.running, fault.downMs);
        return;
      case "handover":
        for (const each of machines.values()) each.incarnation?.node?.orderer.handover(fault.group, fault.to);
        return;
    }
  }

  #groupOf(choice: number): GroupId {
    const { groups } = this.#world.topology;
    return groups[choice % groups.length]!.id;
  }

  /** Default: of a node's first group. */
  #coordinator(group?: GroupId): NodeId {
    for (const machine of this.#world.machines.values()) {
      const { node } = machine.incarnation ?? {};
      const groups = (group === metaId ? node?.wholeView() : node?.view())?.groups;
      if (groups?.find((one) => group === undefined || one.group === group)?.coordinates) return machine.id;
    }
    return this.#prng.pick([...this.#world.machines.keys()]);
  }
}

function endStall({ stalledGroups, incarnation }: Machine, group: GroupId): void {
  stalledGroups.splice(stalledGroups.indexOf(group), 1);
  // The end of a real read causes a tick too.
  incarnation?.node?.orderer.multiGroup.beforeTick(() => {});
}
