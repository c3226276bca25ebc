/**
 * What a node loses for good: its disk, bits of it, or, without a disk, its memory. Other nodes have the same
 * data, so the cluster must recover. But this is promised only for one node at a time, until that may vote
 * again.
 */
import type { Ballot, GroupId, Instance, Millis, NodeId } from "../../core/ids.ts";
import type { GroupView } from "../../core/view.ts";
import type { Prng } from "../sim/prng.ts";
import type { Fault } from "./fault.ts";
import type { FaultSurroundings } from "./faults.ts";
import type { Machine } from "./machine.ts";
import { remembers } from "./memory.ts";

/** How often an operator looks after a node that refuses to start. */
const operatorMs: Millis = 100;

/** How far a node's log of a group went, and its highest promise there. */
interface End {
  readonly last: Instance;
  readonly promised: Ballot;
}

export class Injuries {
  /** By node: the life in which it was hurt. It is well again in a later one. */
  readonly #hurtIn = new Map<NodeId, number>();
  /**
   * For nodes whose journal may have lost its end: what they had of each group. Such a node is well again once it knows as much
   * to be decided and has promised as much. Until then, another node may remind it of something that it lacks, and it loses
   * its vote.
   */
  readonly #lost = new Map<NodeId, ReadonlyMap<GroupId, End>>();
  /** More journals have lost something than the others can make good. */
  areForgiven = false;
  /** Some journal has lost something that it had called durable. */
  any = false;
  /** Data files that only a backup had. */
  restored = 0;
  readonly #world: FaultSurroundings;
  readonly #prng: Prng;

  constructor(world: FaultSurroundings, prng: Prng) {
    this.#world = world;
    this.#prng = prng;
  }

  /** Whether every node may vote, and still may after a restart. */
  get nobodyHurt(): boolean {
    return this.#othersAreWell(null);
  }

