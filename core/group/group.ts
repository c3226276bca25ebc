/** One node's part in one group: its roles, and the dispatch of messages to them. */
import { GroupClock } from "../clock.ts";
import type { Context } from "../context.ts";
import { type GroupId, type Instance, type Lsn, type Millis, type NodeId, originNode } from "../ids.ts";
import { Frontier } from "./frontier.ts";
import type { Batch } from "../entry.ts";
import type { MultiGroupTracker } from "./legacy/tracker.ts";
import type { Beat, ConsistencyProbe, Message } from "../message.ts";
import type { Position } from "../position.ts";
import { type GroupSpec, metaId, replicates } from "../topology.ts";
import type { GroupView } from "../view.ts";
import { Acceptor } from "./acceptor.ts";
import { CatchUp } from "./catchup.ts";
import { Coordinator } from "./coordinator.ts";
import { DecidedHint } from "./decided_hint.ts";
import { Election } from "./election.ts";
import { Epochs } from "./epochs.ts";
import { Forced } from "./forced.ts";
import { History } from "./history.ts";
import { Lag } from "./lag.ts";
import { Learner } from "./learner.ts";
import { Lease } from "./lease.ts";
import { Log } from "./log.ts";
import { Proposer } from "./proposer.ts";
import { ReadLeases } from "./read_leases/read_leases.ts";
import { Receipts } from "./receipts.ts";
import { Rejoining } from "./rejoining.ts";
import { Rejoins } from "./rejoins.ts";
import { RepeatedBatches } from "./repeats.ts";
import { Replay } from "./replay.ts";
import { Replicas } from "./replicas.ts";
import { Restart } from "./restart.ts";
import { Shape } from "./shape.ts";
import { isValid, isValidBeat, isValidProbe } from "./validate.ts";
import { Trimmer } from "./trimmer.ts";
import { viewOf } from "./view.ts";

/** What a group needs from its node. */
export interface GroupNode {
  /** Tracks the outcomes of multi-group commands. */
  readonly multiGroup: MultiGroupTracker;
  /**
   * The largest known slot count of any group. Members of several groups pass it on, so it includes
   * groups that this node is not a member of.
   */
  fastestSlots(): number;
  /** Sends heartbeats to all peers with the next drain, for news that should not wait. */
  beatNow(): void;
  /** Called before a group discards its metadata about old entries. */
  forgetting(): void;
  /** The voting acceptors have changed, so pending reads must ask again. */
  epochBegan(group: GroupId): void;
  /** Other nodes receive the group's log now. */
  membersChanged(): void;
  /** Exchanges heartbeats with these nodes for a while. */
  watch(nodes: readonly NodeId[]): void;
  /** Whether a report of this node has arrived: see core/directory.ts. */
  isKnown(node: NodeId): boolean;
  /** 0 if reports name none. */
  reportedCoordinator(group: GroupId): NodeId;
  /** This node's part in the configuration group, if there is one. */
  meta(): Group | undefined;
  /** Number of this node's commands that core/outside.ts holds for the group. */
  pendingOutside(group: GroupId): number;
}

/** The messages with which an acceptor counts towards a quorum. */
const quorumKinds: readonly Message["kind"][] = ["prepare", "promise", "vote", "grant", "lapsed"];

