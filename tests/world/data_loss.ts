/**
 * Permanent data loss at a node: a wiped disk, corrupt bits, or the memory of a diskless node. Other nodes have the
 * same data, so the cluster must recover. This is guaranteed only for one node at a time, until that node votes again.
 */
import type { Ballot, GroupId, Instance, Millis, NodeId } from "../../core/ids.ts";
import type { GroupView } from "../../core/view.ts";
import { hasLeft } from "../../edge/cluster/document/document.ts";
import { excused } from "../search/excusing.ts";
import { Violation } from "../sim/oracle/violation.ts";
import type { Prng } from "../sim/prng.ts";
import type { Fault } from "./fault.ts";
import type { FaultEnvironment } from "./faults.ts";
import { interrupts, Losses, type LossEvent } from "./losses.ts";
import type { Machine } from "./machine.ts";
import { remembers } from "./superblock.ts";
import { has } from "./features/feature.ts";
import { metaId } from "../../core/topology.ts";

/** How often an operator checks on a node that refuses to start. */
const operatorMs: Millis = 100;

/** How far a node's log of a group went, and its highest promise there. */
interface End {
  readonly last: Instance;
  readonly promised: Ballot;
}

export class DataLoss {
  /** By node, the incarnation in which it was damaged. It can only recover in a later one. */
  readonly #damagedIn = new Map<NodeId, number>();
  /**
   * For nodes whose journal may have lost its tail: how far each group's log went. Such a node has recovered once it
   * has decided and promised as much again. Until then, a consistency probe may reveal the loss and suspend its vote.
   */
  readonly #lost = new Map<NodeId, ReadonlyMap<GroupId, End>>();
  /** Where more journals have lost data than the other nodes can replace. */
  readonly losses: Losses;
  /** The nodes whose journals have lost data that they had reported as durable. */
  readonly #harmed = new Set<NodeId>();
  /** Data files that only a backup had. */
  restored = 0;
  /** When each node last lost its disk. */
  readonly wipedAt = new Map<NodeId, Millis>();
  /** The nodes that have had a bit flipped. */
  readonly flipped = new Set<NodeId>();
  readonly #world: FaultEnvironment;
  readonly #prng: Prng;

  constructor(world: FaultEnvironment, prng: Prng) {
    this.#world = world;
    this.#prng = prng;
    this.losses = new Losses(world.plan.topology, () => world.loop.queue.now);
  }

  /** Whether any group may have lost acknowledged writes by now. */
  get mayLoseWrites(): boolean {
    return this.losses.any;
  }

  /** Whether every node may vote, and still may after a restart. */
  get allRecovered(): boolean {
    return this.#othersHaveRecovered(null);
  }

