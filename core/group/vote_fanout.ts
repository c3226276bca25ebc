/**
 * Decides which members receive a vote immediately and which a little later. Broadcasting every
 * vote would make the packets for a single command grow with the square of the group's size. Most
 * members wait for nothing, and the coordinator's next entry tells them that the previous one is
 * decided.
 *
 * If no entry follows, the coordinator notifies them separately. With q2 = 2 its own vote suffices,
 * since each acceptor also has its own; otherwise it forwards the votes of a quorum. The other
 * acceptors send theirs later still, and only if the coordinator is slow, distant or down.
 *
 * Some entries take effect only with a later one, as the part of a transaction does with its decision. If the
 * coordinator has proposed such an entry itself, all acceptors wait much longer for the next one.
 */
import type { Entry } from "../entry.ts";
import { ballotNode, type Instance, type Millis, type NodeId, originNode } from "../ids.ts";
import type { Vote } from "../message.ts";
import { learnsOthers } from "../topology.ts";
import type { Group } from "./group.ts";

/**
 * How long the coordinator waits for a next entry. Short, because the others cannot decide without
 * its vote.
 */
const coordinatorLaterMs = 2;
/** A decision that takes longer is not waited for: the acceptors are distant, and would learn it a round trip late. */
const quickDecisionMs = 10;
/** How long the other acceptors wait for the coordinator to announce the decision. */
const laterMs = 20;
/** How much longer all wait if another entry will follow. That usually needs a message from another region. */
const followedMs = 150;

export class VoteFanout {
  readonly #group: Group;
  /**
   * Members whose copy of a vote may be deferred. Excludes members that merge several groups,
   * because they may delay another group's commands, and non-acceptors, which have no vote of their
   * own to count.
   */
  #deferrable: ReadonlySet<NodeId> = new Set();
  /** Members that receive the next vote immediately because it covers their commands. */
  readonly #concerned = new Set<NodeId>();
  /**
   * The last vote, and the members that have not received it. Sending it at any later time is safe:
   * it is equivalent to a network delay.
   */
  #vote: Vote | null = null;
  #left: readonly NodeId[] = [];
  /** When that vote was cast, and when its entry was decided. */
  #votedAt: Millis = -Infinity;
  #decidedAt: Millis = Infinity;
  /**
   * While this node coordinates: all members have been notified that entries up to here are
   * decided.
   */
  #told: Instance = 0;
  /** When the deferred vote is due; Infinity if there is no recipient or nothing to send yet. */
  laterAt: Millis = Infinity;
  /** The entry that the coordinator leaves to its next one to announce, or 0. Its `accept` has no clock. */
  followed: Instance = 0;
  /** That is so for all entries that the next vote covers. */
  #areFollowed = true;

  constructor(group: Group) {
    this.#group = group;
  }