export class Group {
  /** The current roles: see epochs.ts. */
  spec: GroupSpec;
  readonly id: GroupId;
  readonly context: Context;
  readonly node: GroupNode;
  /** The journal has been restored, and the first step taken. */
  hasStarted = false;
  /** Heartbeats to the other members stay frequent until this time. */
  activeUntil: Millis = -Infinity;
  readonly epochs: Epochs;
  /** The journal of this node survives a restart. */
  readonly isDurable: boolean;
  readonly rejoining: Rejoining;
  readonly rejoins: Rejoins = new Rejoins(this);
  readonly history: History;
  readonly forced: Forced = new Forced(this);
  readonly replicas: Replicas = new Replicas(this);
  readonly lag: Lag = new Lag(this);
  readonly replay: Replay;
  readonly log: Log;
  readonly clock: GroupClock;
  readonly frontier: Frontier;
  readonly repeats = new RepeatedBatches();
  readonly acceptor: Acceptor;
  readonly learner: Learner;
  readonly coordinator: Coordinator;
  readonly proposer: Proposer;
  readonly receipts = new Receipts(this);
  readonly lease: Lease;
  readonly readLeases: ReadLeases;
  readonly election: Election;
  readonly catchUp: CatchUp;
  readonly shape: Shape;
  readonly trimmer: Trimmer;
  readonly decidedHint: DecidedHint;
  readonly restart: Restart;
  readonly #beats = new Map<NodeId, Beat>();
  #slotsSeen = 0;
  /** When the last multi-group entry arrived, and how many more entries are exempt because it came alone. */
  #partAt: Millis = -Infinity;
  #exemptEntries = 0;

  constructor(spec: GroupSpec, context: Context, node: GroupNode, isDurable: boolean) {
    this.epochs = new Epochs(this, spec);
    this.spec = this.epochs.spec;
    this.id = spec.id;
    this.context = context;
    this.node = node;
    this.isDurable = isDurable;
    this.rejoining = new Rejoining(this, isDurable);
    this.history = new History(this);
    this.replay = new Replay(this);
    this.log = new Log(context.limits.sparseIndexEvery, context.limits.sparseIndexBytes, context.volume);
    this.clock = new GroupClock(context.clock, spec.leadMicros);
    this.frontier = new Frontier(spec.id, context.topology.order, this.spec.q2);
    this.acceptor = new Acceptor(this);
    this.learner = new Learner(this);
    this.coordinator = new Coordinator(this);
    this.proposer = new Proposer(this);
    this.lease = new Lease(this);
    this.readLeases = new ReadLeases(this);
    this.election = new Election(this);
    this.catchUp = new CatchUp(this);
    this.shape = new Shape(this);
    this.trimmer = new Trimmer(this);
    this.decidedHint = new DecidedHint(this);
    this.restart = new Restart(this);
    this.adopt(this.spec);
  }

  /** This node takes no commands of the group, because its disk is full. */
  get isFull(): boolean {
    return this.context.full && !this.context.open.includes(this.id);
  }

  /** Whether the journal takes more commands of this group now. Those of the configuration group are small, and others depend on them. */
  get hasRoom(): boolean {
    return (this.context.roomBytes > 0 || this.id === metaId) && !this.isFull;
  }

  get isAcceptor(): boolean {
    return this.spec.acceptors.includes(this.context.self);
  }

  get isLearner(): boolean {
    return replicates(this.spec, this.context.self);
  }

  /** Applies a change of members or roles. */
  adopt(spec: GroupSpec): void {
    this.spec = spec;
    this.frontier.quorum = spec.q2;
    this.#adoptMembers();
    this.trimmer.adopt();
    this.replicas.adopt();
  }

