/**
 * One simulated machine: a persistent disk and clock, and a sequence of processes (incarnations). Everything that an
 * incarnation has scheduled ends with it. While the machine is paused, its events are deferred.
 */
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import type { Checkpoints } from "../../edge/storage/checkpoints/checkpoints.ts";
import type { ClusterAgent } from "../../edge/node/cluster_agent.ts";
import type { LocalNode } from "../../edge/node/node.ts";
import type { RunningNode } from "../../edge/node/start_node.ts";
import type { Services } from "../../services/services.ts";
import type { NodeClock } from "../sim/clocks.ts";
import type { Prng } from "../sim/prng.ts";
import type { Event } from "../sim/queue.ts";
import type { SimDisk } from "./disk.ts";
import type { Loop } from "./loop.ts";
import type { Port } from "./port.ts";

/** A scheduled callback. It does not run if it is cancelled or its incarnation ends first. */
export interface Timer {
  cancel(): void;
}

/** The process that handled the last event of any process, and when. */
let last: Incarnation | null = null;
let lastAt: Millis = 0;

/** The process whose event, with the microtasks that it has caused, is running. A client's embedded call begins in none. */
export function runningProcess(loop: Loop): Incarnation | null {
  return last?.machine.loop === loop && lastAt === loop.queue.now && last.alive ? last : null;
}

function runIn(process: Incarnation, act: () => void): void {
  last = process;
  lastAt = process.machine.loop.queue.now;
  act();
}

export class Incarnation {
  readonly machine: Machine;
  readonly number: number;
  readonly prng: Prng;
  alive = true;
  /** The process is shutting down. */
  leaving = false;
  /** The node and its components; null until it is open. */
  local: LocalNode | null = null;
  node: RunningNode | null = null;
  services: Services | null = null;
  checkpoints: Checkpoints | null = null;
  /** Null unless the cluster's configuration can change at run time. */
  member: ClusterAgent | null = null;
  /** The TCP ports that it listens on. */
  readonly ports = new Map<number, Port>();
  readonly #endings = new Set<() => void>();

  constructor(machine: Machine, number: number, prng: Prng) {
    this.machine = machine;
    this.number = number;
    this.prng = prng;
  }

  get up(): boolean {
    return this.alive && this.services !== null;
  }

  after(delay: Millis, act: () => void): Timer {
    return this.at(this.machine.loop.queue.now + delay, act);
  }

  /** Runs `act` in an event of its own, or later if the machine is paused then. */
  at(time: Millis, act: () => void): Timer {
    const { machine } = this;
    let wanted = true;
    const run = (): void => {
      if (!wanted || !this.alive) return;
      if (!machine.paused) return runIn(this, act);
      machine.postpone(() => {
        if (wanted && this.alive) runIn(this, act);
      });
    };
    const event = machine.loop.queue.at(time, run);
    return {
      cancel: () => {
        wanted = false;
        machine.loop.queue.cancel(event);
      },
    };
  }

  /** Runs `act` immediately, or when the machine resumes if it is paused. */
  now(act: () => void): void {
    if (!this.alive) return;
    if (!this.machine.paused) return runIn(this, act);
    this.machine.postpone(() => {
      if (this.alive) runIn(this, act);
    });
  }

  /** Returns a function that cancels this. */
  onEnd(act: () => void): () => void {
    this.#endings.add(act);
    return () => this.#endings.delete(act);
  }

  end(): void {
    if (!this.alive) return;
    this.alive = false;
    for (const act of this.#endings) act();
    this.#endings.clear();
  }
}

export class Machine {
  readonly id: NodeId;
  readonly loop: Loop;
  readonly clock: NodeClock;
  readonly disk: SimDisk;
  /** The process that runs, if one does. */
  incarnation: Incarnation | null = null;
  incarnations = 0;
  paused = false;
  /** The groups whose replicas apply nothing for now, once for each fault. See slow_replicas.ts. */
  readonly stalledGroups: GroupId[] = [];
  /** The writes to its disk so far. */
  writes = 0;
  /** False between a power loss and the next start. */
  powered = true;
  /** The event that runs the next deferred one. */
  #resuming: Event | null = null;
  readonly #postponed: (() => void)[] = [];
  readonly #prng: Prng;

  constructor(
    options: {
      readonly id: NodeId;
      readonly loop: Loop;
      readonly clock: NodeClock;
      readonly disk: SimDisk;
      readonly prng: Prng;
    },
  ) {
    this.id = options.id;
    this.loop = options.loop;
    this.clock = options.clock;
    this.disk = options.disk;
    this.#prng = options.prng;
  }

  /** Starts a new process, with its own random stream so that one incarnation does not affect the next. */
  begin(): Incarnation {
    this.incarnation?.end();
    this.incarnations++;
    this.powered = true;
    const incarnation = new Incarnation(
      this,
      this.incarnations,
      this.#prng.split(`life ${this.incarnations}`),
    );
    this.clock.restart(this.loop.queue.now, incarnation.prng.range(0, 10_000));
    this.incarnation = incarnation;
    return incarnation;
  }

  /** The process is gone. What it sent before may still arrive. */
  end(): void {
    this.incarnation?.end();
    this.incarnation = null;
    this.paused = false;
    this.#postponed.length = 0;
    this.disk.processEnded();
  }

  postpone(act: () => void): void {
    this.#postponed.push(act);
  }

  /** This also interrupts a `resume`. */
  pause(): void {
    this.paused = true;
    this.loop.queue.cancel(this.#resuming);
    this.#resuming = null;
  }

  /** Runs the deferred events in order, then resumes. */
  resume(): void {
    if (!this.paused || this.#resuming !== null) return;
    const next = (): void => {
      const act = this.#postponed.shift();
      if (act === undefined) {
        this.paused = false;
        this.#resuming = null;
        return;
      }
      act();
      if (this.#resuming !== null) this.#resuming = this.loop.queue.after(0, next);
    };
    this.#resuming = this.loop.queue.after(0, next);
  }
}
