/**
 * The host of one simulated node: the equivalent of `edge/node/host/host.ts` on virtual time. Each tick steps all queued
 * inputs and drains the effects once. Messages that depend on journal records are held until those are durable.
 */
import { assert } from "../../core/assert.ts";
import type {
  Confirmation,
  Delivery,
  Effects,
  Envelope,
  Input,
  JournalRecord,
  Refusal,
} from "../../core/effects.ts";
import type { Lsn, Millis, NodeId } from "../../core/ids.ts";
import { UnvotedCore } from "../harness/unvoted_core.ts";
import type { Topology } from "../../core/topology.ts";
import type { NodeView } from "../../core/view.ts";
import { NodeClock } from "./clocks.ts";
import { Disk } from "./disk.ts";
import { JournalState } from "./journal_state.ts";
import type { Oracles } from "./oracles.ts";
import { Violation } from "./oracle/violation.ts";
import type { Plan } from "./plan.ts";
import type { Prng } from "./prng.ts";
import type { Event, EventQueue } from "./queue.ts";

/** What a host needs from the simulation. */
export interface Environment {
  readonly plan: Plan;
  readonly queue: EventQueue;
  readonly oracles: Oracles;
  send(from: NodeId, envelope: Envelope): void;
  /** Just before the input is stepped. */
  stepping(host: Host, input: Input): void;
  /** Called after the steps of a tick, before its effects are executed. */
  shown(host: Host, inputs: readonly Input[]): void;
  delivered(host: Host, delivery: Delivery): void;
  refused(host: Host, refusal: Refusal): void;
  confirmed(host: Host, confirmation: Confirmation): void;
  /** Called after all effects of the tick have been executed. */
  ticked(host: Host, inputs: readonly Input[], effects: Effects): void;
  note(host: Host, line: () => string): void;
}

/**
 * More ticks than this within one millisecond of true time indicate a busy loop. Ticks with received messages do not
 * count, because a delayed path may release many at once.
 */
const ticksPerMsMax = 2_000;

export class Host {
  readonly id: NodeId;
  readonly disk: Disk;
  readonly clock: NodeClock;
  core: UnvotedCore | null = null;
  /** Incarnation number; 0 before the first start. */
  incarnation = 0;
  /** The view after the last step. */
  view: NodeView | null = null;
  /** The topology that this node knows. `#version` counts its changes. */
  topology: Topology;
  #version = 0;
  readonly #world: Environment;
  readonly #prng: Prng;
  #inbox: Input[] = [];
  #tickEvent: Event | null = null;
  #wakeEvent: Event | null = null;
  #pausedUntil: Millis = 0;
  #handed: Lsn = 0;
  #durable: Lsn = 0;
  #held: { readonly lsn: Lsn; readonly envelopes: readonly Envelope[] }[] = [];
  /** The journal as the core sees it, including records that are not yet durable. */
  #written = new JournalState();
  #ticksSince: Millis = 0;
  #ticks = 0;

  constructor(id: NodeId, world: Environment, prng: Prng) {
    this.id = id;
    this.#world = world;
    this.topology = world.plan.topology;
    this.#prng = prng;
    this.clock = new NodeClock(world.plan.clock, prng.split("clock"));
    this.disk = new Disk({
      durability: world.plan.durability,
      queue: world.queue,
      prng: prng.split("disk"),
      faults: world.plan.disk,
      onDurable: (record) => world.oracles.persisted(id, record, this.disk.state),
    });
  }

  get up(): boolean {
    return this.core !== null;
  }

  /** Starts a new incarnation from the durable records. */
  start(): void {
    assert(this.core === null, `Cannot start n${this.id}: it is running`);
    const { plan, queue, oracles } = this.#world;
    this.incarnation++;
    this.clock.restart(queue.now, this.#prng.range(0, 5_000));
    this.core = new UnvotedCore({
      id: this.id,
      topology: this.topology,
      limits: plan.limits,
      durability: plan.durability,
      seed: this.#prng.next(),
      incarnation: this.#prng.between(1, 2_000_000_000),
    });
    this.#written = new JournalState();
    for (const record of this.disk.durable) {
      this.core.restore(record);
      this.#written.apply(record);
    }
    for (const [group, { floor }] of this.disk.state.groups) this.core.restoreTrimmed(group, floor);
    this.view = this.core.view();
    oracles.restarted(this.id, this.view, this.disk.state);
    this.#world.note(
      this,
      () => `starts incarnation ${this.incarnation} with ${this.disk.durable.length} records`,
    );
    this.submit({ kind: "wake" });
  }

