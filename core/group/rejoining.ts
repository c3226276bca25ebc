/**
 * Decides whether this node may vote, and how a node that has lost its promises regains that right.
 */
import type { Ballot, Instance, NodeId } from "../ids.ts";
import { incarnationIn } from "../incarnations.ts";
import type { Beat } from "../message.ts";
import type { Group } from "./group.ts";

/**
 * How much of its durable state a node has: all; all but the tail; none; or an empty directory, in
 * which case it may be new.
 */
export type Memory = "whole" | "truncated" | "gone" | "empty";

type Witness = Pick<Beat, "voting" | "promised" | "last" | "decided" | "coordinates">;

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
  /** The newest beat of each other acceptor that has seen this incarnation. */
  readonly #witnesses = new Map<NodeId, Witness>();
  /**
   * The highest ballot whose coordinator is among them, and the end of its log when it first
   * reported that ballot.
   */
  #reference: { readonly ballot: Ballot; readonly last: Instance } = { ballot: 0, last: 0 };
  #hasListened = false;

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

  /** This node may have acknowledged more than it now has. */
  forget(memory: Exclude<Memory, "whole">): void {
    this.#memory = memory;
    this.isNew = false;
    this.#witnesses.clear();
    this.#reference = { ballot: 0, last: 0 };
    this.#mayVote = this.#mayContinueAlone;
  }

  /**
   * A sole acceptor has no peers to rejoin. But if the acceptors have ever changed, a node without its
   * journal may be replaying an epoch that is over. It first learns all that the other nodes have decided.
   */
  get #mayContinueAlone(): boolean {
    if (!this.#isAlone) return false;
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
    const { epochs: { ownIncarnation }, context: { incarnation } } = this.#group;
    if (this.#mayVote && !this.#remembersEpoch) this.forget("gone");
    if (this.#memory !== "whole" && this.#isAlone) this.#mayVote = this.#mayContinueAlone;
    if (ownIncarnation === incarnation) this.#mayVote = true;
  }

  /**
   * An epoch has begun at run time. This node may vote in it immediately if it has lost nothing
   * since the epoch was proposed, regardless of earlier losses.
   */
  enter(): void {
    if (!this.#group.isAcceptor) return;
    if (!this.#remembersEpoch) return this.forget("gone");
    this.#mayVote = true;
    this.isNew = false;
  }

  /**
   * One of these must be remembered to vote in the current epoch; empty if it names no incarnation
   * of this node.
   */
  get namedIncarnations(): readonly number[] {
    const { epochs: { ownIncarnation }, id } = this.#group;
    return ownIncarnation === null ? [] : [ownIncarnation, incarnationIn(id, ownIncarnation)];
  }

  get #remembersEpoch(): boolean {
    const { namedIncarnations } = this;
    return namedIncarnations.length === 0 ||
      namedIncarnations.some((incarnation) => this.#group.context.incarnations.has(incarnation));
  }

  /** The journal now records that the next incarnation need not rejoin. */
  begin(): void {
    if (this.#mayVote || !this.isNew) return;
    this.isNew = false;
    this.#mayVote = true;
    this.#group.node.beatNow();
  }

  /**
   * Whether every connected acceptor has responded to this incarnation. Until then the node must
   * not promise: it may have acknowledged more than its disk kept, and only the others would know.
   */
  get hasListened(): boolean {
    const { spec, context: { peers, now, self } } = this.#group;
    return this.#hasListened ||= spec.acceptors.every((node) =>
      node === self || peers.sawUsAt(node) !== -Infinity || peers.suspected(node, now) ||
      peers.deaf(node, now)
    );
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
    const { spec, context, log } = this.#group;
    if (this.#mayVote || context.peers.sawUsAt(from) === -Infinity) return;
    if (!spec.acceptors.includes(from) && !this.#isAlone) return;
    this.#witnesses.set(from, beat);
    if (beat.coordinates > this.#reference.ballot) {
      this.#reference = { ballot: beat.coordinates, last: beat.last };
    }
    if (this.#witnesses.size < spec.acceptors.length - 1) return;
    const witnesses = [...this.#witnesses.values()];
    const promised = Math.max(...witnesses.map((witness) => witness.promised), 0);
    if (this.#isAlone) {
      if (this.#mayContinueAlone) this.#regainVote(promised);
      return;
    }
    const isFresh = this.#memory === "empty" &&
      witnesses.every((witness) => witness.promised === 0 && witness.last === 0);
    const { ballot, last } = this.#reference;
    const isCaughtUp = ballot !== 0 && ballot >= promised && log.ballot === ballot && log.last >= last;
    // Before its first vote, the journal must record that the next incarnation need not rejoin.
    // Others may promise meanwhile, which does not give this node a history.
    if (isFresh && this.#group.isDurable) this.isNew = true;
    else if (isFresh || isCaughtUp || this.#mustContinue(witnesses)) this.#regainVote(promised);
  }

  #regainVote(promised: Ballot): void {
    const { context, acceptor, epochs, id } = this.#group;
    acceptor.remember(Math.max(promised, this.#group.history.missingBallot));
    this.#mayVote = true;
    this.isNew = false;
    if (this.#remembersEpoch) return;
    const incarnation = incarnationIn(id, epochs.ownIncarnation!);
    context.incarnations.remember(incarnation);
    context.out.record({ kind: "life", incarnation });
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
    const { spec: { acceptors, q1 }, context, lease, acceptor } = this.#group;
    if (lease.holder !== 0) return [];
    const beatOf = (node: NodeId): Beat | null => this.#group.beatOf(node);
    const recovering = acceptors.filter((node) =>
      node === context.self ? !this.voting : beatOf(node)?.voting === false && !this.#isEntering(node)
    );
    if (acceptors.length - recovering.length >= q1) return [];
    const promised = [acceptor.promised, ...acceptors.map((node) => beatOf(node)?.promised ?? 0)];
    return this.#memory === "gone" || Math.max(...promised) > 0 ? recovering : [];
  }

  /** A new acceptor votes as soon as it learns of the epoch. Until then, its beats are those of a learner. */
  #isEntering(node: NodeId): boolean {
    const { epochs, context: { peers } } = this.#group;
    return this.#group.beatOf(node)!.decided < epochs.start.instance &&
      epochs.incarnationOf(node) === peers.incarnationOf(node);
  }
}
