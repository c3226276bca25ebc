/**
 * Decides whether this node may vote, and how a node that has lost its promises regains that right.
 */
import { isDialled, remoteWitnesses } from "../founding.ts";
import type { Ballot, Instance, Millis, NodeId } from "../ids.ts";
import { incarnationIn } from "../incarnations.ts";
import { mark } from "../mark.ts";
import type { Beat } from "../message.ts";
import { metaId, newcomersOf, replicates } from "../topology.ts";
import type { Group } from "./group.ts";

/**
 * How much of its durable state a node has: all; all but the tail; none; or an empty directory, in
 * which case it may be new.
 */
export type Memory = "whole" | "truncated" | "gone" | "empty";

type Witness = Pick<Beat, "voting" | "promised" | "last" | "decided" | "coordinates">;

/** Stands in for the incarnation that the first epoch of a group from the configuration file does not name. */
const founder = 2 ** 32 - 1;
/** Remembered like an incarnation: the cluster is older than this journal, which has not begun the group. */
const latecomer = 2 ** 32 - 2;
/** Outdated beats can make acceptors seem to have lost their votes, but not for this long. */
const stalledMs: Millis = 1_000;

export class Rejoining {
  readonly #group: Group;
  #memory: Memory;
  #mayVote: boolean;
  /**
   * A local replica needs entries that the journal cannot read. Until it has passed them with a
   * peer's checkpoint, this node must not count as having them: damage on one more node would lose
   * them entirely.
   */
  #lacksReplica = false;
  /** No acceptor has ever promised anything. This node may vote once its journal records that. */
  isNew = false;
  /** This incarnation has found the group new. */
  #wasNew = false;
  /** This node may have voted on another journal, which may return. */
  #isReplaced = false;
  /** The newest beat of each other acceptor that has seen this incarnation. */
  readonly #witnesses = new Map<NodeId, Witness>();
  /**
   * The highest ballot whose coordinator is among them, and the end of its log when it first
   * reported that ballot.
   */
  #reference: { readonly ballot: Ballot; readonly last: Instance } = { ballot: 0, last: 0 };
  #hasListened = false;
  /** When the limited wait for the other members began. */
  #startedAt: Millis = Infinity;
  /** Since when `recovering` has named acceptors. */
  stalledSince: Millis = Infinity;

  /** `isDurable`: this node has a journal that survives a restart. */
  constructor(group: Group, isDurable: boolean) {
    this.#group = group;
    this.#memory = isDurable ? "whole" : "empty";
    this.#mayVote = isDurable || this.#isAlone;
  }

  get voting(): boolean {
    return this.#mayVote && !this.#lacksReplica;
  }

  loseReplica(): void {
    this.#lacksReplica = true;
  }

  regainReplica(): void {
    this.#lacksReplica = false;
  }

