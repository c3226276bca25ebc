/**
 * Counts votes (R5), advances the decided prefix, and passes each decided entry to the other roles
 * once, in order.
 */
import { assert } from "../assert.ts";
import type { Entry } from "../entry.ts";
import { multiGroupBatch } from "../multi_group.ts";
import type { Ballot, Instance, NodeId } from "../ids.ts";
import { reachedByQuorum } from "../quorum.ts";
import type { AcceptorVote, Acknowledged, Vote } from "../message.ts";
import type { Group } from "./group.ts";
import { reportMiss } from "./parts.ts";

/**
 * A merge that takes each decided entry as soon as it can. Entries it has not taken yet stay in memory if
 * possible, so that they need not be read back from the journal.
 */
export interface Reader {
  /** The instance it takes next. */
  readonly next: Instance;
  /** The entry before `next`, as long as some of its commands have not been delivered. */
  readonly head: Entry | null;
  readonly isAlone: boolean;
}

/**
 * Decided entries that have not been delivered may take this many times the memory of a suffix: a merge that
 * waits for another group needs them all.
 */
const undeliveredTimes = 8;

export class Learner {
  readonly #group: Group;
  readonly readers = new Set<Reader>();
  /**
   * Decided entries up to here have been handed to the other roles. Invariant: learned ≤ log.decided;
   * they are equal between steps.
   */
  learned: Instance = 0;
  /** The newest vote of each acceptor, and its highest promise. */
  readonly #votes = new Map<NodeId, Acknowledged>();
  readonly #promises = new Map<NodeId, Ballot>();

  constructor(group: Group) {
    this.#group = group;
  }

  /** Everything up to here has been restored, or is summed up by a checkpoint. */
  restore(learned: Instance): void {
    this.learned = learned;
  }

  onVote(message: Vote): void {
    const { frontier, shape } = this.#group;
    for (const vote of message.votes) {
      if (vote.clock !== 0) frontier.acceptorStates(vote.node, message.ballot, vote.clock);
      const news = this.vote(vote.node, message.ballot, vote.upTo);
      if (message.ring && news) shape.passVote(message.ballot, vote);
    }
  }

  /** Returns whether the vote goes beyond the acceptor's earlier ones. */
  vote(node: NodeId, ballot: Ballot, upTo: Instance): boolean {
    if (!this.#group.spec.acceptors.includes(node) || this.#group.history.isForeign(node)) return false;
    const known = this.#votes.get(node);
    if (known && (known.ballot > ballot || (known.ballot === ballot && known.upTo >= upTo))) return false;
    this.#votes.set(node, { ballot, upTo });
    if (ballot === this.#group.log.ballot) this.count();
    return true;
  }

  /** The acceptor has durably promised this ballot. */
  promised(node: NodeId, ballot: Ballot): void {
    this.#promises.set(node, Math.max(ballot, this.#promises.get(node) ?? 0));
  }

  /** Discards the acceptor's votes, which refer to a different history. */
  forget(node: NodeId): void {
    this.#votes.delete(node);
    this.#promises.delete(node);
  }

  /** The most that an acceptor is known to have acknowledged, in any of its incarnations. */
  acknowledgedBy(node: NodeId): Acknowledged {
    const voted = this.#votes.get(node);
    const promised = this.#promises.get(node) ?? 0;
    // An acceptor that holds a ballot's log, but none of it durably, has not acknowledged any
    // entry.
    return voted && voted.upTo > 0 && voted.ballot >= promised ? voted : { ballot: promised, upTo: 0 };
  }

  /** The newest votes that decide the entries up to `upTo`, for forwarding to other members. */
  votesFor(upTo: Instance): readonly AcceptorVote[] {
    const votes: AcceptorVote[] = [];
    for (const [node, vote] of this.#votes) {
      // Only members that merge several groups need the clock, and they receive every vote
      // directly.
      if (vote.ballot === this.#group.log.ballot && vote.upTo >= upTo) {
        votes.push({ node, upTo: vote.upTo, clock: 0 });
      }
    }
    return votes;
  }

  /** An entry is decided once q2 acceptors hold it in the ballot of this log, and so do all holders of read leases. */
  count(): void {
    const { log, spec } = this.#group;
    if (log.ballot === 0) return;
    const votes: Instance[] = [];
    for (const { ballot, upTo } of this.#votes.values()) if (ballot === log.ballot) votes.push(upTo);
    this.claimed(this.#group.readLeases.gate.limit(reachedByQuorum(votes, spec.q2, 0)));
  }

  /** A member that holds the log of the same ballot knows it decided up to here. */
  claimed(decided: Instance): void {
    const { log } = this.#group;
    const upTo = Math.min(decided, log.last);
    if (upTo <= log.decided) return;
    log.decide(upTo);
    this.learn();
  }

  learn(): void {
    const { log, repeats, frontier, coordinator, proposer, shape, node } = this.#group;
    while (this.learned < log.decided) {
      const entry = log.get(++this.learned);
      assert(entry !== undefined, `Cannot learn entry ${this.learned}: it has left memory before its turn`);
      if (entry.kind === "batch") repeats.learn(entry);
      const isMultiGroup = multiGroupBatch(entry) !== null;
      if (isMultiGroup && !repeats.at(entry.instance)?.has(0)) {
        this.#group.context.multiGroupAt = this.#group.context.now;
        reportMiss(this.#group, entry);
        node.multiGroup.learned(this.#group, entry);
      }
      frontier.learn(entry);
      coordinator.learned(entry);
      proposer.learned(entry);
      this.#group.receipts.learned(entry);
      this.#group.acceptor.fanout.learned(entry);
      shape.forget(entry);
      if (entry.kind === "roster") this.#group.readLeases.learned();
      if (entry.kind === "epoch") this.#group.epochs.enter(entry);
    }
    this.evict();
  }

  /**
   * Evicts old entries from memory, except those that a reader still needs and the one before. Many
   * large entries are often decided in one tick before any is delivered, and a replica cannot be
   * checkpointed while it reads entries back.
   */
  evict(): void {
    const { log, context: { limits }, node: { multiGroup } } = this.#group;
    // A base record must begin before any unsettled multi-group command.
    const open = multiGroup.firstNeeded(this.#group) - 1;
    const [durable, delivered] = [Math.min(this.durable, open), Math.min(this.delivered, open)];
    log.evict(delivered, limits.suffixBytes, limits.suffixEntries);
    if (delivered < durable) {
      log.evict(durable, undeliveredTimes * limits.suffixBytes, undeliveredTimes * limits.suffixEntries);
    }
  }

  /** Whether a replica of this node has yet to deliver this entry. */
  isAwaited(instance: Instance): boolean {
    return [...this.readers].some(({ next, head }) => (head?.instance ?? next) <= instance);
  }

  /** Entries up to here are decided and in the journal. */
  get durable(): Instance {
    return Math.min(this.learned, this.#group.acceptor.durable);
  }

  /**
   * Durable entries up to here are no longer needed by any reader, either for delivery or for its
   * cursor.
   */
  get delivered(): Instance {
    let delivered = this.durable;
    for (const { next } of this.readers) delivered = Math.min(delivered, next - 2);
    return delivered;
  }
}
