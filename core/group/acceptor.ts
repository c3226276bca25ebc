/**
 * Promises, accepts entries in order, installs the logs of new ballots, and votes (rules R1, R3,
 * R4). Every member follows the log this way, but only acceptors promise and vote. Votes are
 * cumulative and are sent only once their records are durable.
 */
import { assert } from "../assert.ts";
import { type Entry, entryBytes } from "../entry.ts";
import type { Ballot, Instance, Lsn, Millis, NodeId } from "../ids.ts";
import { ballotNode } from "../ids.ts";
import type { Accept, Prepare } from "../message.ts";
import { VoteFanout } from "./vote_fanout.ts";
import type { Group } from "./group.ts";
import { mark } from "../mark.ts";

/** Entries received out of order. All belong to one ballot, the highest seen. */
interface Ahead {
  readonly ballot: Ballot;
  readonly base: Instance;
  readonly start: Instance;
  readonly entries: Map<Instance, Entry>;
}

interface Unpersisted {
  readonly lsn: Lsn;
  readonly ballot: Ballot;
  readonly upTo: Instance;
}

function bytesOf({ entries }: Ahead): number {
  let bytes = 0;
  for (const entry of entries.values()) bytes += entryBytes(entry);
  return bytes;
}

export class Acceptor {
  readonly #group: Group;
  readonly fanout: VoteFanout;
  /** Invariant (I2): promised ≥ log.ballot. */
  promised: Ballot = 0;
  /** How far this node's entries of `votedBallot` are durable: the limit for a vote. */
  voted: Instance = 0;
  votedBallot: Ballot = 0;
  /** Entries up to here are in the journal, so decided ones may leave memory. */
  durable: Instance = 0;
  #unpersisted: Unpersisted[] = [];
  #ahead: Ahead | null = null;
  #voteDue = false;
  /** The newest entry came along the ring, so votes go that way too. */
  #ring = false;

  constructor(group: Group) {
    this.#group = group;
    this.fanout = new VoteFanout(group);
    this.#ring = group.spec.shape === "ring";
  }

