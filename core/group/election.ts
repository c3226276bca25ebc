/**
 * Leader election: failure detection, pre-vote, phase 1, step-down and leadership transfer. An
 * acceptor campaigns only if it can reach a quorum, and a coordinator that loses its quorum steps
 * down.
 */
import { assert } from "../assert.ts";
import type { Entry } from "../entry.ts";
import { type Ballot, ballot, ballotNode, ballotRound, type Lsn, type Millis, type NodeId } from "../ids.ts";
import type { Entries, Prepare, Promise1 } from "../message.ts";
import { reachedByQuorum } from "../quorum.ts";
import { metaId } from "../topology.ts";
import type { RoleReason } from "../view.ts";
import type { Group } from "./group.ts";
import { type Candidacy, Selection } from "./selection.ts";
import { LeadershipTransfer } from "./leadership_transfer.ts";

/** Number of rounds that may be skipped. A ballot has room for far more. */
const leapMax = 2 ** 24;

export class Election {
  readonly #group: Group;
  readonly transfer: LeadershipTransfer;
  readonly #selection: Selection;
  /** The highest ballot seen. The next one will be above it. */
  #seen: Ballot = 0;
  #standAt: Millis = Infinity;
  #candidacy: Candidacy | null = null;
  /** Whether this incarnation has begun a ballot. */
  #hasBegun = false;
  /** When a coordinator next checks that it is connected to a quorum. */
  #watchAt: Millis = 0;
  /** Until the next flush: the last ballot of the previous epoch, if this node coordinated it; else 0. */
  #left: Ballot = 0;

