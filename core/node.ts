/**
 * One node's core: its groups, the merges over them, and its heartbeats. The host steps it with
 * inputs and drains its effects.
 */
import { assert, unreachable } from "./assert.ts";
import { earliestIn, proposeParts, type Timing } from "./group/parts.ts";
import { HybridClock } from "./clock.ts";
import { Ceiling } from "./ceiling.ts";
import { Confirmations } from "./confirm.ts";
import { Contacts } from "./contacts.ts";
import type { Context, Standing } from "./context.ts";
import { Directory } from "./directory.ts";
import type { Cursor, Effects, Input, JournalRecord, LogEnd } from "./effects.ts";
import type { Group, GroupNode } from "./group/group.ts";
import type { Undelivered } from "./group/read_leases/holding.ts";
import { Heartbeats } from "./heartbeats.ts";
import { type Departure, Hosting } from "./hosting.ts";
import {
  ballotNode,
  type GroupId,
  type Instance,
  type Millis,
  type NodeId,
  type Now,
  type Stamp,
} from "./ids.ts";
import { checkLimits, type Limits, sharedLimits } from "./limits.ts";
import { MultiGroupTracker } from "./group/legacy/tracker.ts";
import { Incarnations } from "./incarnations.ts";
import { Merges } from "./merge/merges.ts";
import type { Heartbeat, Message } from "./message.ts";
import { type Outage, outageOf } from "./outage.ts";
import { Outbox } from "./outbox.ts";
import { Peers } from "./peers.ts";
import { Persistence } from "./persistence.ts";
import { start } from "./position.ts";
import { Prng } from "./prng.ts";
import { Reads } from "./reads.ts";
import { viewOfNode } from "./node_view.ts";
import { Outside } from "./outside.ts";
import { Relay } from "./relay.ts";
import { Timekeeper, type Times } from "./timekeeper.ts";
import { groupById, hasGroup, hasRole, isPartial, metaId, type Topology } from "./topology.ts";
import type { NodeView, Trust } from "./view.ts";

/**
 * `memory`: a restart loses all state, and the node does not vote until the others have reported
 * what it may have promised and voted.
 */
export type Durability = "sync" | "async" | "memory";

export interface CoreOptions {
  readonly id: NodeId;
  readonly topology: Topology;
  readonly limits: Limits;
  readonly durability: Durability;
  /** Seed of the random number generator; any 32-bit number. */
  readonly seed: number;
  /** Identifies this run of the process: random, 1 … 2^32 − 1. */
  readonly incarnation: number;
  /**
   * How many rounds this incarnation's first ballot skips in each group (default 0). A random
   * number keeps a node from reusing a ballot that its disk, and those of a quorum, have lost.
   */
  readonly skippedRounds?: number;
}

const tooLate = {
  code: "timeout",
  reason: "its deadline passed before this node could propose it",
} as const;

export class CoreNode {
  readonly persistence: Persistence;
  readonly #context: Context;
  readonly #groups = new Map<GroupId, Group>();
  readonly #merges: Merges;
  readonly #confirmations: Confirmations;
  readonly #hosting: Hosting;
  readonly #contacts: Contacts;
  readonly #directory: Directory;
  readonly #outside: Outside;
  readonly #relay: Relay;
  readonly #multiGroup: MultiGroupTracker;
  readonly #heartbeats: Heartbeats;
  readonly #ceiling: Ceiling;
  readonly #durable: boolean;
  readonly #limits: Limits;
  #started = false;
  /** When the next timer of a group or a read is due. A busy node may get there without a `wake`. */
  #timersAt: Millis = -Infinity;