  onPrepare(from: NodeId, message: Prepare): void {
    const { context, log, lease, clock } = this.#group;
    if (!this.#group.isAcceptor || !this.#group.voting || !this.#group.rejoining.hasListened) return;
    const granted = message.ballot > this.promised && lease.allows(from, message.released);
    if (granted && !message.preVote) this.promise(message.ballot);
    const reply = {
      kind: "promise",
      group: this.#group.id,
      ballot: message.ballot,
      preVote: message.preVote,
      granted,
      promised: this.promised,
      logBallot: log.ballot,
      last: log.last,
      decided: log.decided,
      // Read after the promise, so that it covers every clock value reported under lower ballots
      // (I6).
      clock: clock.state(),
    } as const;
    if (granted && !message.preVote) context.out.sendAfterPersist([from], reply);
    else context.out.send([from], reply);
  }

  /** The promise is durable once the returned record is. The caller must not send it earlier. */
  promise(ballot: Ballot): Lsn {
    assert(ballot > this.promised, `Cannot promise ${ballot}: ${this.promised} is promised`);
    this.raise(ballot);
    return this.#group.context.out.record({ kind: "promise", group: this.#group.id, ballot });
  }

  /** Adopts what the previous incarnation may have promised, as reported by the other acceptors. */
  remember(promised: Ballot): void {
    this.raise(promised);
    // Entries fetched from a lower ballot are kept but not voted for: the previous incarnation may
    // have promised a higher one.
    if (this.promised !== this.#group.log.ballot) this.#abstain();
  }

  /** The epoch that begins after this instance has ended all earlier ballots. */
  endBallot(epochStart: Instance): void {
    this.#abstain();
    if (this.#ahead && this.#ahead.base < epochStart) this.#ahead = null;
  }

  /** There is nothing to vote for until the log of a ballot is installed. */
  #abstain(): void {
    this.voted = 0;
    this.votedBallot = 0;
    this.#voteDue = false;
    this.#unpersisted = this.#unpersisted.map((record) => ({ ...record, ballot: 0 }));
  }

  /**
   * Entries were decided in some ballot up to `ballot`, and the logs of lower ballots may lack
   * them. This node must therefore reject lower ballots, even after a restart that recovers only
   * the decision.
   */
  conclude(ballot: Ballot): void {
    if (ballot > this.promised) this.promise(ballot);
  }

  /** A higher ballot exists: from now on, nothing is accepted in a lower one. */
  raise(ballot: Ballot): void {
    if (ballot <= this.promised) return;
    this.promised = ballot;
    this.#group.coordinator.preempted(ballot);
  }

  onAccept(from: NodeId, message: Accept): void {
    const { context, shape, frontier, log, epochs } = this.#group;
    const coordinator = ballotNode(message.ballot);
    if (epochs.isOver(message.base)) return;
    if (message.ballot < this.promised) {
      context.out.send([coordinator], { kind: "nack", group: this.#group.id, promised: this.promised });
      return;
    }
    this.#group.election.onCoordinatorMessage(message.ballot);
    this.raise(message.ballot);
    this.#ring = message.ring;
    const entry = shape.resolve(message.entry);
    if (message.ring) shape.passOn(message, entry);
    frontier.coordinatorStates(message.ballot, message.entry.instance, message.clock);
    this.#group.onEntry(message.entry);
    this.fanout.followed = message.clock === 0 ? message.entry.instance : 0;
    if (!this.continues(message.ballot, message.base, message.start)) return;
    if (entry) this.accept(message.ballot, message.base, message.start, entry);
    // The payload never reached this node, so fetch the entry.
    else this.#group.catchUp.fetchFrom(from);
    // In a ring, votes travel with their entry, and links send them first.
    if (message.ring) this.#group.learner.count();
    if (message.ballot === log.ballot) this.#group.advance(message.decided);
  }

  /**
   * Whether the log of `ballot`, which is at least the promised one, extends the decided prefix. If
   * its `start` is within that prefix, it must be the newest `start` there (I5). Otherwise the
   * histories have diverged (see history.ts), and a vote would acknowledge entries that this node
   * lacks. Ballots of earlier epochs are rejected.
   */
  continues(ballot: Ballot, base: Instance, start: Instance): boolean {
    const { log, frontier, epochs } = this.#group;
    if (ballot !== 0 && epochs.isOver(base)) return false;
    if (ballot === 0 || start > log.decided) return true;
    const newest = frontier.started.at(-1);
    return newest?.ballot === ballot && newest.instance === start;
  }

  /**
   * Takes an entry of a ballot that is at least the promised one: by R4 in the ballot of the
   * log, by R3 in a higher one.
   */
  accept(ballot: Ballot, base: Instance, start: Instance, entry: Entry): void {
    const { log, context, epochs } = this.#group;
    MARK: mark?.("epoch: ended in the middle of a chunk", epochs.isOver(base));
    // The entry before it, in the same message, may have ended the epoch.
    if (epochs.isOver(base)) return;
    if (ballot === log.ballot && entry.instance <= log.last) {
      // The earlier vote for this entry may have been lost. The new vote waits for the same
      // records.
      this.fanout.everybody();
      this.#voteDue = true;
      return;
    }
    // With a full disk, commands are not accepted. They are fetched once there is space.
    if (ballot < log.ballot || this.#group.isFull && entry.kind === "batch") return;
    // They do not wait for room in a new ballot either, which would install them all in one record.
    if (ballot > log.ballot && this.#awaitsRoom(entry)) return;
    const mustWait = this.#awaitsStart(entry) || this.#awaitsRoom(entry);
    if (ballot === log.ballot && entry.instance === log.last + 1 && !mustWait) {
      if (!log.fits(log.last, [entry])) return;
      this.append(entry);
    } else {
      if (!this.#ahead || this.#ahead.ballot < ballot) {
        this.#ahead = { ballot, base, start, entries: new Map() };
      }
      if (this.#ahead.ballot > ballot) return;
      const from = ballot === log.ballot ? log.last : log.decided;
      // A ballot is installed atomically, so keep everything up to its `start`, however many
      // `start` entries of undecided ballots precede it.
      const hasRoom = bytesOf(this.#ahead) < context.limits.aheadBytes;
      const most = Math.max(start, from + (hasRoom ? context.limits.aheadEntries : 0));
      if (entry.instance > from && entry.instance <= most) this.#ahead.entries.set(entry.instance, entry);
    }
    this.#group.advance();
  }

  /**
   * If a ballot's `start` is within the decided prefix, there is nothing to install: the prefix is
   * that ballot's log. Everything decided here was decided in a ballot up to `promised`, so it is
   * in the log of every ballot from there on (I5).
   */
  follow(ballot: Ballot, base: Instance, start: Instance): void {
    const { log, epochs } = this.#group;
    if (ballot > log.ballot && ballot >= this.promised && start <= log.decided && !epochs.isOver(base)) {
      this.install(ballot, base, start, []);
      this.#group.advance();
    }
  }

  /**
   * The first entry to fetch from a peer that holds the log of `ballot`: after this node's own
   * entries and any buffered entries of a new ballot.
   */
  firstMissing(ballot: Ballot): Instance {
    const { log } = this.#group;
    const ahead = this.#ahead;
    let instance = ballot !== 0 && ballot === log.ballot ? log.last : log.decided;
    if (ahead && ahead.ballot === ballot && ballot >= this.promised) {
      MARK: mark?.("catch-up: a fetch continues after buffered entries", ahead.entries.has(instance + 1));
      while (ahead.entries.has(instance + 1)) {
        instance++;
      }
    }
    return instance + 1;
  }

  /**
   * Under `async`, a node that does not know its ballot's `start` to be decided would replace its log with the lost entries
   * of a returning member. So it takes no command before that, whatever the coordinator's durability and the entry's path.
   */
  #awaitsStart({ kind }: Entry): boolean {
    const { log, replicas } = this.#group;
    return log.decided < log.start && kind === "batch" && replicas.mayLoseEntries;
  }

  /** A node that has lagged would otherwise queue more for its journal than the disk and its reserve can take. */
  #awaitsRoom({ kind }: Entry): boolean {
    return kind === "batch" && !this.#group.hasRoom;
  }

  /** Appends the next entry of the ballot whose log this node holds. */
  append(entry: Entry): void {
    const { log, context, clock, decidedHint } = this.#group;
    decidedHint.recordStart();
    log.append(entry);
    context.roomBytes -= entryBytes(entry);
    clock.see(entry.stamp + entry.count - 1);
    this.fanout.concerns(entry);
    this.#acknowledge(
      context.out.record({ kind: "accept", group: this.#group.id, ballot: log.ballot, entry }),
    );
  }

  /** Appends buffered entries as far as they follow without a gap. */
  appendAhead(): void {
    const { log } = this.#group;
    const ahead = this.#ahead;
    if (!ahead || ahead.ballot < this.promised || ahead.ballot !== log.ballot) return;
    let next = ahead.entries.get(log.last + 1);
    for (const instance of ahead.entries.keys()) if (instance <= log.last) ahead.entries.delete(instance);
    while (next && !this.#awaitsStart(next) && !this.#awaitsRoom(next)) {
      ahead.entries.delete(next.instance);
      if (!log.fits(log.last, [next])) return;
      this.append(next);
      next = ahead.entries.get(log.last + 1);
    }
  }

  /** Installs the log of a higher ballot if all of it has arrived. Returns whether it did. */
  installAhead(): boolean {
    const { log } = this.#group;
    const ahead = this.#ahead;
    if (!ahead || ahead.ballot < this.promised || ahead.ballot <= log.ballot) return false;
    const entries: Entry[] = [];
    for (let instance = log.decided + 1; instance <= ahead.start; instance++) {
      const entry = ahead.entries.get(instance);
      if (!entry) return false;
      entries.push(entry);
    }
    if (!log.fits(log.decided, entries)) {
      this.#ahead = null;
      return false;
    }
    const known = entries.filter(({ instance }) => instance <= ahead.base);
    if (known.some(({ kind }) => kind === "epoch")) {
      // This ballot's votes belong to an epoch that this node has not entered yet.
      this.learn(ahead.ballot, log.decided, known);
      return true;
    }
    this.install(ahead.ballot, ahead.base, ahead.start, entries);
    // The same holds for adopted commands, and the `start` of their ballot.
    if (this.#group.replicas.mayLoseEntries) this.#group.learner.claimed(ahead.base);
    return true;
  }

  /**
   * Replaces the log with that of `ballot`: the decided prefix followed by `entries`, in one
   * record.
   */
  install(ballot: Ballot, base: Instance, start: Instance, entries: readonly Entry[]): Lsn {
    const { log, context, clock, id } = this.#group;
    assert(ballot >= this.promised, `Cannot install ballot ${ballot}: ${this.promised} is promised (I2)`);
    this.raise(ballot);
    const above = log.decided;
    log.install(ballot, base, start, above, entries);
    clock.see(log.topStamp);
    const lsn = context.out.record({ kind: "install", group: id, ballot, base, start, above, entries });
    this.fanout.everybody();
    this.#acknowledge(lsn);
    return lsn;
  }

  /**
   * Adopts decided entries from a peer whose highest promise is `promised`, and rejects lower
   * ballots from now on.
   */
  learn(promised: Ballot, above: Instance, entries: readonly Entry[]): void {
    const { log, context, clock, learner, id } = this.#group;
    this.raise(promised);
    log.learn(above, entries);
    for (const entry of entries) context.roomBytes -= entryBytes(entry);
    clock.see(log.topStamp);
    const lsn = context.out.record({ kind: "learn", group: id, promised: this.promised, above, entries });
    // Entries of the log's own ballot extend this node's vote. After any others there is nothing to
    // vote for.
    this.#unpersisted.push({ lsn, ballot: this.promised === log.ballot ? log.ballot : 0, upTo: log.last });
    learner.learn();
    this.#group.advance();
    // Buffered entries may have been appended now, and may already have votes.
    learner.count();
    this.#group.advance();
  }

  /** The log was reset to a checkpoint and holds nothing to vote for. */
  onSnapshot(lsn: Lsn): void {
    this.#ahead = null;
    this.#abstain();
    this.#unpersisted.push({ lsn, ballot: 0, upTo: this.#group.log.last });
  }

  #acknowledge(lsn: Lsn): void {
    const { log } = this.#group;
    this.#unpersisted.push({ lsn, ballot: log.ballot, upTo: log.last });
    this.#voteDue = true;
  }

  persisted(upTo: Lsn): void {
    const { context, learner } = this.#group;
    let count = 0;
    while (count < this.#unpersisted.length && this.#unpersisted[count]!.lsn <= upTo) count++;
    if (count === 0) return;
    const newest = this.#unpersisted[count - 1]!;
    let voted = newest;
    for (let index = count - 1; voted.ballot === 0 && index > 0; index--) {
      voted = this.#unpersisted[index - 1]!;
    }
    this.#unpersisted.splice(0, count);
    this.durable = newest.upTo;
    if (voted.ballot !== 0) {
      this.voted = Math.min(voted.upTo, this.#group.log.votable);
      this.votedBallot = voted.ballot;
      if (this.#group.isAcceptor && this.#group.voting) {
        learner.vote(context.self, this.votedBallot, this.voted);
      }
    }
  }

  get wakeAt(): Millis {
    return this.fanout.laterAt;
  }

  /** A reader's node asks how far this acceptor has accepted. */
  asked(by: NodeId): void {
    this.fanout.asked(by, this.#voteDue);
  }

  /** Queues the vote. It is sent once the records that it acknowledges are durable. */
  flush(): void {
    if (this.#voteDue) this.#sendVote();
    this.fanout.flush();
  }

  #sendVote(): void {
    this.#voteDue = false;
    const { log, context, shape, clock, id } = this.#group;
    if (!this.#group.isAcceptor || !this.#group.voting || log.ballot === 0) return;
    const vote = {
      kind: "vote",
      group: id,
      ballot: log.ballot,
      ring: this.#ring,
      votes: [{
        node: context.self,
        upTo: log.votable,
        clock: this.promised === log.ballot ? clock.state() : 0,
      }],
    } as const;
    const to = this.#ring ? shape.successors() : this.fanout.take(vote);
    context.out.sendAfterPersist(to, vote);
  }

  /**
   * Called for every journal record that promises a ballot or changes the log, after it has been applied.
   */
  restore(promised: Ballot): void {
    this.promised = Math.max(this.promised, promised);
    this.durable = this.#group.log.last;
  }

  /** Called when all journal records have been restored, before the first step. */
  restored(): void {
    const { log, learner, context, isAcceptor } = this.#group;
    this.voted = log.votable;
    this.votedBallot = log.ballot;
    if (isAcceptor && log.ballot !== 0) learner.vote(context.self, log.ballot, this.voted);
  }
}
