/**
 * Orders commands without a protocol. There is one list of entries, and the services of all nodes get it in
 * the same order, as real deliveries. The sequencer does everything that the contract of `Orderer` allows and
 * that services must cope with: several batches in an entry, entries cut into runs, repeated batches, bytes
 * that are valid only during the call, slow nodes, refused and lost proposals. The same seed gives the same
 * run.
 */
import { assert } from "../../core/assert.ts";
import type { Delivery } from "../../core/effects.ts";
import { type Attempt, packMultiGroup } from "../../core/multi_group.ts";
import { type Batch, type Entry, packCommands } from "../../core/entry.ts";
import { CarillonError, type ErrorCode } from "../../core/errors.ts";
import { type GroupId, type Instance, type NodeId, type Origin, origin } from "../../core/ids.ts";
import { lanesOf } from "../../core/lanes.ts";
import { commandPosition, comparePositions, type Position, start } from "../../core/position.ts";
import { Prng } from "../../core/prng.ts";
import type { Topology } from "../../core/topology.ts";
import type {
  MultiGroupOrderer,
  ResumePoints,
  SubscribeOptions,
  Subscription,
} from "../../services/replica/orderer.ts";
import { IdleOrderer } from "./idle_orderer.ts";
import { asUnvoted } from "./unvoted.ts";
import { elapse } from "./until.ts";

interface Ordered {
  readonly group: GroupId;
  readonly entry: Entry;
  readonly repeated: ReadonlySet<number> | null;
}

interface Proposal {
  readonly group: GroupId;
  readonly origin: Origin;
  readonly payload: Uint8Array;
}

export class Sequencer {
  readonly topology: Topology;
  readonly random: Prng;
  /** Everything ordered so far. Under `ts` with one clock for all groups, list order is position order. */
  readonly ordered: Ordered[] = [];
  /** Proposals are lost without a response. */
  losing = false;
  /** Old batches are repeated at random, so a replica's position may be past the version of the last write. */
  repeating = true;
  /** Groups vote on commands for several of them, which replicas park meanwhile. */
  votes = false;
  /** The next proposals are refused with this. */
  refusing: ErrorCode | null = null;
  /** What nodes report as the group that a subscription waits for. */
  blocked: { readonly group: GroupId; readonly forMs: number } | null = null;
  /** By group: entries up to this instance have been trimmed, and are no longer delivered. */
  readonly trimmed = new Map<GroupId, Instance>();
  readonly #nodes: TestOrderer[] = [];
  readonly #sequences = new Map<string, number>();
  readonly #instances = new Map<GroupId, number>();
  #pending: Proposal[] = [];
  #stamp = 1_000;
  #turning = false;

  constructor(topology: Topology, seed = 1) {
    this.topology = topology;
    this.random = new Prng(seed);
  }

  node(id: NodeId, incarnation = 1): TestOrderer {
    const node = new TestOrderer(this, id, incarnation);
    this.#nodes.push(node);
    return node;
  }

  propose(proposal: Proposal): void {
    this.#pending.push(proposal);
    this.turn();
  }

  /** Calls back when everything that has been proposed is ordered, so that `now` is a timestamp that all groups keep. */
  whenIdle(callback: () => void): void {
    void Promise.resolve().then(() => {
      this.#order();
      callback();
    });
  }