  #adoptMembers(): void {
    this.shape.adopt();
    this.acceptor.fanout.adopt();
    this.node.membersChanged();
  }

  send(batches: readonly Batch[]): void {
    this.shape.propose(batches);
  }

  /**
   * An entry was proposed here, or has arrived. Heartbeats become frequent, or a dead coordinator would be noticed too late.
   * A lone multi-group batch is exempt, and so are the next two entries, which usually prepare and end it: the heartbeats of
   * all its groups would cost more than the command itself.
   */
  onEntry({ batches: [first] }: { readonly batches: readonly { readonly isMultiGroup?: true }[] }): void {
    const { now, limits: { activeMs } } = this.context;
    const isPart = first?.isMultiGroup === true;
    const isExempt = isPart ? now >= this.#partAt + activeMs : this.#exemptEntries > 0;
    this.#exemptEntries = !isExempt ? 0 : isPart ? 2 : this.#exemptEntries - 1;
    if (isPart) this.#partAt = now;
    this.activate(isExempt ? 0 : activeMs);
  }

  activate(forMs: Millis = this.context.limits.activeMs): void {
    const { context } = this;
    this.activeUntil = Math.max(this.activeUntil, context.now + forMs);
    context.activeUntil = Math.max(context.activeUntil, this.activeUntil);
  }

  /**
   * Whether this node may vote. After losing its state it may not, until every other acceptor has
   * reported what it may have acknowledged before.
   */
  get voting(): boolean {
    return this.rejoining.voting;
  }

  /** See `Rejoins.isUnaware`. */
  isUnawareAcceptor(node: NodeId): boolean {
    return this.rejoins.isUnaware(node) && this.isAcceptor && this.spec.acceptors.includes(node);
  }

  receive(from: NodeId, message: Message): void {
    this.context.peers.onMessage(from, this.context.now);
    if (!isValid(from, message, this.spec, this.#coordinators) || this.history.isForeign(from)) return;
    if (this.isUnawareAcceptor(from) && quorumKinds.includes(message.kind)) return;
    // The old history may arrive before the probe that exposes it.
    if (this.forced.isOwn && (message.kind === "accept" || message.kind === "entries")) return;
    switch (message.kind) {
      case "propose":
        return this.#onPropose(from, message);
      case "submit":
        return this.receipts.onSubmit(message);
      case "prepare":
        if (!this.epochs.admits(message.epoch)) return;
        this.election.onPrepare(message);
        return this.acceptor.onPrepare(from, message);
      case "promise":
        this.readLeases.gate.onPromise(message);
        return this.election.onPromise(from, message);
      case "accept":
        return this.acceptor.onAccept(from, message);
      case "vote":
        this.learner.onVote(message);
        return this.advance();
      case "nack":
        return this.election.onNack(message.promised);
      case "fetch":
        return this.catchUp.onFetch(from, message);
      case "entries":
        return this.catchUp.onEntries(from, message);
      case "release":
        return this.election.onRelease(message.ballot);
      case "enrol":
      case "renew":
      case "grant":
      case "marked":
      case "lapsed":
      case "decided":
        return this.readLeases.receive(from, message);
      case "heartbeat":
      case "ask":
      case "answer":
      case "trace":
      case "receipt":
      case "reports":
      case "noted":
      case "seek":
      case "offer":
      case "pull":
      case "piece":
      case "note":
      case "advisory":
        // These are for the node and its host: see node.ts.
        return;
    }
  }

  /**
   * Advances the log until nothing changes. A newly decided entry may complete the buffered log of
   * a higher ballot; once that is installed, earlier votes apply and may decide more entries.
   * `decided`: the decided prefix of a member that holds the log of the same ballot.
   */
  advance(decided: Instance = 0): void {
    this.learner.claimed(decided);
    while (this.acceptor.installAhead()) this.learner.count();
    this.acceptor.appendAhead();
  }

  /** The nodes that may coordinate, allowing for an epoch that this node has not entered yet. */
  get #coordinators(): readonly NodeId[] {
    return this.context.topology.changes ? this.spec.members : this.spec.acceptors;
  }

  #onPropose(from: NodeId, message: Message & { kind: "propose" }): void {
    if (message.after !== undefined) this.clock.follow(message.after);
    if (this.spec.shape === "ring") this.shape.onPropose(message);
    if (this.coordinator.ballot !== 0) this.coordinator.enqueue(message.batches);
    else if (
      this.spec.shape === "star" && this.lease.holder !== 0 && this.lease.holder !== from &&
      this.lease.holder !== this.context.self
    ) {
      // The proposer does not know the new coordinator yet. Forward only once: the proposer will
      // learn of the coordinator itself.
      if (message.batches.every((batch) => originNode(batch.origin) === from)) {
        this.context.out.send([this.lease.holder], message);
      }
    }
  }

  /**
   * A peer has restarted. What its previous incarnation reported, even a promise, may not have been
   * durable.
   */
  onNewIncarnation(of: NodeId): void {
    this.frontier.forget(of);
    this.history.onNewIncarnation(of);
    this.rejoins.onNewIncarnation(of);
  }

  onBeat(from: NodeId, beat: Beat): void {
    if (!isValidBeat(from, beat, this.spec, this.#coordinators)) return;
    this.history.onBeat(from, beat);
    this.replicas.onBeat(from, beat);
    if (this.history.isForeign(from)) return;
    if (this.forced.excludes(beat)) return this.discardStateOf(from);
    this.replay.onBeat(from, beat);
    const isFirst = !this.#beats.has(from);
    this.#beats.set(from, beat);
    if (isFirst && this.id !== metaId && !this.shape.others.includes(from)) this.#adoptMembers();
    this.#slotsSeen = Math.max(this.#slotsSeen, beat.slots);
    // Comes first, because the batches that are sent to a new coordinator take their deadlines from this clock.
    this.context.clock.see(beat.clock - this.spec.leadMicros);
    // A coordinator of the current epoch has decided the entry that began it.
    if (beat.coordinates !== 0 && !this.epochs.isOver(beat.decided)) {
      this.election.onCoordinatorMessage(beat.coordinates);
      this.frontier.coordinatorStates(beat.coordinates, beat.last, beat.clock);
    }
    const isAcceptor = this.spec.acceptors.includes(from);
    // Without this, an idle coordinator would get no nack and would wait for votes that cannot
    // come. A learner that knows a higher ballot of an earlier epoch does not follow it either.
    if (this.coordinator.ballot !== 0 && beat.promised > this.coordinator.ballot) {
      this.election.onNack(beat.promised);
    }
    if (beat.voting && isAcceptor && !this.isUnawareAcceptor(from)) {
      this.frontier.acceptorStates(from, beat.promised, beat.clock);
      this.learner.vote(from, beat.logBallot, beat.voted);
      this.advance();
    }
    // A peer that has promised a higher ballot may know decisions of that ballot, which this log
    // need not contain. Fetching its entries resolves that (see `Acceptor.conclude`).
    if (beat.logBallot === this.log.ballot && beat.logBallot !== 0 && beat.promised === beat.logBallot) {
      this.advance(beat.decided);
    }
    if (!this.voting && this.isAcceptor) this.rejoining.onBeat(from, beat);
    this.shape.onBeat(from, beat.last);
    this.lag.onBeat(from, beat.decided);
    this.catchUp.compare(from, beat);
    this.trimmer.trimAgreed();
  }

  /** The node no longer sends beats of this group, so what it last reported becomes stale. */
  onParted(node: NodeId): void {
    if (!this.context.isSparse) return;
    this.history.onNewIncarnation(node);
    const wasLeaving = this.#beats.delete(node) && !this.shape.holders.includes(node);
    if (wasLeaving && this.id !== metaId) this.#adoptMembers();
  }

  /** The last beat received from a member; null if there has been none. */
  beatOf(node: NodeId): Beat | null {
    return this.#beats.get(node) ?? null;
  }

  onProbe(from: NodeId, probe: ConsistencyProbe): void {
    if (this.spec.members.includes(from) && isValidProbe(probe)) {
      this.history.onProbe(from, probe);
    }
  }

  /** The disk has lost the newest records that this node acknowledged. */
  loseEnd(): void {
    this.context.incarnations.forget();
    this.loseVotes("truncated");
  }

  /** This node has acknowledged more than its journal shows. */
  loseVotes(memory: "truncated" | "gone"): void {
    // Pending reads have counted its own answer.
    if (this.voting) this.node.epochBegan(this.id);
    this.rejoining.forget(memory);
    this.stepAside();
  }

  /**
   * A quorum has decided different entries in place of some that are decided here, so this log is
   * abandoned.
   */
  markDiverged(): void {
    // All acceptors may adopt the replicas' history. They then continue without a coordinator, as after a power failure.
    this.rejoining.forget(this.history.isAdopting ? "truncated" : "gone");
    this.stepAside();
    this.trimmer.forget();
    this.#beats.clear();
  }

  /** A replica of this node needs entries that its log no longer has. */
  loseReplica(): void {
    // Entries that were trimmed by agreement are in the checkpoints of a majority. Only damage matters here.
    if (!this.trimmer.isDamaged || this.shape.others.length === 0 && !this.shape.isFollower) return;
    this.rejoining.loseReplica();
    this.stepAside();
  }

  /** Ends this node's ballot, if it coordinates. */
  stepAside(): void {
    if (this.coordinator.ballot === 0) return;
    this.coordinator.stop();
    this.election.preempted();
  }

  /** Discards this member's votes and beats, which refer to a different history. */
  discardStateOf(node: NodeId): void {
    this.#beats.delete(node);
    this.learner.forget(node);
    this.frontier.forget(node);
  }

  /**
   * This node's state in the group, for a heartbeat. The clock value also advances its own
   * frontier.
   */
  beat(): Beat {
    const { log, acceptor, coordinator } = this;
    const common = { group: this.id, voting: this.voting && this.isAcceptor, promised: acceptor.promised };
    // No member should learn from a diverged log.
    if (this.history.isDiverged) {
      return {
        ...common,
        logBallot: 0,
        voted: 0,
        last: 0,
        decided: 0,
        clock: this.state(),
        coordinates: 0,
        slots: 0,
        safe: 0,
        trimmed: 0,
      };
    }
    return {
      ...common,
      logBallot: log.ballot,
      // See `Replicas.allowCommands`.
      voted: acceptor.votedBallot === log.ballot && !this.decidedHint.isStartUnsynced ? acceptor.voted : 0,
      last: this.log.last,
      decided: log.decided,
      clock: this.state(),
      coordinates: coordinator.ballot,
      slots: this.context.topology.order.merge === "rr" ? this.node.fastestSlots() : 0,
      safe: this.trimmer.safe,
      trimmed: log.trimmed,
    };
  }

  /** Reports a value of the group's clock, and applies it to this node's own frontier. */
  state(): number {
    const { acceptor, coordinator, frontier, context } = this;
    const clock = this.clock.state();
    if (this.isAcceptor && this.voting) frontier.acceptorStates(context.self, acceptor.promised, clock);
    if (coordinator.ballot !== 0) frontier.coordinatorStates(coordinator.ballot, this.log.last, clock);
    return clock;
  }

  /** Every command of the group that is still unknown here has this position or a later one. */
  nextUnknown(): Position {
    if (this.isAcceptor && this.context.topology.order.merge === "ts") this.state();
    return this.frontier.nextUnknown();
  }

  /** The largest slot count that a member has reported or the local log has reached. */
  slotsSeen(): number {
    return Math.max(this.#slotsSeen, this.log.slots);
  }

  persisted(upTo: Lsn): void {
    this.acceptor.persisted(upTo);
    this.advance();
    this.election.persisted(upTo);
    this.rejoins.persisted(upTo);
    this.decidedHint.persisted(upTo);
  }

  wake(): void {
    this.election.wake();
    this.coordinator.wake();
    this.proposer.wake();
    this.catchUp.wake();
  }

  /**
   * Called before every drain. Proposals, entries and votes go in this order, so that one tick
   * carries all three.
   */
  flush(): void {
    this.rejoining.review();
    this.election.flush();
    this.proposer.flush(this.coordinator.proposesSoon);
    this.coordinator.flush();
    this.acceptor.flush();
    this.readLeases.flush();
    this.shape.flush();
    this.receipts.flush();
    this.decidedHint.flush();
  }

  wakeAt(): Millis {
    return Math.min(
      this.acceptor.wakeAt,
      this.election.wakeAt,
      this.coordinator.wakeAt,
      this.proposer.wakeAt,
      this.catchUp.wakeAt,
      this.decidedHint.wakeAt,
      this.readLeases.wakeAt,
    );
  }

  restored(): void {
    this.hasStarted = true;
    this.rejoining.restored();
    this.clock.see(this.log.topStamp);
    this.acceptor.restored();
    this.replay.restored();
    this.lease.restored();
    this.readLeases.grants.restored();
  }

  view(): GroupView {
    return viewOf(this);
  }
}