  constructor(group: Group) {
    this.#group = group;
    this.transfer = new LeadershipTransfer(group);
    this.#selection = new Selection(group, {
      win: (suffix) => this.#win(suffix),
      retire: () => this.#retire(),
    });
  }

  get isCandidate(): boolean {
    return this.#candidacy !== null;
  }

  get wakeAt(): Millis {
    if (this.#group.coordinator.ballot !== 0) return this.#watchAt;
    if (this.#candidacy) return this.#candidacy.deadline;
    if (this.#group.lease.holder !== 0) return this.#group.lease.endsAt;
    if (!this.#group.isAcceptor || !this.#group.voting) return Infinity;
    return this.#standAt === Infinity ? this.#group.context.now : this.#standAt;
  }

  /** A message from the coordinator of this ballot has arrived. */
  onCoordinatorMessage(of: Ballot): void {
    const { lease, acceptor, context, proposer } = this.#group;
    if (of < lease.ballot || of < acceptor.promised) return;
    this.#seen = Math.max(this.#seen, of);
    // The ballot has no coordinator: it is an earlier one of this node, or its coordinator has
    // stepped down.
    if (ballotNode(of) === context.self || lease.hasResigned(of)) return;
    this.#standAt = Infinity;
    if (!lease.renew(of, "heard")) return;
    if (this.#candidacy && this.#candidacy.ballot <= of) this.#candidacy = null;
    proposer.coordinatorChanged();
  }

  /** A new epoch has begun. `led`: the ballot that this node coordinated until now; 0 for none. */
  enter(led: Ballot): void {
    const { lease, context, spec } = this.#group;
    const isVacated = lease.holder !== 0 && !spec.acceptors.includes(lease.holder);
    lease.end("handed-over");
    // The new acceptors may not know the last ballot of the old ones.
    lease.ballot = 0;
    this.#candidacy = null;
    this.#left = led;
    // The previous coordinator begins the first ballot, or the preferred acceptor if that one has lost its vote.
    // That acceptor still needs a pre-vote, because it may have learned of the new epoch late.
    this.#standAt = context.now + (isVacated && this.#rank() === 0 ? 0 : this.#backOffMs(1));
  }

  /** Begins the first ballot of an epoch, if this node coordinated the previous one. */
  flush(): void {
    const led = this.#left;
    if (led === 0) return;
    this.#left = 0;
    if (this.#group.isAcceptor && this.#group.voting) this.#stand(led);
  }

  #farMs(): Millis {
    return this.#group.context.peers.farthestMs(this.#group.spec.acceptors);
  }

  wake(): void {
    if (this.#group.coordinator.ballot !== 0) return this.#watchQuorum();
    const { context: { now }, isAcceptor, lease, voting } = this.#group;
    lease.expire();
    if (!isAcceptor || !voting) return;
    if (this.#candidacy && now >= this.#candidacy.deadline) this.#retire();
    if (this.#candidacy || lease.holder !== 0) return;
    if (this.#standAt === Infinity) this.#standAt = now + this.#backOffMs(0);
    if (now >= this.#standAt) this.#stand(0);
  }

  /** This node no longer coordinates, so it drops its own lease. */
  preempted(): void {
    const { lease, context } = this.#group;
    if (lease.holder === context.self) lease.end("outdone");
  }

  /**
   * How long to wait before campaigning. Preferred live acceptors go first, each with enough time
   * to reach this node. Jitter breaks ties.
   */
  #backOffMs(extra: number): Millis {
    const { spec, context: { limits: { electionMs }, random } } = this.#group;
    if (spec.acceptors.length === 1) return 0;
    return (extra + this.#rank()) * (electionMs + this.#farMs() / 2) + electionMs * random.unit();
  }

  /** The number of acceptors that are preferred to this one, and may campaign. */
  #rank(): number {
    const { context, lease } = this.#group;
    const resigned = lease.hasResigned(lease.ballot) ? ballotNode(lease.ballot) : 0;
    let rank = 0;
    for (const node of this.#succession()) {
      if (node === context.self) break;
      if (
        node === resigned || context.peers.suspected(node, context.now) || context.peers.missesUs(node) ||
        this.#group.catchUp.needsCheckpoint(node)
      ) continue;
      rank++;
    }
    return rank;
  }

  /**
   * The acceptors in order of preference. In the configuration group, the region of the last coordinator comes last: it may be
   * lost as a whole, while its other nodes are not suspected yet, or still send.
   */
  #succession(): readonly NodeId[] {
    const { id, spec: { acceptors }, lease, context: { topology: { nodes } } } = this.#group;
    if (id !== metaId) return acceptors;
    const regionOf = (of: NodeId): string | undefined => nodes.find((node) => node.id === of)?.region;
    const last = regionOf(ballotNode(lease.ballot));
    return acceptors.toSorted((a, b) => Number(regionOf(a) === last) - Number(regionOf(b) === last));
  }

  #others(): NodeId[] {
    return this.#group.spec.acceptors.filter((node) => node !== this.#group.context.self);
  }

  /**
   * Starts a campaign. `released` is the ballot of a coordinator that transferred leadership to
   * this node, or 0. A transfer skips the pre-vote.
   */
  #stand(released: Ballot): void {
    const { spec, context, acceptor, rejoining, lease } = this.#group;
    const reachable = 1 + this.#others().filter((node) => !context.peers.suspected(node, context.now)).length;
    // Without a quorum or the required log, this node cannot win, and campaigning would only raise
    // ballots.
    if (reachable < Math.max(spec.q1, spec.q2) || this.#group.catchUp.isStranded) {
      this.#standAt = context.now + this.#backOffMs(1);
      return;
    }
    if (!rejoining.hasListened || !context.timekeeper.settle()) {
      this.#standAt = context.now + context.limits.heartbeatMs;
      return;
    }
    const preVote = released === 0 && spec.acceptors.length > 1;
    const next = ballot(
      ballotRound(Math.max(this.#seen, acceptor.promised, lease.ballot)) + 1 + this.#leap(),
      context.self,
    );
    const lsn = preVote ? 0 : acceptor.promise(next);
    this.#begin(next, preVote, released, lsn);
    this.#prepare(next, preVote, released);
    if (preVote) this.#grantOwn();
  }

  #prepare(ballot: Ballot, preVote: boolean, released: Ballot): void {
    const { context, epochs: { start }, id } = this.#group;
    context.out.send(this.#others(), {
      kind: "prepare",
      group: id,
      ballot,
      preVote,
      released,
      ...(start.instance === 0 ? {} : { epoch: { instance: start.instance, ballot: start.ballot } }),
    });
  }

  /**
   * Number of rounds to skip, to avoid reusing a ballot. An acceptor without a journal that needs
   * only its own promise may have begun a ballot in its previous incarnation that no node
   * remembers. A quorum's disks may also have lost a ballot while another node still has its
   * decisions.
   */
  #leap(): number {
    const { spec, context, isDurable, replicas } = this.#group;
    // A sole acceptor without a replica must find where its history parts from that of the replicas.
    if (spec.acceptors.length === 1 && !replicas.mayBeBypassed) return 0;
    if (!isDurable && spec.q1 === 1 && this.#seen === 0) return context.incarnation % leapMax;
    return this.#hasBegun ? 0 : context.skippedRounds;
  }

  #begin(of: Ballot, preVote: boolean, released: Ballot, lsn: Lsn): void {
    const { context: { now, limits }, lease } = this.#group;
    // A pre-vote changes no state. Otherwise a partitioned node would return with a very high
    // ballot.
    if (!preVote) {
      this.#seen = Math.max(this.#seen, of);
      this.#hasBegun = true;
    }
    this.#standAt = Infinity;
    // A pre-vote times out quickly: acceptors that were asked too early may agree a little later.
    const deadline = now + (preVote ? 2 * this.#farMs() + 4 * limits.electionMs : lease.lengthMs);
    this.#candidacy = { ballot: of, preVote, released, lsn, deadline, grants: new Map(), source: null };
  }

  /** Abandons the campaign and backs off longer than other candidates. */
  #retire(): void {
    this.#candidacy = null;
    this.#standAt = this.#group.context.now + this.#backOffMs(1);
  }

  persisted(upTo: Lsn): void {
    this.transfer.persisted(upTo);
    const candidacy = this.#candidacy;
    if (
      candidacy && !candidacy.preVote && candidacy.lsn <= upTo &&
      !candidacy.grants.has(this.#group.context.self)
    ) this.#grantOwn();
  }

  #grantOwn(): void {
    const { context, acceptor, log, clock, id } = this.#group;
    const candidacy = this.#candidacy!;
    this.onPromise(context.self, {
      kind: "promise",
      group: id,
      ballot: candidacy.ballot,
      preVote: candidacy.preVote,
      granted: true,
      promised: acceptor.promised,
      logBallot: log.ballot,
      last: log.last,
      decided: log.decided,
      clock: clock.state(),
    });
  }

  onPromise(from: NodeId, message: Promise1): void {
    const { spec, context, clock, acceptor } = this.#group;
    this.#seen = Math.max(this.#seen, message.promised);
    const candidacy = this.#candidacy;
    if (
      !candidacy || candidacy.ballot !== message.ballot || candidacy.preVote !== message.preVote ||
      candidacy.source
    ) return;
    if (!spec.acceptors.includes(from)) return;
    if (!message.granted) {
      if (message.promised > candidacy.ballot) this.#retire();
      return;
    }
    candidacy.grants.set(from, message);
    if (!candidacy.preVote) this.#group.learner.promised(from, candidacy.ballot);
    clock.see(message.clock);
    if (candidacy.grants.size < spec.q1 || !candidacy.grants.has(context.self)) return;
    if (!candidacy.preVote) return this.#selection.begin(candidacy);
    if (acceptor.promised >= candidacy.ballot) return this.#retire();
    const lsn = acceptor.promise(candidacy.ballot);
    this.#begin(candidacy.ballot, false, 0, lsn);
    this.#prepare(candidacy.ballot, false, 0);
  }

  /** The entries may be part of the log that this candidate adopts. */
  onEntries(from: NodeId, message: Entries): void {
    if (this.#candidacy) this.#selection.onEntries(from, message, this.#candidacy);
  }

  /**
   * Begins the ballot: this node's acceptor installs the decided prefix, the chosen suffix, and the
   * `start` entry after them.
   */
  #win(suffix: readonly Entry[]): void {
    const { context, spec, acceptor, coordinator, log, clock, lease } = this.#group;
    const { ballot: won, released, grants } = this.#candidacy!;
    this.#candidacy = null;
    if (acceptor.promised !== won) return;
    assert(
      grants.size >= spec.q1,
      `Cannot begin ballot ${won}: ${grants.size} acceptors have promised it, and it takes ${spec.q1}`,
    );
    const base = log.decided;
    const top = suffix.at(-1);
    if (top) clock.see(top.stamp + top.count - 1);
    else clock.see(log.topStamp);
    const start = base + suffix.length + 1;
    acceptor.install(won, base, start, [...suffix, {
      instance: start,
      ballot: won,
      stamp: clock.stamp(1),
      count: 1,
      slotBase: top ? top.slotBase + top.slots : this.#group.frontier.slots,
      slots: 0,
      kind: "start",
      batches: [],
    }]);
    lease.renew(won, released === 0 ? lease.roles.lostBy : "released");
    this.transfer.begin(released);
    this.#watchAt = context.now + context.limits.heartbeatIdleMs;
    coordinator.lead(won, base, start);
    this.#group.proposer.coordinatorChanged();
    this.#group.activate();
    this.#group.node.beatNow();
  }

  /**
   * Checks that a quorum is connected in both directions; outbound, by the send time of the newest
   * heartbeat that each acceptor has echoed. A coordinator that receives nothing from a quorum gets
   * no votes, but its heartbeats keep the others from campaigning, so it must step down and
   * announce that.
   */
  #watchQuorum(): void {
    const { context, spec, coordinator, lease } = this.#group;
    const { now, peers } = context;
    if (now < this.#watchAt) return;
    const others = this.#others();
    // A broken link alone is no reason to step down: it may recover before heartbeats are overdue.
    const quorumAliveUntil = reachedByQuorum(
      [Infinity, ...others.map((node) => peers.overdueAt(node))],
      spec.q2,
      -Infinity,
    );
    this.#watchAt = Math.min(
      now + context.limits.heartbeatIdleMs,
      Math.max(quorumAliveUntil, now + context.limits.heartbeatMs),
    );
    lease.renew(coordinator.ballot, "heard");
    const echoedAt = others.map((node) => Math.max(coordinator.ledAt, peers.sawUsAt(node)));
    const isIsolated = now >= quorumAliveUntil ||
      now - reachedByQuorum([now, ...echoedAt], spec.q2, -Infinity) > lease.lengthMs;
    if (isIsolated) return this.#stepDown("no-quorum");
    const successor = this.transfer.successor();
    if (successor !== 0) this.handOver(successor);
  }

  #stepDown(why: RoleReason): void {
    this.#group.coordinator.stop();
    this.#group.lease.end(why);
    this.#standAt = this.#group.context.now + this.#backOffMs(1);
    this.#group.node.beatNow();
  }

  /**
   * Leadership transfer: stops proposing and lets `to` (0: the best placed acceptor) take over
   * without waiting for the lease.
   */
  handOver(to: NodeId, fallbacks: readonly NodeId[] = []): void {
    const { context, coordinator, lease, id } = this.#group;
    const of = coordinator.ballot;
    if (of === 0) return;
    const target = to !== 0 && to !== context.self ? to : this.transfer.bestPlaced(fallbacks);
    if (target === 0 || !this.#group.spec.acceptors.includes(target) || !this.transfer.wouldReach(target)) {
      return;
    }
    coordinator.stop();
    lease.end("handed-over");
    this.#standAt = context.now + lease.lengthMs;
    context.out.send([target], { kind: "release", group: id, ballot: of });
  }

  /** The coordinator of the ballot `released` has transferred leadership to this node. */
  onRelease(released: Ballot): void {
    const { acceptor, coordinator, lease, isAcceptor, voting } = this.#group;
    if (
      !isAcceptor || !voting || coordinator.ballot !== 0 || released !== lease.ballot ||
      acceptor.promised > released
    ) return;
    this.#candidacy = null;
    this.#stand(released);
  }

  /** Another candidate or coordinator has a higher promise. */
  onNack(promised: Ballot): void {
    this.#seen = Math.max(this.#seen, promised);
    const { coordinator } = this.#group;
    if (coordinator.ballot === 0 || promised <= coordinator.ballot) return;
    this.#stepDown("outdone");
  }

  /**
   * Gives a candidate that may get this node's promise time to win. Concurrent candidates would
   * only preempt each other.
   */
  onPrepare(message: Prepare): void {
    const { acceptor, coordinator, context, lease } = this.#group;
    if (!message.preVote) this.#seen = Math.max(this.#seen, message.ballot);
    const candidate = ballotNode(message.ballot);
    if (message.ballot <= acceptor.promised || coordinator.ballot !== 0) return;
    if (!lease.allows(candidate, message.released)) return;
    if (this.#candidacy) {
      // Both are in pre-vote: the preferred acceptor continues.
      const order = this.#succession();
      if (!this.#candidacy.preVote || order.indexOf(candidate) > order.indexOf(context.self)) return;
      this.#candidacy = null;
    }
    const after = context.now + 2 * this.#farMs() + this.#backOffMs(1);
    this.#standAt = this.#standAt === Infinity ? after : Math.max(this.#standAt, after);
  }
}