  /** Orders multi-group commands at their proposed timestamp. */
  multicast(from: Origin, proposed: Attempt): void {
    const { groups, at, payloads, ...header } = this.votes ? proposed : asUnvoted(proposed);
    assert(at >= this.#stamp, "Cannot keep a timestamp that has passed");
    const parts = groups.toSorted((a, b) => a - b).map((group) => {
      const sequence = (this.#sequences.get(`${group}/${from}`) ?? 0) + 1;
      this.#sequences.set(`${group}/${from}`, sequence);
      return { group, sequence };
    });
    for (const { group, sequence } of parts.filter(({ group }) => payloads.has(group))) {
      const commands = payloads.get(group)!;
      const bytes = packMultiGroup({ ...header, at, parts }, commands);
      this.#stamp = at;
      this.#append(
        group,
        [{ origin: from, sequence, count: commands.length, bytes, isMultiGroup: true }],
        null,
      );
    }
    this.turn();
  }

  /** Orders the pending proposals in a moment, and delivers what can be delivered. */
  turn(): void {
    if (this.#turning) return;
    this.#turning = true;
    Promise.resolve().then(() => {
      this.#turning = false;
      this.#order();
      for (const node of this.#nodes) node.pump();
    });
  }

  /**
   * Puts the pending proposals into one entry per group, with one batch per origin. Sometimes an old batch is
   * added a second time.
   */
  #order(): void {
    const pending = this.#pending;
    this.#pending = [];
    for (const group of new Set(pending.map((proposal) => proposal.group))) {
      const mine = pending.filter((proposal) => proposal.group === group);
      const batches = [...new Set(mine.map((proposal) => proposal.origin))].map((from): Batch => {
        const payloads = mine.filter((proposal) => proposal.origin === from).map(({ payload }) => payload);
        const key = `${group}/${from}`;
        const sequence = (this.#sequences.get(key) ?? 0) + 1;
        this.#sequences.set(key, sequence);
        return { origin: from, sequence, count: payloads.length, bytes: packCommands(payloads) };
      });
      const repeated = new Set<number>();
      const before = this.ordered.findLast((other) => other.group === group);
      // As in the core, a voted command has an entry of its own.
      const hasCommitVotes = this.votes && before?.entry.batches[0]?.isMultiGroup === true;
      if (this.repeating && before !== undefined && this.random.unit() < 0.2 && !hasCommitVotes) {
        const at = this.random.below(batches.length + 1);
        batches.splice(at, 0, before.entry.batches[0]!);
        repeated.add(at);
      }
      this.#append(group, batches, repeated.size > 0 ? repeated : null);
    }
  }

  #append(group: GroupId, batches: readonly Batch[], repeated: ReadonlySet<number> | null): void {
    const count = batches.reduce((sum, batch) => sum + batch.count, 0);
    const instance = (this.#instances.get(group) ?? 0) + 1;
    this.#instances.set(group, instance);
    const last = this.ordered.findLast((other) => other.group === group)?.entry;
    const entry: Entry = {
      instance,
      ballot: 65_537,
      stamp: this.#stamp,
      count,
      slotBase: last === undefined ? 0 : last.slotBase + last.slots,
      slots: count,
      kind: "batch",
      batches,
    };
    this.#stamp += count + this.random.below(3);
    this.ordered.push({ group, entry, repeated });
  }

  /** The number of commands ordered so far, without the batches that the sequencer has repeated at random. */
  get commands(): number {
    return this.ordered.flatMap(({ entry, repeated }) => entry.batches.filter((_, at) => !repeated?.has(at)))
      .reduce((sum, { count }) => sum + count, 0);
  }

  /** Advances the clock of the order. */
  pass(micros: number): void {
    this.#stamp += micros;
  }

  /** The timestamp of the next command, or a little less. */
  get now(): number {
    return this.#stamp;
  }

  /** Trims everything that has been ordered. */
  trim(): void {
    for (const { group, entry } of this.ordered) this.trimmed.set(group, entry.instance);
  }

  /** Orders raw bytes as a command that no node has proposed. */
  inject(group: GroupId, payload: Uint8Array): void {
    this.propose({ group, origin: origin(9_999, 1), payload });
  }
}

interface TestSubscription extends Subscription {
  readonly id: number;
  readonly groups: readonly GroupId[];
  readonly onDelivery: (delivery: Delivery) => void;
  readonly onLost: (oldest: Position) => void;
  demand: number;
  /** The next ordered entry to look at, and the command in it. */
  at: number;
  index: number;
  delivered: Position;
  /** By group: entries up to this instance are skipped. */
  readonly from: ReadonlyMap<GroupId, Instance>;
  closed: boolean;
  readonly waiting: { readonly upTo: number; readonly confirmed: (position: Position) => void }[];
}

export class TestOrderer extends IdleOrderer {
  readonly #sequencer: Sequencer;
  readonly #subscriptions: TestSubscription[] = [];
  #paused = false;
  #cutOff = false;

  constructor(sequencer: Sequencer, self: NodeId, incarnation: number) {
    super(self, sequencer.topology, origin(self, incarnation));
    this.#sequencer = sequencer;
  }

  /** Number of open subscriptions. */
  get open(): number {
    return this.#subscriptions.filter(({ closed }) => !closed).length;
  }

  /** Number of confirmations that open subscriptions still owe. */
  get asked(): number {
    return this.#subscriptions.reduce((sum, { closed, waiting }) => sum + (closed ? 0 : waiting.length), 0);
  }

  /** The open subscriptions: their groups, and how many more commands each may get. */
  view(): { readonly groups: readonly GroupId[]; readonly demand: number }[] {
    return this.#subscriptions.filter(({ closed }) => !closed).map(({ groups, demand }) => ({
      groups,
      demand,
    }));
  }

