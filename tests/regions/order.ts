/**
 * A model of the ordering protocol for testing services alone: each group is one log with a clock, in its own region.
 * It models what parking depends on (timestamps, proposed timestamps that are met or missed, delays, outages) at a
 * fraction of the cost of the real core, which tests/world runs.
 */
import { type Entry, packCommands } from "../../core/entry.ts";
import { CarillonError } from "../../core/errors.ts";
import { type GroupId, type NodeId, type Origin, origin } from "../../core/ids.ts";
import { lanesOf } from "../../core/lanes.ts";
import type { Miss, Pace } from "../../core/effects.ts";
import { isMissed, packMultiGroup } from "../../core/multi_group.ts";
import { commandPosition, comparePositions, type Position, start } from "../../core/position.ts";
import { allGroups, metaId, type Topology } from "../../core/topology.ts";
import type {
  GroupOutage,
  MultiGroupOrderer,
  SubscribeOptions,
  Subscription,
} from "../../services/replica/orderer.ts";
import type { Prng } from "../sim/prng.ts";
import type { Loop } from "../world/loop.ts";
import { IdleOrderer } from "../harness/idle_orderer.ts";
import { Cuts } from "./cuts.ts";

/** Time until other nodes detect that a group is down. */
const leaseMs = 400;
/** How long the paces `entry` and `followed` wait for the next entry, as in the core. */
const [heldMs, followedMs] = [100, 150];

/** Node i is in region i, and so is group i. */
export class Regions {
  readonly logs = new Map<GroupId, GroupLog>();
  readonly orderers = new Map<NodeId, ModelOrderer>();
  misses = 0;
  /** The number of batches that one node has proposed for another. */
  delegated = 0;
  /** The share of notes that are lost, and of those that arrive twice. */
  noteLoss = 0.1;
  noteDuplication = 0;
  /** Delays do not vary, and proposed timestamps are not rounded. */
  isCalm = false;
  /** The nodes that are in the region of another. */
  readonly homes = new Map<NodeId, NodeId>();
  readonly cuts: Cuts;
  readonly skewMs: number;
  readonly loop: Loop;
  readonly prng: Prng;
  readonly topology: Topology;
  readonly #distances = new Map<number, number>();
  readonly #farthestMs: number;

  constructor(loop: Loop, prng: Prng, topology: Topology) {
    [this.loop, this.prng, this.topology] = [loop, prng, topology];
    this.#farthestMs = prng.pick([1, 30, 90]);
    this.cuts = new Cuts(loop);
    const skewMs = this.skewMs = prng.pick([0, 5, 60, 60]);
    for (const { id } of allGroups(topology)) {
      this.logs.set(id, new GroupLog(this, id, prng.range(0, skewMs)));
    }
  }

  /** The longest between two nodes. */
  get roundTripMs(): number {
    const { nodes } = this.topology;
    return 2 * Math.max(...nodes.flatMap((a) => nodes.map((b) => this.distanceMs(a.id, b.id))));
  }

  calm(): void {
    [this.isCalm, this.noteLoss] = [true, 0];
    for (const log of this.logs.values()) log.queuedMs = 0;
  }

  /** Paths and distances take a group for the node that coordinates it. */
  nodeOf(place: NodeId | GroupId): NodeId {
    return place === metaId ? this.topology.meta!.acceptors[0]! : place;
  }

  distanceMs(from: number, to: number): number {
    const [a, b] = [this.homes.get(from) ?? this.nodeOf(from), this.homes.get(to) ?? this.nodeOf(to)];
    const pair = Math.min(a, b) * 100 + Math.max(a, b);
    if (!this.#distances.has(pair)) {
      this.#distances.set(pair, a === b ? 0.5 : this.prng.range(0.5, this.#farthestMs));
    }
    return this.#distances.get(pair)!;
  }

  /** A node is cut off while the group that it coordinates is down. */
  #isCutOff(node: NodeId): boolean {
    return (this.logs.get(node)?.downSince ?? null) !== null;
  }

  reaches(from: NodeId, to: NodeId): boolean {
    return !this.#isCutOff(from) && !this.#isCutOff(to) && !this.cuts.has(from, to);
  }

  /** Whether the node has given up on the group's coordinator. */
  isHeadless(node: NodeId, group: GroupId): boolean {
    return this.silentMs(node, group) > leaseMs;
  }

  silentMs(node: NodeId, group: GroupId): number {
    const { now } = this.loop.queue;
    return Math.max(
      now - (this.logs.get(group)!.downSince ?? now),
      this.cuts.apartMs(node, this.nodeOf(group)),
    );
  }

  travel(from: number, to: number, arrive: () => void): void {
    this.loop.queue.after(this.distanceMs(from, to) * (this.isCalm ? 1 : this.prng.range(0.9, 1.2)), arrive);
  }

  /** Like `travel`, but waits while the path is cut. */
  deliver(from: number, to: number, arrive: () => void): void {
    this.travel(from, to, () => this.cuts.whenOpen(this.nodeOf(from), this.nodeOf(to), arrive));
  }
}