  constructor(options: CoreOptions) {
    const { id, topology, incarnation } = options;
    this.#limits = checkLimits(options.limits);
    const limits = sharedLimits(this.#limits, topology.groups.length);
    assert(
      incarnation >= 1 && incarnation < 2 ** 32,
      `Cannot start: incarnation ${incarnation} is outside 1 … 2^32 − 1`,
    );
    this.#durable = options.durability !== "memory";
    const out = new Outbox();
    this.#context = {
      self: id,
      incarnation,
      skippedRounds: options.skippedRounds ?? 0,
      incarnations: new Incarnations(incarnation),
      standing: "trusted",
      dialledAt: -Infinity,
      isDurable: options.durability !== "memory",
      isAsync: options.durability === "async",
      topology,
      limits,
      isSparse: false,
      sequences: new Map(),
      clock: new HybridClock({ durable: this.#durable }),
      timekeeper: new Timekeeper(() => this.#context),
      random: new Prng(options.seed),
      out,
      peers: new Peers(id, incarnation, [], limits),
      reads: new Reads(out),
      volume: { bytes: 0 },
      lagging: new Set(),
      isLagging: () => this.lagging().size > 0,
      full: false,
      open: [],
      roomBytes: Infinity,
      now: 0,
      wall: 0,
      isStopping: false,
      activeUntil: -Infinity,
      skipsUntil: -Infinity,
      multiGroupAt: -Infinity,
      delivered: 0,
    };
    this.#ceiling = new Ceiling(this.#context);
    this.#merges = new Merges(this.#context, this.#groups);
    this.#multiGroup = new MultiGroupTracker(this.#context, this.#groups, this.#durable);
    const groups = this.#groups;
    this.persistence = new Persistence(groups, this.#context.incarnations, [this.#ceiling, this.#multiGroup]);
    const contacts = this.#contacts = new Contacts(this.#context, groups);
    const directory = this.#directory = new Directory(this.#context, groups, contacts);
    const hosting = {
      groups,
      directory,
      node: this.#groupNode(),
      merges: this.#merges,
      isDurable: this.#durable,
    };
    this.#hosting = new Hosting(this.#context, hosting);
    this.#outside = new Outside(this.#context, { groups, directory, contacts });
    this.#relay = new Relay(contacts);
    this.#heartbeats = new Heartbeats(this.#context, groups, contacts);
    this.#confirmations = new Confirmations(this.#context, groups, contacts);
    this.#host();
  }

  /** Applies the topology. */
  #host(): void {
    const { topology: { groups }, self } = this.#context;
    this.#context.isSparse = isPartial(this.#context.topology);
    const hosted = this.#context.isSparse ? groups.filter((group) => hasRole(group, self)) : groups;
    this.#context.limits = sharedLimits(this.#limits, hosted.length);
    this.#timersAt = -Infinity;
    this.#hosting.configure(this.#started);
    this.#contacts.configure();
  }

  #groupNode(): GroupNode {
    return {
      multiGroup: this.#multiGroup,
      fastestSlots: () => {
        let slots = 0;
        for (const group of this.#groups.values()) {
          if (group.id !== metaId) slots = Math.max(slots, group.slotsSeen());
        }
        return slots;
      },
      beatNow: () => {
        this.#heartbeats.beatNow();
        this.#directory.refreshNow();
      },
      membersChanged: () => this.#contacts.invalidate(),
      watch: (nodes) => this.#contacts.watch(nodes),
      isKnown: (node) => this.#context.isSparse && this.#directory.knows(node),
      reportedCoordinator: (group) => ballotNode(this.#directory.ballotOf(group)),
      meta: () => this.#groups.get(metaId),
      pendingOutside: (group) => this.#outside.pendingCommands(group),
      forgetting: () => this.#merges.remember(),
      epochBegan: (group) => this.#confirmations.askAgain(group),
    };
  }

  /** Call before the first step with every journal record, oldest first. */
  restore(record: JournalRecord): void {
    assert(!this.#started, "Cannot restore: the node has been stepped");
    if (record.kind === "ceiling") this.#ceiling.restore(record.stamp);
    else if (record.kind === "life") this.#context.incarnations.remember(record.incarnation);
    else this.#hosting.restore(record);
  }

  /**
   * Call after the records and before the first step: the journal no longer has the group's entries
   * up to `upTo`. `isDamaged`: they may have been lost to corruption rather than trimmed by
   * agreement.
   */
  restoreTrimmed(group: GroupId, upTo: Instance, isDamaged = false): void {
    assert(!this.#started, "Cannot restore: the node has been stepped");
    this.#groups.get(group)?.trimmer.restore(upTo, isDamaged);
  }

  /**
   * Call before the first step if this node may have acknowledged more than its records show,
   * because some are corrupt or lost. It votes again after rejoining, like a node without a
   * journal. In a new group, its journal must first record that the next incarnation need not
   * rejoin. `lost`: other records are known to have existed, so this node considers no group new,
   * and a new group cannot name an earlier incarnation.
   */
  forget(lost: boolean): void {
    assert(!this.#started, "Cannot forget: the node has been stepped");
    if (lost) this.#context.incarnations.forget();
    for (const group of this.#groups.values()) group.rejoining.replaceJournal(lost);
  }

  /** Like `forget`, if only the newest records may be lost. The node keeps its logs. */
  loseEnd(): void {
    assert(!this.#started, "Cannot lose the journal's end: the node has been stepped");
    this.#context.incarnations.forget();
    for (const group of this.#groups.values()) group.rejoining.forget("truncated");
  }

  /** Call before `forget` if the journal is unconfirmed: see `Standing`. */
  distrust(): void {
    assert(!this.#started, "Cannot distrust the journal: the node has been stepped");
    this.#context.standing = "unconfirmed";
  }

  get standing(): Standing {
    return this.#context.standing;
  }

  /** In the local replicas of the group. */
  trustIn(id: GroupId): Trust {
    const group = this.#groups.get(id);
    // After a change of configuration, a replica exists just before its group is hosted here.
    if (group === undefined) return this.#context.standing === "trusted" ? "valid" : "incomplete";
    return group.history.isDiverged ? "invalid" : group.replay.isBlank ? "incomplete" : "valid";
  }

  /** Whether this node has rejoined every group, so that the journal may record that. */
  get rejoined(): boolean {
    return [...this.#groups.values()].every(({ isAcceptor, voting, rejoining }) =>
      voting || rejoining.isNew || !isAcceptor
    );
  }

  step(input: Input, now: Now): void {
    this.#context.now = now.mono;
    this.#context.wall = now.wall;
    this.#context.timekeeper.tick(now);
    if (!this.#started) this.#start(now);
    switch (input.kind) {
      case "receive":
        return this.#receive(input.from, input.message);
      case "propose":
        return this.#propose(input);
      case "attempt":
        return this.#attempt(input);
      case "observe":
        this.#context.delivered = Math.max(this.#context.delivered, input.stamp);
        return this.#context.clock.see(input.stamp);
      case "follow":
        // The clock stays: the timestamp includes a group's lead, which would return to that group and add up.
        return void (this.#context.delivered = Math.max(this.#context.delivered, input.stamp));
      case "persisted":
        return this.persistence.step(input);
      case "room":
        return this.persistence.setRoom(this.#context, input.bytes);
      case "read":
        return this.#context.reads.answer(input.request, input.entries);
      case "subscribe":
      case "demand":
      case "inform":
        return this.#merges.step(input);
      case "unsubscribe":
        return this.#unsubscribe(input.subscription);
      case "confirm":
        return this.#confirm(input);
      case "cancel":
        return this.#confirmations.cancel(input.request);
      case "checkpointed":
        for (const { group, instance } of input.groups) {
          this.#groups.get(group)?.trimmer.checkpointed(instance);
        }
        return;
      case "purge":
        return this.#groups.forEach(({ trimmer }) => trimmer.purge());
      case "written":
        this.#context.volume.bytes = Math.max(this.#context.volume.bytes, input.bytes);
        return this.#groups.forEach(({ trimmer }) => trimmer.trimAgreed());
      case "resume":
        for (const from of input.from) this.#groups.get(from.group)?.restart.resume(from);
        return;
      case "hold":
        return this.#hold(input);
      case "configure": {
        const before = this.#context.topology;
        this.#context.topology = input.topology;
        this.#directory.configure(before);
        return this.#host();
      }
      case "watch":
        return this.#contacts.watch(input.nodes);
      case "force":
        return this.#groups.get(input.group)?.epochs.requestForce(input.commands ?? []);
      case "stopping":
        return void (this.#context.isStopping = true);
      case "handover":
        return this.#groups.get(input.group)?.election.handOver(input.to, input.fallbacks);
      case "rejoined":
        return this.#groups.forEach(({ rejoining }) => rejoining.begin());
      case "founded":
        return void (this.#context.founded = input.founded);
      case "dialled":
        return void (this.#context.dialledAt = now.mono);
      case "standing":
        this.#context.standing = input.standing;
        if (input.standing === "wiped") return;
        return this.#groups.forEach(({ rejoining }) => rejoining.onTrusted());
      case "space":
        this.#context.full = input.full;
        this.#context.open = input.open ?? [];
        for (const group of input.full ? this.#groups.values() : []) {
          // Let a node with free disk space coordinate.
          if (group.isFull) group.election.handOver(0);
          group.trimmer.trimAgreed();
        }
        return;
      case "unreachable":
        this.#context.peers.unreachable(input.node);
        this.#directory.refreshNow();
        this.#timersAt = -Infinity;
        return;
      case "wake":
        // The next drain does everything that is due.
        return;
      default:
        unreachable(input);
    }
  }

  drain(): Effects {
    this.#heartbeats.noticeStall();
    if (this.#started) this.#context.timekeeper.flush();
    if (this.#started) this.#review();
    if (this.#context.now >= this.#timersAt) this.#wake();
    if (this.#started && this.#durable) this.#ceiling.raise();
    if (this.#durable && this.#context.topology.changes) this.#context.incarnations.note(this.#context.out);
    this.#outside.flush();
    for (const group of this.#groups.values()) group.flush();
    this.#multiGroup.flush();
    this.#confirmations.flush();
    if (this.#context.isSparse) this.#relay.flush(this.#groups.get(metaId));
    this.#merges.pump((merge) => {
      const { subscription, lost: oldest } = merge;
      if (oldest) {
        this.#context.out.lose({ subscription, oldest });
        this.#unsubscribe(subscription);
      }
      if (merge.isUrgent) this.#heartbeats.hurry(merge.blockedOn);
    });
    this.#confirmations.settle();
    for (const group of this.#confirmations.blockedOn()) if (group !== 0) this.#heartbeats.hurry(group);
    this.#heartbeats.flush();
    this.#directory.flooding.flush();
    return this.#context.out.take(this.#wakeAt());
  }

  /** Leaves groups and contacts that are no longer needed, and updates what is known about the others. */
  #review(): void {
    if (this.#hosting.review()) {
      this.#contacts.configure();
      this.#directory.refreshNow();
    }
    this.#contacts.review();
    if (this.#directory.refresh()) this.#hosting.joinReported();
  }

  /**
   * Call between a drain and the next step. Null if the subscription has ended or is too far
   * behind.
   */
  cursor(subscription: number): Cursor | null {
    return this.#merges.cursor(subscription);
  }

  /**
   * Null unless the subscription is of one group, and this node holds its read lease. Then every command that is delivered anywhere
   * has been delivered to the subscription, or is in these entries. Call between a drain and the next step.
   */
  underLease(subscription: number, now: Now): Undelivered | null {
    return this.#merges.get(subscription)?.underLease(now) ?? null;
  }

  /**
   * Records that replace the whole journal as the starting point of a restart. Call between a drain
   * and the next step.
   */
  bases(): JournalRecord[] {
    const bases = [...this.#groups.values()].flatMap(({ restart }) => restart.bases());
    if (!this.#durable) return bases;
    bases.push(...this.#hosting.orphans.all);
    return [
      ...bases,
      { kind: "ceiling", stamp: this.#ceiling.stamp },
      ...this.#context.incarnations.records([...this.#groups.values()], this.#context.now),
    ];
  }

  takeDepartures(): Departure[] {
    return this.#hosting.takeDepartures();
  }

  /** Records after which a restart knows all that is decided now. Call between a drain and the next step. */
  decidedHints(): JournalRecord[] {
    return [...this.#groups.values()].flatMap(({ decidedHint }) => decidedHint.unrecorded);
  }

  decidedEnds(groups: readonly GroupId[]): LogEnd[] {
    return groups.flatMap((group) => this.#groups.get(group)?.history.decidedEnd ?? []);
  }

  /** Whether this node has decided other entries than the log or checkpoint that ends here. */
  contradicts({ group, snapshotMetadata }: LogEnd): boolean {
    return this.#groups.get(group)?.history.sharesHistory(snapshotMetadata) === false;
  }

  /** 0 if this node knows none. As in `view`, but cheap. */
  coordinatorOf(id: GroupId): NodeId {
    const group = this.#groups.get(id);
    return group?.shape.isFollower === false ? group.lease.holder : ballotNode(this.#directory.ballotOf(id));
  }

  /** Cheap while the group has a coordinator. */
  outage(group: GroupId): Outage | null {
    return this.#started ? outageOf(this.#context, group, this.#groups.get(group), this.#directory) : null;
  }

  /** The groups whose other replicas are so far ahead that they should serve this node's calls. */
  lagging(): ReadonlySet<GroupId> {
    const { lagging } = this.#context;
    if (lagging.size === 0) return lagging;
    for (const id of lagging) if (!this.#groups.get(id)?.lag.isLagging) lagging.delete(id);
    return lagging;
  }

  /** See `Context.delivered`. */
  get delivered(): Stamp {
    return this.#context.delivered;
  }

  /** This node's hybrid logical clock. */
  clock(now: Now): Stamp {
    this.#context.timekeeper.tick(now);
    return this.#context.clock.last;
  }

  get times(): Times {
    return this.#context.timekeeper;
  }

  /** Null if this node knows no coordinator of the group. */
  timing(id: GroupId, now: Now): Timing | null {
    const group = this.#groups.get(id);
    if (group === undefined) return null;
    const coordinator = group.coordinator.ballot !== 0 ? this.#context.self : group.lease.holder;
    if (coordinator === 0) return null;
    this.#context.timekeeper.tick(now);
    return { coordinator, earliest: earliestIn(group, coordinator) };
  }

  view(): NodeView {
    const parts = { groups: this.#groups, merges: this.#merges, directory: this.#directory };
    return viewOfNode(this.#context, { ...parts, outside: this.#outside });
  }

  #start(now: Now): void {
    this.#started = true;
    const { clock, peers, timekeeper } = this.#context;
    peers.start(now.mono);
    clock.resumeAbove(this.#ceiling.restored);
    for (const group of this.#groups.values()) {
      group.clock.see(this.#ceiling.restored);
      group.restored();
    }
    timekeeper.start(now, this.#ceiling.restored);
  }

  #receive(from: NodeId, message: Message): void {
    if (!this.#contacts.isMember(from)) return;
    switch (message.kind) {
      case "heartbeat":
        return this.#onHeartbeat(from, message);
      case "reports":
        return this.#directory.onReports(from, message);
      case "noted":
        return this.#directory.flooding.onNoted(from, message);
      case "receipt":
        return this.#outside.onReceipt(message);
      case "ask":
        this.#heartbeats.onAsk(from, message.group);
        return this.#confirmations.onAsk(from, message);
      case "answer":
        return this.#confirmations.onAnswer(from, message);
      case "trace":
        return this.#multiGroup.onTrace(from, message);
      case "seek":
      case "offer":
      case "pull":
      case "piece":
      case "note":
      case "advisory":
        // These are for the host: see `HostMessage`.
        return;
      default:
        return this.#groups.get(message.group)?.receive(from, message);
    }
  }

  #onHeartbeat(from: NodeId, message: Heartbeat): void {
    const { peers, now } = this.#context;
    if (!peers.hears(from, now) || peers.incarnationOf(from) !== message.incarnation) {
      this.#directory.refreshNow();
    }
    this.#contacts.onHeartbeat(from, message);
    this.#heartbeats.onHeartbeat(from, message);
  }

  #propose(input: Input & { kind: "propose" }): void {
    const { ticket, group: id, payload, dueAt = Infinity, pace } = input;
    const end = input.expires ? dueAt : Infinity;
    const { out, now } = this.#context;
    const group = this.#groups.get(id);
    if (now > dueAt) out.refuse({ ticket, ...tooLate });
    else if (this.#context.isSparse && this.#isOutside(id)) this.#outside.propose(id, ticket, payload, end);
    else if (group) group.proposer.propose(ticket, payload, end, pace);
    else out.refuse({ ticket, code: "internal", reason: `this node is not a member of group ${id}` });
  }

  /** Whether new commands go through outside.ts. A node that is leaving a group must not add to what keeps it there. */
  #isOutside(id: GroupId): boolean {
    const { topology, self } = this.#context;
    const group = this.#groups.get(id);
    if (group === undefined) return hasGroup(topology, id) && groupById(topology, id).members.includes(self);
    return group.shape.isFollower || !group.shape.holders.includes(self);
  }

  #attempt({ ticket, attempt }: Input & { kind: "attempt" }): void {
    const ids = [...attempt.payloads.keys()];
    const left = ids.find((id) => !this.#groups.has(id) || this.#isOutside(id));
    const refusal = left === undefined
      ? proposeParts(ids.map((id) => this.#groups.get(id)!), attempt)
      : { code: "joining", reason: `this node has left group ${left}` } as const;
    if (refusal !== null) this.#context.out.refuse({ ticket, ...refusal });
  }

  #hold({ holder, peer = 0, groups }: Input & { kind: "hold" }): void {
    for (const group of this.#groups.values()) {
      group.trimmer.hold(holder, peer, groups.find(({ group: id }) => id === group.id)?.instance ?? null);
    }
  }

  #unsubscribe(subscription: number): void {
    const merge = this.#merges.unsubscribe(subscription);
    if (merge) this.#confirmations.drop(merge);
  }

  #confirm({ request, subscription, groups, atLeast = start }: Input & { kind: "confirm" }): void {
    const merge = this.#merges.get(subscription);
    // If the subscription has just ended, no caller waits for the response.
    if (merge) this.#confirmations.confirm(request, merge, groups, atLeast);
  }

  #wake(): void {
    for (const group of this.#groups.values()) group.wake();
    this.#multiGroup.wake();
    this.#confirmations.wake();
  }

  #wakeAt(): Millis {
    let at = Math.min(this.#confirmations.wakeAt, this.#multiGroup.wakeAt);
    for (const group of this.#groups.values()) at = Math.min(at, group.wakeAt());
    this.#timersAt = at;
    return Math.min(at, this.#outside.wakeAt, this.#heartbeats.wakeAt);
  }
}