  /** The last instance of each group that the open subscription to these groups has passed. */
  places(groups: readonly GroupId[]): ResumePoints {
    const { at } = this.#subscriptions.find((one) => !one.closed && one.groups.join() === groups.join())!;
    return groups.map((group) => {
      const passed = this.#sequencer.ordered.findLast((ordered, index) =>
        index < at && ordered.group === group
      );
      return { group, instance: passed?.entry.instance ?? 0 };
    });
  }

  /** Stops deliveries at this node until `resume`. */
  pause(): void {
    this.#paused = true;
  }

  resume(): void {
    this.#paused = false;
    this.#cutOff = false;
    this.#sequencer.turn();
  }

  /** Stops confirming reads until `resume`, as if there were no quorum. */
  cutOff(): void {
    this.#cutOff = true;
  }

  override propose(group: GroupId, payload: Uint8Array, refused: (error: CarillonError) => void): void {
    const code = this.#sequencer.refusing;
    if (code !== null) {
      refused(new CarillonError(code, "Cannot order this: the test says so", { retryable: true }));
    } else if (!this.#sequencer.losing) {
      this.#sequencer.propose({ group, origin: this.origin, payload: payload.slice() });
    }
  }

  override readonly multiGroup: MultiGroupOrderer = {
    propose: (attempt, refused) => {
      const code = this.#sequencer.refusing;
      if (code !== null) refused(new CarillonError(code, "Cannot order this: the test says so"));
      else if (!this.#sequencer.losing) this.#sequencer.multicast(this.origin, attempt);
    },
    onMiss() {},
    beforeTick: (callback) => this.#sequencer.whenIdle(callback),
    timing: () => ({ coordinator: this.self, earliest: this.#sequencer.now }),
    lanes: () => lanesOf(this.topology, this.self),
    clock: () => ({ mono: 0, stamp: 0 }),
    observe() {},
  };

  override coordinatorOf(): NodeId {
    return this.self;
  }

  override subscribe(
    { groups, after, demand, onDelivery, onLost = () => {}, from = [] }: SubscribeOptions,
  ): Subscription {
    const { ordered, topology: { order } } = this.#sequencer;
    const last = ordered.at(-1);
    const now = last === undefined
      ? start
      : commandPosition(order, last.group, last.entry, last.entry.count - 1);
    const subscription: TestSubscription = {
      id: this.#subscriptions.length + 1,
      groups,
      onDelivery,
      onLost,
      demand,
      at: after === "now" ? ordered.length : 0,
      index: 0,
      delivered: after === "now" ? now : after ?? start,
      from: new Map(from.map(({ group, instance }) => [group, instance])),
      closed: false,
      waiting: [],
      more: (commands) => {
        subscription.demand += commands;
        this.#sequencer.turn();
      },
      close: () => {
        subscription.closed = true;
      },
    };
    this.#subscriptions.push(subscription);
    this.#sequencer.turn();
    return subscription;
  }

  /**
   * `atLeast` needs no check: a subscription that has delivered everything ordered by now has passed it as
   * well.
   */
  override confirm(
    subscription: Subscription,
    _groups: readonly GroupId[],
    confirmed: (position: Position) => void,
  ): () => void {
    const { waiting } = subscription as TestSubscription;
    const one = { upTo: this.#sequencer.ordered.length, confirmed };
    waiting.push(one);
    this.#sequencer.turn();
    return () => {
      const index = waiting.indexOf(one);
      if (index >= 0) waiting.splice(index, 1);
    };
  }

  override blocked(_subscription: Subscription): { readonly group: GroupId; readonly forMs: number } | null {
    return this.#sequencer.blocked;
  }

  pump(): void {
    if (this.#paused) return;
    const { ordered } = this.#sequencer;
    const oldest = Math.min(...this.#subscriptions.map(({ at }) => at));
    // All have come as far before the first one gets commands for several groups.
    for (let end = Math.max(oldest, 0); end < ordered.length; end++) {
      if (!ordered[end]!.entry.batches[0]!.isMultiGroup) continue;
      for (const subscription of this.#subscriptions) this.#pump(subscription, end);
    }
    for (const subscription of this.#subscriptions) this.#pump(subscription, ordered.length);
  }

  #pump(subscription: TestSubscription, end: number): void {
    const { ordered, topology } = this.#sequencer;
    while (!subscription.closed && subscription.at < end) {
      const { group, entry, repeated } = ordered[subscription.at]!;
      const position = (index: number) => commandPosition(topology.order, group, entry, index);
      const isPassed = !subscription.groups.includes(group) ||
        entry.instance <= (subscription.from.get(group) ?? 0) ||
        comparePositions(position(entry.count - 1), subscription.delivered) <= 0;
      // The next entry has been trimmed, so this subscription cannot continue.
      if (!isPassed && entry.instance <= (this.#sequencer.trimmed.get(group) ?? 0)) {
        // Replicas, whose demand has no limit, stay as they are until the test restores them.
        if (subscription.demand > 0 && subscription.demand !== Infinity) {
          subscription.closed = true;
          subscription.onLost(position(entry.count - 1));
        }
        return;
      }
      if (isPassed) {
        subscription.at++;
        subscription.index = 0;
        continue;
      }
      if (subscription.demand <= 0) return;
      while (comparePositions(position(subscription.index), subscription.delivered) <= 0) {
        subscription.index++;
      }
      const from = subscription.index;
      const cut = this.#sequencer.random.unit() < 0.3 ? 1 + this.#sequencer.random.below(3) : Infinity;
      const to = Math.min(entry.count, from + subscription.demand, from + cut);
      subscription.demand -= to - from;
      subscription.delivered = position(to - 1);
      subscription.index = to;
      // The bytes of a delivery are valid only during the call. Here they are overwritten after it.
      const batches = entry.batches.map((batch) => ({ ...batch, bytes: batch.bytes.slice() }));
      subscription.onDelivery({
        subscription: subscription.id,
        group,
        entry: { ...entry, batches },
        from,
        to,
        repeated,
      });
      for (const batch of batches) batch.bytes.fill(0xee);
    }
    if (subscription.closed || this.#cutOff) return;
    while (subscription.waiting.length > 0 && subscription.waiting[0]!.upTo <= subscription.at) {
      subscription.waiting.shift()!.confirmed(subscription.delivered);
    }
  }
}

/** A virtual clock that the test advances. */
export class Timers {
  #now = 0;
  #timers: { readonly at: number; readonly callback: () => void }[] = [];

  readonly after = (ms: number, callback: () => void): () => void => {
    const timer = { at: this.#now + ms, callback };
    this.#timers.push(timer);
    return () => this.#timers = this.#timers.filter((other) => other !== timer);
  };

  get armed(): number {
    return this.#timers.length;
  }

  /** Fires the timers that are due, in order, and lets everything that follows from them happen. */
  async advance(ms: number): Promise<void> {
    const until = this.#now + ms;
    await settled();
    for (;;) {
      const due = this.#timers.filter(({ at }) => at <= until).sort((a, b) => a.at - b.at)[0];
      if (due === undefined) break;
      this.#timers = this.#timers.filter((other) => other !== due);
      this.#now = Math.max(this.#now, due.at);
      due.callback();
      await settled();
    }
    this.#now = until;
  }
}

/** Resolves once all promises that can make progress have done so. */
export async function settled(): Promise<void> {
  for (let turn = 0; turn < 3; turn++) await elapse(0, "one tick of the event loop");
}