  /**
   * Whether the other nodes can do without what this fault takes from the machine. Without a disk, that is
   * all it knows.
   */
  areBearable(fault: Fault, machine: Machine): boolean {
    const { durability } = this.#world.plan;
    const { kind } = fault;
    const isEndLost = kind === "cut-tail" ||
      kind === "crash" && durability === "async" && fault.how === "power";
    const isLoss = isEndLost || kind === "wipe" || kind === "flip" ||
      kind === "crash" && durability === "memory";
    if (!isLoss || this.#othersAreWell(machine) && (!isEndLost || this.#isKeptWithout(machine))) return true;
    if (this.#world.plan.forgives) this.areForgiven = true;
    return this.areForgiven;
  }

  /**
   * Whether every quorum that can begin a ballot still has all decisions if this machine loses the end of its journal. The
   * machine cannot know that something is missing. So if another acceptor lacks it as well, the two may go on without it,
   * while whoever has it is cut off.
   */
  #isKeptWithout({ id }: Machine): boolean {
    const { plan: { topology }, machines } = this.#world;
    return topology.groups.every(({ id: group, acceptors, q1 }) => {
      if (!acceptors.includes(id)) return true;
      const views = new Map(
        [...machines].map(([node, { life }]) =>
          [node, life?.node?.view().groups.find((view) => view.group === group)] as const
        ),
      );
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

  #endLost({ id, life }: Machine): void {
    this.any = true;
    const ends = new Map(this.#lost.get(id));
    for (const { group, last, promised } of life?.node?.view().groups ?? []) {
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

  /** Changes bits in its files: while it is down, or `downMs` before it ends. */
  flip(machine: Machine, bits: number, running: boolean, downMs: Millis): void {
    if (!running) this.#world.crash(machine, "power");
    this.any = true;
    this.#hurtIn.set(machine.id, machine.lives);
    for (let bit = 0; bit < bits; bit++) {
      const where = machine.disk.flip(this.#prng);
      if (where !== null) this.#world.say(() => `n${machine.id} has a flipped bit in ${where}`);
    }
    if (!running) this.#world.faults.startLater(machine, downMs);
    else {
      const { lives } = machine;
      this.#world.faults.later(downMs, () => {
        if (machine.lives !== lives || machine.life === null) return;
        this.#world.crash(machine, "kill");
        this.#world.start(machine);
      });
    }
  }

  /**
   * Changes a bit in the newest checkpoint of a replica. The node must go on from the one before, whichever
   * other nodes are there.
   */
  spoil(machine: Machine, downMs: Millis): void {
    this.#world.crash(machine, "power");
    const where = machine.disk.spoil(this.#prng);
    if (where !== null) this.#world.say(() => `n${machine.id} has a flipped bit in ${where}`);
    this.#world.faults.startLater(machine, downMs);
  }

  /**
   * Changes bits in data files that other machines have whole. The node must not show what is in them before it has
   * fetched them again, and may not stop because of them.
   */
  rot(machine: Machine, bits: number, running: boolean, downMs: Millis): void {
    if (!running) this.#world.crash(machine, "power");
    for (let bit = 0; bit < bits; bit++) {
      const where = machine.disk.rot(this.#prng, (name) => this.#isElsewhere(name, machine));
      if (where !== null) this.#world.say(() => `n${machine.id} has a flipped bit in ${where}`);
    }
    if (!running) this.#world.faults.startLater(machine, downMs);
  }

  /**
   * From now on an operator restores damaged data files from a backup if no other node has them whole: others may have
   * rewritten them since.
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

  #isElsewhere(file: string, machine: Machine): boolean {
    return [...this.#world.machines.values()].some((other) =>
      other !== machine && !this.#world.faults.scarred.has(other.id) && other.disk.hasWhole(file)
    );
  }

  /**
   * The node has found its files damaged and refuses to start. Its operator empties the directory once the
   * other nodes can do without it.
   */
  refused(machine: Machine): boolean {
    if (!this.#hurtIn.has(machine.id)) return false;
    const begin = (): void => {
      if (machine.life !== null) return;
      if (!this.#othersAreWell(machine)) return void this.#world.loop.queue.after(operatorMs, begin);
      this.#empty(machine);
      this.#world.start(machine);
    };
    this.#world.loop.queue.after(operatorMs, begin);
    return true;
  }

  #empty(machine: Machine): void {
    this.#world.say(() => `n${machine.id} has an empty disk`);
    this.any = true;
    this.#hurtIn.set(machine.id, machine.lives);
    machine.disk.wipe();
    this.#world.promises.forgotten(machine.id);
  }

  #othersAreWell(machine: Machine | null): boolean {
    return [...this.#world.machines.values()].every((other) => other === machine || this.#isWell(other));
  }

  /** Whether the node knows of all groups and epochs that others do, and votes where it should. */
  #followsChanges({ id, life }: Machine): boolean {
    const own = life?.node?.wholeView().groups ?? [];
    return [...this.#world.machines.values()].every((other) =>
      other.life?.node?.wholeView().groups.every(({ group, epoch }) =>
        own.some((view) =>
          view.group === group && view.epoch >= epoch && (view.voting || !view.acceptors.includes(id))
        )
      )
    );
  }

  #isWell(machine: Machine): boolean {
    const { plan } = this.#world;
    const { life, disk, id } = machine;
    const votes = (): boolean =>
      life?.up === true && !life.leaving &&
      life.node!.view().groups.every(({ acceptors, voting }) => voting || !acceptors.includes(id));
    if (this.#hurtIn.has(id) && plan.membership !== undefined && !this.#followsChanges(machine)) return false;
    if (plan.durability === "memory") return votes();
    const ends = this.#lost.get(id);
    if (ends !== undefined) {
      const hasAll = ({ group, decided, promised, voting }: GroupView): boolean => {
        const end = ends.get(group);
        return end === undefined || decided >= end.last && (!voting || promised >= end.promised);
      };
      if (!votes() || !life!.node!.view().groups.every(hasAll)) return false;
      this.#lost.delete(id);
    }
    const hurtIn = this.#hurtIn.get(id);
    if (!remembers(disk) || hurtIn !== undefined && (hurtIn === machine.lives || !votes())) return false;
    this.#hurtIn.delete(id);
    return true;
  }
}
