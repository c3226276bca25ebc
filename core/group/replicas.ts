/**
 * Keeps a group's history at one of its replicas, if its acceptors can form a quorum without any. Under `async`, they can lose
 * entries that replicas have applied. A replica rolls back only to another's checkpoint, so a history that no replica has can
 * never be served (docs/design/journal.md#acceptors-without-a-replica).
 *
 * Delaying checkpoints until a quorum has synced would not suffice, because a running replica cannot return to an older one.
 * Nor would a replica's promise to learn nothing from older ballots: the acceptors could still learn the lost entries from
 * each other, and leave that replica alone with the new history.
 */
import type { Ballot, Instance, NodeId } from "../ids.ts";
import type { Beat } from "../message.ts";
import { metaId, newcomersOf, replicates } from "../topology.ts";
import type { Group } from "./group.ts";

export class Replicas {
  readonly #group: Group;
  /** The last beat of each member. Unlike the group's, it includes the divergent ones. */
  readonly #beats = new Map<NodeId, Beat>();
  /** Number of acceptors without a replica; 0 if these rules do not apply. Every drain needs it. */
  #withoutReplica = 0;

  constructor(group: Group) {
    this.#group = group;
  }

  /** Called when the roles may have changed. */
  adopt(): void {
    const { id, spec: { acceptors, learners } } = this.#group;
    this.#withoutReplica = id === metaId || learners.length === 0
      ? 0
      : acceptors.filter((node) => !learners.includes(node)).length;
  }

  #areAbsentFrom(quorum: number): boolean {
    return this.#withoutReplica >= quorum;
  }

  /** Whether a returning member may have decided entries that the acceptors have lost. */
  get mayLoseEntries(): boolean {
    return this.#group.context.isAsync && this.#group.id !== metaId;
  }

  /** Whether acceptors may decide an entry without a replica, and lose it. */
  get mayBeBypassed(): boolean {
    return this.#group.context.isAsync && this.#areAbsentFrom(this.#group.spec.q2);
  }

  get #all(): NodeId[] {
    const { spec } = this.#group;
    return spec.members.filter((node) => replicates(spec, node));
  }

  /**
   * An acceptor that has just started first learns what the connected replicas know to be decided, and needs one that can
   * continue from its log. That usually avoids a second history.
   */
  get allowElection(): boolean {
    const { spec, log, history, forced, context: { isAsync, peers, now, self } } = this.#group;
    if (!isAsync || spec.learners.includes(self) || forced.isOwn) return true;
    if (!this.#areAbsentFrom(spec.q1)) return true;
    const connected = [...spec.learners, ...newcomersOf(spec)].filter((node) =>
      !peers.suspected(node, now) && !peers.deaf(node, now) && !history.isForeign(node)
    );
    const decided = connected.map((node) =>
      peers.sawUsAt(node) === -Infinity ? Infinity : this.#group.beatOf(node)?.decided ?? Infinity
    );
    return decided.every((upTo) => upTo <= log.decided) && decided.some((upTo) => upTo >= log.trimmed);
  }

  /**
   * Until a replica has synced that the ballot's `start` is decided, all of them may still learn lost entries in its place.
   * So the coordinator orders nothing before that, and the acceptors can abandon the ballot without loss.
   *
   * In any layout, an acceptor that does not know of that decision would replace the ballot's commands with lost entries.
   * So they wait for it, and carry it.
   */
  allowCommands(ballot: Ballot, start: Instance): boolean {
    const { log, decidedHint, context: { self }, isLearner } = this.#group;
    if (this.mayLoseEntries && log.decided < start) return false;
    if (!this.mayBeBypassed) return true;
    if (isLearner && !decidedHint.isStartUnsynced) return true;
    return this.#all.some((node) => {
      const beat = node === self ? null : this.#group.beatOf(node);
      return beat?.logBallot === ballot && Math.min(beat.decided, beat.voted) >= start;
    });
  }

  onBeat(from: NodeId, beat: Beat): void {
    this.#beats.set(from, beat);
  }

  /** Whether a replica has the history of the divergent acceptors, and so can supply the checkpoint for a rollback. */
  get followQuorum(): boolean {
    const { spec, history: { divergent } } = this.#group;
    if (!this.#areAbsentFrom(spec.q2)) return true;
    const ballots = divergent.filter((node) => spec.acceptors.includes(node))
      .map((node) => this.#beats.get(node)?.logBallot);
    return divergent.some((node) => {
      const beat = this.#beats.get(node);
      return replicates(spec, node) && beat !== undefined && beat.voted > 0 &&
        ballots.includes(beat.logBallot);
    });
  }

  /** Whether this node has no replica, and all replicas have another history, as this member does. */
  areAllDivergent(from: NodeId): boolean {
    const { history: { divergent }, isLearner, forced, spec } = this.#group;
    if (!this.mayBeBypassed || isLearner || forced.isOwn || !replicates(spec, from)) return false;
    return this.#all.every((node) => divergent.includes(node));
  }
}