  get #isAlone(): boolean {
    return this.#group.isAcceptor && this.#group.spec.acceptors.length === 1;
  }

  /**
   * Whether the group must not begin on this node before its journal is trusted. A group whose first acceptors include
   * those of the configuration group is exempt while that is new too: no record of their journals is left then.
   */
  get needsTrust(): boolean {
    const { id, epochs, context: { standing, topology: { meta } } } = this.#group;
    if (standing === "trusted" || id === metaId || meta === undefined) return false;
    if (this.#group.context.incarnations.has(incarnationIn(id, latecomer))) return true;
    return !(meta.founders ?? meta).acceptors.every((node) => epochs.founders.includes(node));
  }

  /** Whether the configuration group has a history that began without this incarnation. */
  get #isClusterOlder(): boolean {
    const meta = this.#group.node.meta();
    if (meta === undefined || meta.rejoining.#wasNew) return false;
    return meta.rejoining.#hasLog || Boolean(this.#group.context.founded);
  }

  /** Whether this node or a member shows entries of the group. */
  get #hasLog(): boolean {
    const { log, spec } = this.#group;
    return log.last > 0 || spec.members.some((node) => this.#group.beatOf(node)?.last);
  }

  /** Makes the group need trust, also after a restart. */
  #endExemption(): void {
    const { id, isDurable, context: { standing } } = this.#group;
    if (isDurable && standing !== "trusted" && id !== metaId && !this.needsTrust) this.#remember(latecomer);
  }

  #remember(named: number): void {
    const { context, id } = this.#group;
    const incarnation = incarnationIn(id, named);
    context.incarnations.remember(incarnation);
    context.out.record({ kind: "life", incarnation });
  }

  get #isDoubted(): boolean {
    return this.#group.isDurable ? this.#group.context.standing !== "trusted" : this.needsTrust;
  }

  /** Whether the group had a history that this node may lack, even if no member shows one. */
  get hasLostHistory(): boolean {
    return this.#memory === "gone" || this.#group.context.standing === "wiped" || this.awaitsCopy;
  }

  /** Whether this node is a new replica that has received nothing yet. */
  get awaitsCopy(): boolean {
    return this.#group.log.last === 0 && this.isNewcomer(this.#group.context.self);
  }

  /** Whether the node has been given a replica, but has not caught up and does not vote. */
  isNewcomer(node: NodeId): boolean {
    const { spec } = this.#group;
    return newcomersOf(spec).includes(node) && !spec.acceptors.includes(node);
  }

  /** A node that has lost its roles may host the group a while longer. Its checkpoint goes, so a trimmed log is no copy. */
  hasOnlyTail(node: NodeId): boolean {
    const { spec, log, epochs: { wanted }, context: { self } } = this.#group;
    const { trimmed = 0 } = (node === self ? log : this.#group.beatOf(node)) ?? {};
    // An empty log is in the first epoch, whose acceptors may have left the group.
    const { acceptors } = log.last === 0 && wanted !== null ? wanted : spec;
    return trimmed > 0 && !acceptors.includes(node) && !replicates(spec, node);
  }

  /** The journal is empty, or was adopted or quarantined (`lost`). */
  replaceJournal(lost: boolean): void {
    this.#isReplaced = true;
    this.forget(lost ? "gone" : "empty");
  }

  /** A member reports that this node has rejoined on another directory. */
  onSuperseded(): void {
    if (this.#isNamed && this.#mayVote) return this.#group.rejoins.renew();
    this.#isReplaced = true;
    this.#group.loseVotes("gone");
  }

  /** The current epoch names this very incarnation, so no other has voted in it. */
  get #isNamed(): boolean {
    return this.#group.epochs.ownIncarnation === this.#group.context.incarnation;
  }

  /** This node may have acknowledged more than it now has. */
  forget(memory: Exclude<Memory, "whole">): void {
    MARK: mark?.("rejoin: an acceptor has lost its state", memory !== "empty");
    this.#memory = memory;
    if (this.#group.history.isAdopting) this.#hasListened = false;
    this.isNew = false;
    this.#witnesses.clear();
    this.#reference = { ballot: 0, last: 0 };
    this.#mayVote = this.#mayContinueAlone;
  }

  /**
   * A sole acceptor has no peers to rejoin. But if the acceptors have ever changed, a node without its
   * journal may be replaying an epoch that is over. It first learns all that the other nodes have decided.
   * After the loss of its disk, only an operator may decide to continue without what that held.
   */
  get #mayContinueAlone(): boolean {
    if (!this.#isAlone || this.#isDoubted && this.#memory !== "truncated") return false;
    if (this.#group.history.isDiverged) return false;
    if (this.#group.rejoins.isSuperseded) return false;
    const { epochs, shape, log } = this.#group;
    if (this.#memory === "truncated" || epochs.number === 0 && epochs.wanted === null) return true;
    return shape.others.every((node) => this.#witnesses.has(node)) &&
      [...this.#witnesses.values()].every(({ decided }) => decided <= log.decided);
  }

  /**
   * Called when the journal has been restored, or the group was created at run time. The journal
   * must go back to the incarnation that the current epoch names.
   */
  restored(): void {
    const { epochs: { ownIncarnation }, context: { incarnation, now }, isDurable } = this.#group;
    const isDoubted = isDurable && this.#isDoubted;
    this.#startedAt = now;
    // The stored configuration may exempt a group that the file did not, or did not give to this node.
    const { log, acceptor, isAcceptor, context: { topology: { meta } } } = this.#group;
    if (isAcceptor && meta?.founders && log.last === 0 && acceptor.promised === 0) this.#endExemption();
    if ((this.#mayVote || isDoubted) && !this.#remembersEpoch) {
      this.forget(ownIncarnation === null ? "empty" : "gone");
    }
    if (this.#memory !== "whole" && this.#isAlone) this.#mayVote = this.#mayContinueAlone;
    if (ownIncarnation === incarnation) this.#mayVote = true;
    // Such a journal has no gap, so the node need not rejoin again because it has yet to rejoin other groups.
    if (isDoubted && this.namedIncarnations.length > 0 && this.#remembersEpoch) this.#mayVote = true;
    if (this.#group.rejoins.isSuperseded) this.onSuperseded();
  }

  /**
   * An epoch has begun at run time. This node may vote in it immediately if it has lost nothing
   * since the epoch was proposed, regardless of earlier losses.
   */
  enter(): void {
    if (!this.#group.isAcceptor) return;
    if (!this.#remembersEpoch) return this.forget("gone");
    const { rejoins, context: { standing } } = this.#group;
    if (rejoins.isSuperseded && !this.#isNamed) return this.forget("gone");
    const isReplaced = standing === "wiped" || this.#isReplaced && this.#memory === "gone";
    if (!this.#mayVote && isReplaced) rejoins.renew();
    else rejoins.complete();
    this.#isReplaced = false;
    this.#mayVote = true;
    this.isNew = false;
  }

  /**
   * One of these must be remembered to vote in the current epoch; empty if it names no incarnation
   * of this node, and the journal needs no trust.
   */
  get namedIncarnations(): readonly number[] {
    const { epochs: { ownIncarnation }, id } = this.#group;
    if (ownIncarnation !== null) return [ownIncarnation, incarnationIn(id, ownIncarnation)];
    return this.needsTrust ? [incarnationIn(id, founder)] : [];
  }

  /** The remembered incarnations that a rebase of the journal must keep. */
  get keptIncarnations(): readonly number[] {
    return [...this.namedIncarnations, incarnationIn(this.#group.id, latecomer)];
  }

  get #remembersEpoch(): boolean {
    const { namedIncarnations } = this;
    return namedIncarnations.length === 0 ||
      namedIncarnations.some((incarnation) => this.#group.context.incarnations.has(incarnation));
  }

  /** The journal now records that the next incarnation need not rejoin. */
  begin(): void {
    if (!this.#mayVote && this.isNew && this.#isClusterOlder) this.#endExemption();
    if (this.#mayVote || !this.isNew || this.needsTrust) return;
    // It may have begun to rejoin faster acceptors, and the count that it claimed would supersede this very directory.
    this.#group.rejoins.complete();
    this.#wasNew = true;
    this.#isReplaced = false;
    this.isNew = false;
    this.#mayVote = true;
    this.#group.node.beatNow();
  }

  /** The journal is this node's first. Without a journal: the node knows the stored configuration. */
  onTrusted(): void {
    if (this.#mayVote || !this.#group.isAcceptor) return;
    if (!this.#group.isDurable) return this.#weighWitnesses();
    this.isNew = this.#memory === "empty";
    this.begin();
  }

  /** Call before each drain. */
  review(): void {
    const { lease, shape, context, isDurable } = this.#group;
    const isStalled = lease.holder === 0 && !shape.isFollower && this.recovering.length > 0;
    this.stalledSince = isStalled ? Math.min(this.stalledSince, context.now) : Infinity;
    if (this.#mayVote || !isDurable || !this.#isDoubted || !this.#group.isAcceptor) return;
    if (this.#lacksRemoteWitness) {
      // They need not be neighbours. Once the first responds, the others get the full time.
      this.#group.node.watch(remoteWitnesses(context.topology));
      this.#startedAt = context.now;
    }
    // The stored configuration may name members that the file does not, so their beats still count.
    this.isNew = this.#isFresh || this.isNew && !this.needsTrust && !this.#hasEarlierLog;
    this.#wasNew = this.isNew;
    if (context.standing === "wiped" || this.isNew && this.#isClusterOlder) this.#endExemption();
  }

  /** No acceptor votes, so the entries are not from one that has just begun the group. */
  get #hasEarlierLog(): boolean {
    return this.#hasLog && [...this.#witnesses.values()].every(({ voting }) => !voting);
  }

  get #lacksRemoteWitness(): boolean {
    const { isDurable, log, context: { topology, peers } } = this.#group;
    if (!isDurable || !this.#isDoubted || this.needsTrust || log.last > 0) return false;
    const remote = remoteWitnesses(topology);
    return remote.length > 0 && remote.every((node) => peers.sawUsAt(node) === -Infinity);
  }

  /** This node then sends no beat, without which no other acceptor begins the group either. */
  get refusesToBegin(): boolean {
    const { context, isAcceptor } = this.#group;
    return isDialled(context) && isAcceptor && !this.#mayVote && !this.needsTrust && !this.#hasLog &&
      !this.#isClusterOlder;
  }

  /** Whether no acceptor has ever promised anything, as far as this node can tell. */
  get #isFresh(): boolean {
    const { id, spec, epochs, isDurable, context } = this.#group;
    if (id === metaId && context.founded) return false;
    return this.#memory === "empty" && this.#witnesses.size >= spec.acceptors.length - 1 &&
      [...this.#witnesses.values()].every((witness) => witness.promised === 0 && witness.last === 0) &&
      (epochs.wanted === null && !(isDurable && this.#isDoubted) || this.#isEmptyEverywhere);
  }

  /**
   * All acceptors may have lost their disks, so the other members count too. A cluster can begin without those, so the
   * wait for them is limited, but a node never relies on itself or its own region alone.
   */
  get #isEmptyEverywhere(): boolean {
    const { id, shape, context: { peers, now, limits } } = this.#group;
    const contacts = [...peers.nodes];
    const isHeard = (node: NodeId): boolean => peers.sawUsAt(node) !== -Infinity;
    return !this.#hasLog && !this.refusesToBegin &&
      contacts.some(isHeard) && !this.#lacksRemoteWitness &&
      ((id === metaId ? contacts : shape.others).every(isHeard) || now >= this.#startedAt + limits.leaseMs);
  }

  /**
   * Whether every connected acceptor has responded to this incarnation. Until then the node must
   * not promise: it may have acknowledged more than its disk kept, and only the others would know.
   */
  get hasListened(): boolean {
    const { spec, context: { peers, now, self } } = this.#group;
    return this.#hasListened ||=
      spec.acceptors.every((node) =>
        node === self || peers.sawUsAt(node) !== -Infinity || peers.suspected(node, now) ||
        peers.deaf(node, now)
      ) && this.#group.replicas.allowElection;
  }

  /**
   * A node that lost its state may have promised and voted anything in its previous incarnation,
   * and some of those votes may still be counted. It votes again once every other acceptor has
   * responded to this incarnation, including the coordinator of a ballot not below any of their
   * promises, and once it holds that ballot's log as far as the coordinator first reported. The
   * previous incarnation is then harmless:
   * - an old vote in that ballot was for an entry of that coordinator, which this node holds again;
   * - an old vote in a lower ballot was shared by others that have since promised this ballot, so
   *   the entry is in its log;
   * - an old promise to a candidate is known from that candidate's own promise.
   *
   * If this node was the coordinator, the others must begin a new ballot first.
   *
   * If no acceptor has ever promised anything, this node may start voting: immediately without a
   * journal, otherwise once its journal records that. The first acceptor to promise then knows that
   * a quorum will still vote after a restart. A node that knows it has lost state may not start
   * this way: if all have, none remembers a history, but there was one.
   */
  onBeat(from: NodeId, beat: Witness): void {
    const { spec, context } = this.#group;
    if (this.#mayVote || context.peers.sawUsAt(from) === -Infinity) return;
    if (!spec.acceptors.includes(from) && !this.#isAlone) return;
    this.#witnesses.set(from, beat);
    if (beat.coordinates > this.#reference.ballot) {
      this.#reference = { ballot: beat.coordinates, last: beat.last };
    }
    this.#weighWitnesses();
  }

  #weighWitnesses(): void {
    const { spec, log } = this.#group;
    if (this.#witnesses.size < spec.acceptors.length - 1) return;
    const witnesses = [...this.#witnesses.values()];
    const promised = Math.max(...witnesses.map((witness) => witness.promised), 0);
    if (this.#isAlone) {
      if (this.#mayContinueAlone) this.#regainVote(promised);
      return;
    }
    const isFresh = this.#isFresh && !this.needsTrust;
    const { ballot, last } = this.#reference;
    const isCaughtUp = ballot !== 0 && ballot >= promised && log.ballot === ballot && log.last >= last;
    if (isCaughtUp && !this.#isAnnounced()) return;
    // Before its first vote, the journal must record that the next incarnation need not rejoin.
    // Others may promise meanwhile, which does not give this node a history.
    if (isFresh && this.#group.isDurable) this.isNew = true;
    else if (isFresh || isCaughtUp || this.#mustContinue(witnesses)) this.#regainVote(promised);
  }

  /** Before its first vote, the other acceptors must know that this node's earlier directories are outdated. */
  #isAnnounced(): boolean {
    const { isDurable, rejoins } = this.#group;
    return !isDurable || !this.#isReplaced && this.#remembersEpoch || rejoins.claim();
  }

  #regainVote(promised: Ballot): void {
    MARK: mark?.("rejoin: an acceptor regains its vote");
    const { acceptor, epochs, rejoins } = this.#group;
    rejoins.complete();
    this.#isReplaced = false;
    acceptor.remember(Math.max(promised, this.#group.history.missingBallot));
    this.#mayVote = true;
    this.isNew = false;
    if (!this.#remembersEpoch) this.#remember(epochs.ownIncarnation ?? founder);
  }

  /**
   * So many acceptors have lost their journal tails that the rest cannot begin a ballot, and there
   * is no coordinator. What none of them has is lost. A node that holds everything any of them
   * knows to be decided may continue from there.
   */
  #mustContinue(witnesses: readonly Witness[]): boolean {
    const { spec, log, lease } = this.#group;
    const remember = witnesses.filter(({ voting }) => voting).length;
    return this.#memory === "truncated" && lease.holder === 0 && remember < spec.q1 &&
      witnesses.every(({ decided }) => decided <= log.decided);
  }

  /**
   * The acceptors that have lost their promises, if they prevent any election: they wait for a
   * coordinator, and a candidate needs more voting acceptors. Empty if none has promised anything
   * yet, since the group is then about to bootstrap.
   */
  get recovering(): NodeId[] {
    const { spec: { acceptors, members, q1 }, context, lease, acceptor } = this.#group;
    // A diverged node does not see the coordinator of the others.
    if (lease.holder !== 0 || this.#group.history.isDiverged) return [];
    const beatOf = (node: NodeId): Beat | null => this.#group.beatOf(node);
    const recovering = acceptors.filter((node) =>
      node === context.self ? !this.voting : beatOf(node)?.voting === false && !this.#isEntering(node)
    );
    if (acceptors.length - recovering.length >= q1) return this.#emptyHolders;
    const promised = [acceptor.promised, ...members.map((node) => beatOf(node)?.promised ?? 0)];
    return this.hasLostHistory || Math.max(...promised) > 0 ? recovering : [];
  }

  /**
   * The reachable nodes that are configured to hold the log, if no member has a copy. `spec.acceptors` does not name
   * them: an empty log is in the first epoch, whose acceptors may have left the group.
   */
  get #emptyHolders(): NodeId[] {
    const { id, spec, log, epochs: { wanted }, context: { self, peers, now } } = this.#group;
    if (log.last > 0 || wanted === null || id === metaId || !this.hasLostHistory) return [];
    const reachable = spec.members.filter((node) => !peers.suspected(node, now));
    if (reachable.some((node) => this.#group.beatOf(node)?.last && !this.hasOnlyTail(node))) return [];
    const holders = reachable.filter((node) =>
      (wanted.acceptors.includes(node) || spec.learners.includes(node)) && !this.isNewcomer(node)
    );
    return holders.every((node) => node === self || this.#group.beatOf(node) !== null) ? holders : [];
  }

  /** Those of `recovering`, once it has lasted. These acceptors count as lost, although they may be up. */
  get lost(): readonly NodeId[] {
    const { id, shape, node, context: { now } } = this.#group;
    const isStalled = shape.isFollower
      ? node.reportedCoordinator(id) === 0
      : now >= this.stalledSince + stalledMs;
    return isStalled ? this.recovering : [];
  }

  /** A new acceptor votes as soon as it learns of the epoch. Until then, its beats are those of a learner. */
  #isEntering(node: NodeId): boolean {
    const { epochs, context: { peers } } = this.#group;
    return this.#group.beatOf(node)!.decided < epochs.start.instance &&
      epochs.incarnationOf(node) === peers.incarnationOf(node);
  }
}