  /** Applies a topology change, which survives restarts. Returns false if the node already has it. */
  configure(topology: Topology, version: number): boolean {
    if (version <= this.#version) return false;
    this.#version = version;
    this.topology = topology;
    this.submit({ kind: "configure", topology });
    return true;
  }

  /** Loses everything but what the disk keeps. */
  crash(): void {
    assert(this.core !== null, `Cannot crash n${this.id}: it is down`);
    this.#world.note(this, () => `crashes, ${this.#handed - this.#durable} records not yet durable`);
    this.core = null;
    this.view = null;
    this.#inbox = [];
    this.#held = [];
    this.#handed = this.#durable = 0;
    this.#world.queue.cancel(this.#tickEvent);
    this.#world.queue.cancel(this.#wakeEvent);
    this.#tickEvent = this.#wakeEvent = null;
    this.#pausedUntil = 0;
    this.disk.crash();
  }

  /** Pauses the process: inputs and timers wait. */
  pause(until: Millis): void {
    this.#pausedUntil = until;
  }

  get paused(): boolean {
    return this.#pausedUntil > this.#world.queue.now;
  }

  /** Replaces the journal with base records, from which a restart recovers. Call it between ticks. */
  rebase(): void {
    const bases = this.core!.bases();
    const before = this.#written;
    this.#written = new JournalState();
    for (const base of bases) {
      before.apply(base);
      this.#written.apply(base);
    }
    this.disk.rebase(bases);
  }

  /** Ends a pause immediately. */
  resume(): void {
    const { queue } = this.#world;
    this.#pausedUntil = 0;
    if (this.#tickEvent === null) return;
    queue.cancel(this.#tickEvent);
    this.#tickEvent = queue.at(queue.now, () => this.#tick());
  }

  submit(input: Input): void {
    if (this.core === null) return;
    this.#inbox.push(input);
    if (this.#tickEvent !== null) return;
    const { plan, queue } = this.#world;
    const at = Math.max(
      this.#pausedUntil,
      queue.now + (plan.tickMs === 0 ? 0 : this.#prng.range(0, plan.tickMs)),
    );
    this.#tickEvent = queue.at(at, () => this.#tick());
  }

  #tick(): void {
    const { queue, oracles } = this.#world;
    if (this.#pausedUntil > queue.now) {
      this.#tickEvent = queue.at(this.#pausedUntil, () => this.#tick());
      return;
    }
    this.#tickEvent = null;
    const core = this.core!;
    const now = this.clock.now(queue.now);
    const inputs = this.#inbox;
    this.#inbox = [];
    if (!inputs.some(({ kind }) => kind === "receive")) this.#countTick();
    for (const input of inputs) {
      this.#world.stepping(this, input);
      core.step(input, now);
    }
    const effects = core.drain();
    if (this.#world.plan.freeze) freeze([effects.send, effects.records, effects.sendAfterPersist]);
    for (const record of effects.records) {
      this.#written.apply(record);
      oracles.recorded(this.id, record, this.#written);
    }
    oracles.says(this.id, effects);
    const before = this.view;
    this.view = core.view();
    oracles.shows(this.id, this.view, before, this.disk.state);
    this.#world.shown(this, inputs);
    this.#carryOut(effects);
    this.#world.ticked(this, inputs, effects);
  }

  #carryOut(effects: Effects): void {
    for (const envelope of effects.send) this.#leave(envelope);
    this.#persist(effects.records);
    if (effects.sendAfterPersist.length > 0) {
      this.#held.push({ lsn: this.#handed, envelopes: effects.sendAfterPersist });
    }
    this.#release();
    const incarnation = this.incarnation;
    for (const request of effects.reads) {
      this.disk.read(request, (entries) => {
        if (incarnation === this.incarnation) {
          this.submit({ kind: "read", request: request.request, entries });
        }
      });
    }
    for (const delivery of effects.deliveries) this.#world.delivered(this, delivery);
    for (const refusal of effects.refusals) this.#world.refused(this, refusal);
    for (const confirmation of effects.confirmations) this.#world.confirmed(this, confirmation);
    this.#sleep(effects.wakeAt);
  }

  #persist(records: readonly JournalRecord[]): void {
    if (records.length === 0) return;
    const upTo = this.#handed += records.length;
    this.disk.append(records, () => {
      this.#durable = upTo;
      this.#release();
      this.submit({ kind: "persisted", upTo });
    });
  }

  /** A message waits for every record written before it, including those of earlier ticks. */
  #release(): void {
    while (this.#held[0] !== undefined && this.#held[0].lsn <= this.#durable) {
      for (const envelope of this.#held.shift()!.envelopes) this.#leave(envelope);
    }
  }

  #leave(envelope: Envelope): void {
    this.#world.oracles.leaves(this.id, envelope, this.disk.state);
    this.#world.send(this.id, envelope);
  }

  #sleep(wakeAt: Millis): void {
    const { queue } = this.#world;
    queue.cancel(this.#wakeEvent);
    this.#wakeEvent = null;
    if (wakeAt === Infinity) return;
    // Timers are late, never early, and none fires twice within the same hundredth of a millisecond.
    const at = Math.max(this.clock.trueTimeOf(wakeAt) + 0.001, queue.now + 0.01);
    this.#wakeEvent = queue.at(at, () => {
      this.#wakeEvent = null;
      this.submit({ kind: "wake" });
    });
  }

  #countTick(): void {
    const { now } = this.#world.queue;
    if (now - this.#ticksSince >= 1) {
      this.#ticksSince = now;
      this.#ticks = 0;
    }
    if (++this.#ticks > ticksPerMsMax) {
      throw new Violation("spin", `n${this.id} took ${this.#ticks} ticks within a millisecond`);
    }
  }
}

/** Makes code that mutates an emitted value throw a TypeError. Byte arrays cannot be frozen. */
function freeze(value: unknown): void {
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value) || Object.isFrozen(value)) {
    return;
  }
  Object.freeze(value);
  for (const inner of Object.values(value)) freeze(inner);
}