  /** Like `allRecovered`, without the nodes that have been removed. One of them may never have voted. */
  get membersRecovered(): boolean {
    const { topology, machines } = this.#world;
    return [...machines.values()].every((one) => hasLeft(topology, one.id) || this.#hasRecovered(one));
  }

  /** Whether the other nodes can replace what this fault destroys, or the plan accepts its loss. A diskless node loses everything. */
  isTolerable(fault: Fault, machine: Machine): boolean {
    const { durability } = this.#world.plan;
    const { kind } = fault;
    const isEndLost = kind === "cut-tail" ||
      kind === "crash" && durability === "async" && fault.how === "power";
    const isLoss = isEndLost || kind === "wipe" || kind === "flip" ||
      kind === "crash" && durability === "memory";
    if (!isLoss) return true;
    const hasHelp = this.#othersHaveRecovered(machine);
    if (hasHelp && !isEndLost) this.#demandSpareVotes(machine);
    if (hasHelp && (!isEndLost || this.#isKeptWithout(machine))) return true;
    this.losingPower([machine]);
    if (has(this.#world.plan, "write-loss")) return true;
    return !excused(hasHelp ? "last-copy-of-a-tail" : "one-loss-at-a-time");
  }

  /** Every group that a plan with lost disks adds is meant to survive one. The symptoms of its loss would vary. */
  #demandSpareVotes({ id }: Machine): void {
    const { plan, loop, machines, topology } = this.#world;
    const views = [...machines.values()].flatMap(({ incarnation }) =>
      incarnation?.node?.wholeView().groups ?? []
    );
    const alone = topology.groups.find((group) =>
      plan.topology.groups.every((one) => one.id !== group.id) &&
      [group, ...views.filter((view) => view.group === group.id)].some(({ acceptors }) =>
        acceptors.join() === `${id}`
      )
    );
    if (alone === undefined) return;
    loop.fail(
      new Violation(
        "redundancy",
        `the added group ${alone.name} has begun with one vote, and loses it with the data of n${id}`,
      ),
    );
  }

  /**
   * Whether every phase-1 quorum still has all decisions if this machine loses the tail of its journal. The machine
   * cannot detect the loss. So if another acceptor also lacks an entry, the two may continue without it while the node
   * that has it is partitioned.
   */
  #isKeptWithout({ id, incarnation }: Machine): boolean {
    const { topology: { groups, meta }, machines } = this.#world;
    // Only a running node tells how far its logs go.
    return incarnation?.up === true && [...groups, meta!].every(({ id: group, acceptors, q1 }) => {
      const views = new Map(
        [...machines].map(([node, { incarnation }]) =>
          [node, incarnation?.node?.wholeView().groups.find((view) => view.group === group)] as const
        ),
      );
      // While votes move, the quorums are in doubt.
      if ([...views.values()].some((view) => view?.voting && view.acceptors.join() !== acceptors.join())) {
        return false;
      }
      if (!acceptors.includes(id)) return true;
      const newest = Math.max(...Array.from(views.values(), (view) => view?.logBallot ?? 0));
      const voted = (node: NodeId): Instance => {
        const view = views.get(node);
        return view?.logBallot === newest ? view.voted : 0;
      };
      // This machine's vote still counts for others, who may not have written the entries yet.
      const decided = Math.max(
        voted(id),
        ...Array.from(views.values(), (view) => view?.decided ?? 0),
      );
      const have = acceptors.filter((node) =>
        node !== id && Math.max(voted(node), views.get(node)?.decided ?? 0) >= decided
      );
      return acceptors.length - have.length < q1;
    });
  }

  /** These machines are about to lose their power together. */
  losingPower(machines: readonly Machine[]): void {
    const { plan, loop, coverage } = this.#world;
    if (machines.length === 0 || !has(plan, "write-loss")) return;
    const { losses } = this;
    const unsyncedSince = new Map<GroupId, Millis>();
    for (const { id, disk } of machines) {
      for (const group of losses.groupsAt(id)) {
        unsyncedSince.set(group, Math.min(unsyncedSince.get(group) ?? Infinity, disk.unsyncedSince));
      }
    }
    // It acknowledges only what it has synced.
    unsyncedSince.delete(metaId);
    const groups = [...unsyncedSince.keys()];
    const event: LossEvent = { kind: "power failure", at: loop.queue.now, groups, unsyncedSince };
    losses.record(event);
    if (losses.moves.some((move) => interrupts(event, move))) coverage.add("losses: unsynced moves");
  }

  /** Whether the group may have lost acknowledged writes by now, its own or its part of a move or a multi-group command. */
  mayHaveLost(group: GroupId): boolean {
    return this.losses.reaches(group);
  }

  /** Whether some journal may have lost entries of the group, even if others can replace them. */
  mayHaveForgotten(group: GroupId): boolean {
    return this.losses.isStruck(group) ||
      [...this.#harmed].some((node) => this.losses.groupsAt(node).includes(group));
  }

  /** The machine has lost its power, and with `async` everything that the journal had not synced. */
  powerLost(machine: Machine): void {
    if (this.#world.plan.durability === "async") this.#endLost(machine);
  }

  cutTail(machine: Machine, downMs: Millis): void {
    this.#endLost(machine);
    this.#world.crash(machine, "power");
    machine.disk.cutTail(this.#prng);
    this.#world.faults.startLater(machine, downMs);
  }

  #endLost({ id, incarnation }: Machine): void {
    this.#harmed.add(id);
    const ends = new Map(this.#lost.get(id));
    for (const { group, last, promised } of incarnation?.node?.wholeView().groups ?? []) {
      const before = ends.get(group);
      ends.set(group, {
        last: Math.max(last, before?.last ?? 0),
        promised: Math.max(promised, before?.promised ?? 0),
      });
    }
    this.#lost.set(id, ends);
    this.#world.promises.lost(id);
  }

  /** The machine loses its power and comes back with an empty disk. */
  wipe(machine: Machine, downMs: Millis): void {
    this.#world.crash(machine, "power");
    this.#empty(machine);
    this.#world.faults.startLater(machine, downMs);
  }

  /** The machine restarts with the directory that it had before it was wiped. */
  putBack(machine: Machine): void {
    this.#world.crash(machine, "power");
    this.#world.say(() => `n${machine.id} has its old directory again`);
    machine.disk.putBack();
    this.#world.promises.lost(machine.id);
    this.#world.start(machine);
  }

  /** Flips bits in its files, while it is down or `downMs` before it is restarted. */
  flip(machine: Machine, bits: number, running: boolean, downMs: Millis): void {
    if (!running) this.#world.crash(machine, "power");
    this.#harmed.add(machine.id);
    this.#damagedIn.set(machine.id, machine.incarnations);
    for (let bit = 0; bit < bits; bit++) {
      const where = machine.disk.flip(this.#prng);
      this.#noteFlip(machine, where);
    }
    if (!running) this.#world.faults.startLater(machine, downMs);
    else {
      const { incarnations } = machine;
      this.#world.faults.later(downMs, () => {
        if (machine.incarnations !== incarnations || machine.incarnation === null) return;
        this.#world.crash(machine, "kill");
        this.#world.start(machine);
      });
    }
  }

  /** Flips a bit in the newest checkpoint of a replica. The node must recover from the previous one, without peers. */
  spoil(machine: Machine, downMs: Millis): void {
    this.#world.crash(machine, "power");
    const where = machine.disk.spoil(this.#prng);
    this.#noteFlip(machine, where);
    this.#world.faults.startLater(machine, downMs);
  }

  /**
   * Flips bits in data files that are intact on other machines. The node must not serve their content before it has
   * fetched them again, and must not stop because of them.
   */
  rot(machine: Machine, bits: number, running: boolean, downMs: Millis): void {
    if (!running) this.#world.crash(machine, "power");
    for (let bit = 0; bit < bits; bit++) {
      const where = machine.disk.rot(this.#prng, (name) => this.#isElsewhere(name, machine));
      this.#noteFlip(machine, where);
    }
    if (!running) this.#world.faults.startLater(machine, downMs);
  }

  /**
   * From now on, an operator restores corrupt data files from a backup if no other node has an intact copy: the others
   * may have compacted theirs.
   */
  restore(): void {
    for (const machine of this.#world.machines.values()) {
      for (const name of machine.disk.restore((name) => this.#isElsewhere(name, machine))) {
        this.restored++;
        this.#world.say(() => `n${machine.id} gets "${name}" back from a backup`);
      }
    }
    this.#world.loop.queue.after(operatorMs, () => this.restore());
  }

  #noteFlip({ id }: Machine, where: string | null): void {
    if (where === null) return;
    this.flipped.add(id);
    this.#world.say(() => `n${id} has a flipped bit in ${where}`);
  }

  #isElsewhere(file: string, machine: Machine): boolean {
    return [...this.#world.machines.values()].some((other) =>
      other !== machine && this.#world.reachable().includes(other.id) && other.disk.hasWhole(file)
    );
  }

  /**
   * The node has found its files damaged and refuses to start. Its operator empties the directory once the
   * other nodes can do without it.
   */
  refused(machine: Machine): boolean {
    if (!this.#damagedIn.has(machine.id)) return false;
    const begin = (): void => {
      if (machine.incarnation !== null) return;
      if (!this.#othersHaveRecovered(machine)) return void this.#world.loop.queue.after(operatorMs, begin);
      this.#empty(machine);
      this.#world.start(machine);
    };
    this.#world.loop.queue.after(operatorMs, begin);
    return true;
  }

  #empty(machine: Machine): void {
    this.#world.say(() => `n${machine.id} has an empty disk`);
    this.#harmed.add(machine.id);
    this.#damagedIn.set(machine.id, machine.incarnations);
    machine.disk.wipe();
    this.wipedAt.set(machine.id, machine.loop.queue.now);
    this.#world.promises.forgotten(machine.id);
  }

  #othersHaveRecovered(machine: Machine | null): boolean {
    return [...this.#world.machines.values()].every((other) =>
      other === machine || this.#hasRecovered(other)
    );
  }

  /** Whether the node knows of all groups and epochs that others do, and votes where it should. */
  #followsChanges({ id, incarnation }: Machine): boolean {
    const own = incarnation?.node?.wholeView().groups ?? [];
    return [...this.#world.machines.values()].every((other) =>
      other.incarnation?.node?.wholeView().groups.every(({ group, epoch, acceptors }) =>
        !acceptors.includes(id) && own.every((view) => view.group !== group) ||
        own.some((view) =>
          view.group === group && view.epoch >= epoch && (view.voting || !view.acceptors.includes(id))
        )
      )
    );
  }

  #hasRecovered(machine: Machine): boolean {
    const { plan } = this.#world;
    const { incarnation, disk, id } = machine;
    const votes = (): boolean =>
      incarnation?.up === true && !incarnation.leaving &&
      incarnation.node!.wholeView().groups.every(({ acceptors, voting }) =>
        voting || !acceptors.includes(id)
      );
    // Groups and votes also change without an order in the plan, such as when a region adds a shard.
    const mayBeOutdated = this.#damagedIn.has(id) || plan.durability === "memory";
    if (mayBeOutdated && !this.#followsChanges(machine)) return false;
    if (plan.durability === "memory") return votes();
    // Until its first journal is confirmed, a founder has to rejoin the groups that the others have begun.
    const isNew = !this.wipedAt.has(id) && disk.names.some((name) => name.startsWith("unconfirmed-"));
    if (isNew && !votes()) return false;
    const ends = this.#lost.get(id);
    if (ends !== undefined) {
      const hasAll = ({ group, decided, promised, voting }: GroupView): boolean => {
        const end = ends.get(group);
        return end === undefined || decided >= end.last && (!voting || promised >= end.promised);
      };
      if (!votes() || !incarnation!.node!.wholeView().groups.every(hasAll)) return false;
      this.#lost.delete(id);
    }
    const damagedIn = this.#damagedIn.get(id);
    if (!remembers(disk) || damagedIn !== undefined && (damagedIn === machine.incarnations || !votes())) {
      return false;
    }
    this.#damagedIn.delete(id);
    return true;
  }
}