class GroupLog {
  readonly entries: Entry[] = [];
  /** Null while the group is up. */
  downSince: number | null = null;
  /** How long a command for this group alone waits at the coordinator. */
  queuedMs = 0;
  /** The last entry that is left to the next one to announce. */
  followed = -1;
  #dequeuedAt = 0;
  readonly #regions: Regions;
  readonly #id: GroupId;
  readonly #skewMs: number;
  /** Future timestamps are greater than this. */
  #floor = 0;
  #postponed: (() => void)[] = [];

  constructor(regions: Regions, id: GroupId, skewMs: number) {
    [this.#regions, this.#id, this.#skewMs] = [regions, id, skewMs];
  }

  get clock(): number {
    return 1_000_000 + Math.floor((this.#regions.loop.queue.now + this.#skewMs) * 1_000);
  }

  whenUp(act: () => void): void {
    if (this.downSince === null) act();
    else this.#postponed.push(act);
  }

  enqueue(act: () => void): void {
    const { queue } = this.#regions.loop;
    this.#dequeuedAt = Math.max(this.#dequeuedAt, queue.now + this.queuedMs);
    if (this.#dequeuedAt === queue.now) this.whenUp(act);
    else queue.at(this.#dequeuedAt, () => this.whenUp(act));
  }

  comeBack(): void {
    this.downSince = null;
    for (const act of this.#postponed.splice(0)) act();
  }

  /** Calls `act` once the group's clock has reached `stamp`. */
  at(stamp: number, act: () => void): void {
    const { queue } = this.#regions.loop;
    queue.at(Math.max(queue.now, (stamp - 1_000_000) / 1_000 - this.#skewMs), () => this.whenUp(act));
  }

  hasPassed(stamp: number): boolean {
    return this.#floor >= stamp;
  }

  promise(stamp: number): void {
    this.#floor = Math.max(this.#floor, stamp);
  }

  /** Returns the entry's timestamp. `isFollowed`: only the coordinator learns it at once. */
  append(
    from: Origin,
    bytes: Uint8Array,
    proposedStamp: number | null = null,
    count = 1,
    isFollowed = false,
  ): number {
    const stamp = Math.max(this.#floor + 1, proposedStamp ?? this.clock);
    this.#floor = stamp + count - 1;
    const instance = this.entries.length + 1;
    if (isFollowed) this.followed = instance;
    const batch = {
      origin: from,
      sequence: instance,
      count,
      bytes,
      ...proposedStamp !== null && { isMultiGroup: true as const },
    };
    this.entries.push({
      instance,
      ballot: 1,
      stamp,
      count,
      slotBase: 0,
      slots: count,
      kind: "batch",
      batches: [batch],
    });
    for (const orderer of this.#regions.orderers.values()) {
      const announce = (): void =>
        this.#regions.deliver(
          this.#id,
          orderer.self,
          () => this.whenUp(() => orderer.learn(this.#id, instance)),
        );
      if (isFollowed && orderer.self !== this.#id) this.#regions.loop.queue.after(followedMs, announce);
      else announce();
    }
    this.#regions.orderers.get(this.#regions.nodeOf(this.#id))?.release(this.#id);
    return stamp;
  }
}

interface Reading extends Subscription {
  readonly group: GroupId;
  readonly options: SubscribeOptions;
  demand: number;
  next: number;
  delivered: Position;
  readonly waiting: Set<{ readonly upTo: number; readonly confirmed: (position: Position) => void }>;
}

/** One incarnation of a node. */
export class ModelOrderer extends IdleOrderer {
  isAlive = true;
  readonly ended: PromiseWithResolvers<undefined> = Promise.withResolvers();
  /** Groups whose deliveries are currently delayed. */
  readonly lagging = new Set<GroupId>();
  readonly #regions: Regions;
  readonly #learned = new Map<GroupId, number>();
  readonly #readings = new Set<Reading>();
  readonly #listeners: ((from: NodeId, bytes: Uint8Array) => void)[] = [];
  /** By group, the commands with the pace `entry`. They are lost with the process. */
  readonly #held = new Map<GroupId, Uint8Array[]>();
  #observed = 0;
  readonly #missListeners: ((miss: Miss) => void)[] = [];

  constructor(regions: Regions, self: NodeId, incarnation: number) {
    super(self, regions.topology, origin(self, incarnation));
    this.#regions = regions;
    // A real node has the recorded upgrade on its disk.
    const earlier = regions.orderers.get(self);
    if (earlier !== undefined) this.#learned.set(metaId, earlier.#learned.get(metaId) ?? 0);
    regions.orderers.set(self, this);
    for (const [group, log] of regions.logs) {
      log.whenUp(() =>
        regions.cuts.whenOpen(regions.nodeOf(group), self, () => this.learn(group, log.entries.length))
      );
    }
  }

  override propose(
    group: GroupId,
    payload: Uint8Array,
    refused: (error: CarillonError) => void,
    _withinMs?: number,
    pace?: Pace,
  ): void {
    if (this.#refuses([group], refused)) return;
    const held = this.#held.get(group) ?? [];
    this.#held.set(group, held);
    held.push(payload);
    if (pace !== "entry") {
      this.release(group, pace === "followed" && held.length === 1 && this.self === group);
    } else {this.#regions.loop.queue.after(heldMs, () =>
        this.#held.get(group) === held && this.release(group));}
  }

  /** Sends the commands that wait for an entry. */
  release(group: GroupId, isFollowed = false): void {
    const [log, held] = [this.#regions.logs.get(group)!, this.#held.get(group)];
    if (!this.#held.delete(group) || !this.isAlive) return;
    this.#regions.deliver(this.self, group, () =>
      log.enqueue(() => {
        for (const payload of held!) log.append(this.origin, packCommands([payload]), null, 1, isFollowed);
      }));
  }

  override readonly multiGroup: MultiGroupOrderer = {
    propose: ({ groups, payloads, ...header }, refused) => {
      if (this.#refuses([...payloads.keys()], refused)) return;
      const regions = this.#regions;
      const { at, delegatedBy } = header;
      if ((delegatedBy ?? this.origin) !== this.origin) regions.delegated++;
      const parts = groups.map((group) => ({ group, sequence: 1 }));
      for (const [group, commands] of payloads) {
        const [log, bytes] = [regions.logs.get(group)!, packMultiGroup({ ...header, parts }, commands)];
        const count = commands.length;
        regions.deliver(this.self, group, () => {
          // The proposer may die between two of its messages.
          if (!this.isAlive && regions.prng.chance(0.5)) return;
          log.at(at, () => {
            const late = log.append(this.origin, bytes, at, count) - at;
            if (late === 0) return;
            regions.misses++;
            const delegated = delegatedBy !== undefined && { delegated: { by: delegatedBy, groups } };
            regions.deliver(group, this.self, () => {
              for (const listener of this.isAlive ? this.#missListeners : []) {
                listener({ group, at, count, late, ...delegated });
              }
            });
          });
        });
      }
    },
    onMiss: (listener) => void this.#missListeners.push(listener),
    beforeTick: (callback) => void this.#regions.loop.queue.after(0, callback),
    timing: (group) => {
      const { clock } = this.#regions.logs.get(group)!;
      const earliest = clock + Math.ceil(1_100 * this.#regions.distanceMs(this.self, group));
      // Rounding makes different proposers propose the same timestamp.
      const grain = this.#regions.isCalm ? 1 : this.#regions.prng.pick([1, 1, 1, 1, 50_000]);
      return this.#isHeadless(group)
        ? null
        : { coordinator: this.#regions.nodeOf(group), earliest: Math.ceil(earliest / grain) * grain };
    },
    // Nodes may disagree about the lanes, and then propose the same timestamps.
    lanes: () => lanesOf(this.topology, this.#regions.isCalm ? this.self : 1),
    clock: () => {
      const { logs, loop } = this.#regions;
      return {
        mono: loop.queue.now,
        stamp: Math.max(this.#observed, (logs.get(this.self) ?? logs.get(1)!).clock),
      };
    },
    observe: (stamp) => void (this.#observed = Math.max(this.#observed, stamp)),
  };

  #isHeadless(group: GroupId): boolean {
    return this.#regions.isHeadless(this.self, group);
  }

  #refuses(groups: readonly GroupId[], refused: (error: CarillonError) => void): boolean {
    const down = groups.find((group) => this.#isHeadless(group));
    if (down === undefined && this.isAlive) return false;
    this.#regions.loop.queue.after(0, () => refused(new CarillonError("no-quorum", `g${down} is down`)));
    return true;
  }

  override subscribe(options: SubscribeOptions): Subscription {
    const reading: Reading = {
      group: options.groups[0]!,
      options,
      demand: options.demand,
      next: 0,
      delivered: options.after === "now" ? start : options.after ?? start,
      waiting: new Set(),
      more: (commands) => {
        reading.demand += commands;
        this.#regions.loop.queue.after(0, () => this.pump());
      },
      close: () => void this.#readings.delete(reading),
    };
    this.#readings.add(reading);
    reading.more(0);
    return reading;
  }

  override confirm(
    subscription: Subscription,
    groups: readonly GroupId[],
    confirmed: (position: Position) => void,
    atLeast?: Position,
  ): () => void {
    const reading = subscription as Reading;
    const log = this.#regions.logs.get(reading.group)!;
    let isWanted = true;
    const answer = (): void => {
      log.promise(atLeast?.major ?? 0);
      const upTo = log.entries.length;
      const isFollowed = log.followed === upTo;
      this.#regions.deliver(reading.group, this.self, () => {
        reading.waiting.add({ upTo, confirmed: (position) => isWanted && confirmed(position) });
        // A reader does not wait for the entry that follows.
        if (isFollowed) this.learn(reading.group, upTo);
        else this.pump();
      });
    };
    // A batch that waits for this very timestamp goes first.
    const ask = (): void => log.at(atLeast === undefined ? 0 : atLeast.major + 1, answer);
    if (groups.length > 0) this.#regions.deliver(this.self, reading.group, ask);
    else ask();
    return () => void (isWanted = false);
  }

  learn(group: GroupId, upTo: number): void {
    this.#learned.set(group, Math.max(upTo, this.#learned.get(group) ?? 0));
    this.pump();
  }

  pump(): void {
    if (!this.isAlive) return;
    for (const reading of this.#readings) {
      const { group, options } = reading;
      if (this.lagging.has(group)) continue;
      const { entries } = this.#regions.logs.get(group)!;
      while (
        reading.next < (this.#learned.get(group) ?? 0) && reading.demand > 0 && this.#readings.has(reading)
      ) {
        const entry = entries[reading.next++]!;
        for (let from = 0; from < entry.count && !isMissed(entry, null); from++) {
          const position = commandPosition(this.topology.order, group, entry, from);
          if (comparePositions(position, reading.delivered) <= 0) continue;
          reading.delivered = position;
          reading.demand--;
          options.onDelivery({ subscription: 0, group, entry, from, to: from + 1, repeated: null });
        }
      }
      for (const request of reading.waiting) {
        if (request.upTo > reading.next || !this.#readings.has(reading)) continue;
        reading.waiting.delete(request);
        request.confirmed(reading.delivered);
      }
    }
  }

  override leaderless(): readonly string[] {
    return this.topology.groups.filter(({ id }) => this.#isHeadless(id)).map(({ name }) => name);
  }

  override coordinatorOf(group: GroupId): NodeId {
    return this.#isHeadless(group) ? 0 : this.#regions.nodeOf(group);
  }

  /** Only the arbiter's is modelled. */
  override outage(group: GroupId): GroupOutage | null {
    if (group !== metaId || !this.#isHeadless(group)) return null;
    const forMs = this.#regions.silentMs(this.self, group);
    return { forMs, missing: [this.#regions.nodeOf(group)], confirmsReads: false };
  }

  override tell(nodes: readonly NodeId[], bytes: Uint8Array): void {
    const regions = this.#regions;
    for (const node of nodes) {
      if (
        !this.isAlive || !regions.reaches(this.self, node) ||
        regions.prng.chance(regions.noteLoss)
      ) continue;
      const arrive = (): void => {
        const receiver = regions.orderers.get(node)!;
        if (receiver.isAlive) { for (const listener of receiver.#listeners) listener(this.self, bytes); }
      };
      regions.travel(this.self, node, arrive);
      if (regions.noteDuplication > 0 && regions.prng.chance(regions.noteDuplication)) {
        regions.loop.queue.after(
          regions.prng.pick([1, 100, 1_000]),
          () => regions.travel(this.self, node, arrive),
        );
      }
    }
  }

  override listen(onNote: (from: NodeId, bytes: Uint8Array) => void): void {
    this.#listeners.push(onNote);
  }

  override report(error: unknown): void {
    this.#regions.loop.fail(error);
  }
}