  /** Called when the group's members may have changed. */
  adopt(): void {
    const { spec, context } = this.#group;
    this.#deferrable = new Set(
      spec.acceptors.filter((node) => !learnsOthers(context.topology, node, spec)),
    );
    this.#vote = null;
    this.#leave([]);
  }

  /**
   * Whether this coordinator leaves its new entry to the next one to announce. Members that wait for every vote also need
   * the clock, and with q2 > 2 the votes that a reader asks for may not be enough.
   */
  leavesToNext({ instance, kind, batches }: Entry): boolean {
    const { proposer, spec, shape } = this.#group;
    const isFollowed = kind === "batch" && batches.every((batch) => proposer.isFollowed(batch)) &&
      spec.shape === "star" && spec.q2 <= 2 && shape.others.every((node) => this.#deferrable.has(node));
    this.followed = isFollowed ? instance : 0;
    return isFollowed;
  }

  /** The next vote covers this entry. */
  concerns(entry: Entry): void {
    this.#areFollowed &&= entry.instance === this.followed;
    if (entry.kind === "epoch") return this.everybody();
    for (const { origin } of entry.batches) this.#concerned.add(originNode(origin));
  }

  /** Sends the next vote to all members immediately. */
  everybody(): void {
    for (const node of this.#deferrable) this.#concerned.add(node);
  }

  /**
   * Returns the members that receive this vote immediately, and defers it for the others. The vote
   * is in the log's ballot.
   */
  take(vote: Vote): readonly NodeId[] {
    const { shape, log, context } = this.#group;
    const coordinator = ballotNode(log.ballot);
    const waits = (node: NodeId) =>
      node === coordinator || !this.#deferrable.has(node) || this.#concerned.has(node);
    const told = shape.others.filter(waits);
    // The entry that this vote is for has just announced the decided prefix to all members.
    this.#told = log.decided;
    const waitMs = this.#coordinates ? this.#callerWaitsMs + coordinatorLaterMs : laterMs;
    const dueAt = this.#passesOn ? Infinity : context.now + waitMs + (this.#areFollowed ? followedMs : 0);
    this.#areFollowed = true;
    this.laterAt = this.#passesOn || log.decided >= this.#upTo ? dueAt : Math.min(this.laterAt, dueAt);
    this.#leave(told.length === shape.others.length ? [] : shape.others.filter((node) => !waits(node)));
    this.#concerned.clear();
    this.#vote = vote;
    this.#votedAt = context.now;
    this.#decidedAt = Infinity;
    return told;
  }

  learned({ instance }: Entry): void {
    if (instance === this.#upTo) this.#decidedAt = this.#group.context.now;
  }

  /**
   * An entry that closely follows the last decision suggests a caller that awaits one command after another. Its next
   * one cannot come before this one is decided, which should take as long as the last did.
   */
  get #callerWaitsMs(): Millis {
    const tookMs = this.#decidedAt - this.#votedAt;
    const isSequential = this.#group.context.now - this.#decidedAt <= coordinatorLaterMs;
    return isSequential && tookMs <= quickDecisionMs ? tookMs : 0;
  }

  /**
   * A reader's node has asked how far this acceptor has accepted, and will wait for that to be
   * decided. `isVoteDue`: that includes entries of this tick.
   */
  asked(by: NodeId, isVoteDue: boolean): void {
    if (isVoteDue) this.#concerned.add(by);
    if (!this.#left.includes(by)) return;
    this.#group.context.out.sendAfterPersist([by], this.#vote!);
    // The responders' votes may not be enough, so the coordinator still announces the decision.
    if (!this.#passesOn) this.#leave(this.#left.filter((node) => node !== by));
  }

  /** Sends the deferred vote when it is due. */
  flush(): void {
    if (this.#left.length === 0) return;
    if (this.#passesOn) return this.#passOn();
    if (this.laterAt === Infinity) return;
    const { out, now } = this.#group.context;
    if (this.#isAnnounced) this.laterAt = Infinity;
    else if (now >= this.laterAt) {
      out.sendAfterPersist(this.#left, this.#vote!);
      this.#leave([]);
    }
  }

  /**
   * Whether the coordinator has announced here what the last vote would decide. It tells the others
   * too. If that is lost, heartbeats repeat it, or this vote is sent when a reader asks.
   */
  get #isAnnounced(): boolean {
    const { log, spec, learner } = this.#group;
    if (spec.q2 > 2) return log.decided >= this.#upTo;
    if (this.#coordinates) return false;
    const { ballot, upTo } = learner.acknowledgedBy(ballotNode(log.ballot));
    return ballot === this.#vote!.ballot && upTo >= this.#upTo;
  }

  /**
   * Forwards the votes that decided the newest entries, unless a later entry has announced the
   * decision.
   */
  #passOn(): void {
    const { log, learner, id, context: { out, now } } = this.#group;
    if (log.decided === this.#told) return;
    if (this.laterAt === Infinity) this.laterAt = now + coordinatorLaterMs;
    if (now < this.laterAt) return;
    const votes = learner.votesFor(log.decided);
    out.send(this.#left, { kind: "vote", group: id, ballot: log.ballot, ring: false, votes });
    this.#told = log.decided;
    this.laterAt = Infinity;
    if (log.decided >= this.#upTo) this.#leave([]);
  }

  #leave(nodes: readonly NodeId[]): void {
    this.#left = nodes;
    if (nodes.length === 0) this.laterAt = Infinity;
  }

  /** The instance that the last vote covers. */
  get #upTo(): Instance {
    return this.#vote === null ? 0 : this.#vote.votes[0]!.upTo;
  }

  get #coordinates(): boolean {
    return this.#group.coordinator.ballot !== 0;
  }

  /** The others need more votes than this node's and their own to know what is decided. */
  get #passesOn(): boolean {
    return this.#group.spec.q2 > 2 && this.#coordinates;
  }
}
