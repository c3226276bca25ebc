/**
 * Trims entries that no replica will request again (the paper's trim, extended to several kinds of
 * replicas): those covered by durable checkpoints at a majority of each replica set. A returning
 * replica asks a majority of its set for the newest checkpoint, and one of them reaches at least
 * this far. A long log is trimmed without waiting for unreachable replicas. Each node computes this
 * independently from heartbeats.
 */
import type { Instance, NodeId } from "../ids.ts";
import { majority, reachedByQuorum } from "../quorum.ts";
import { metaId, subscribers } from "../topology.ts";
import type { NextLearners } from "../topology.ts";
import type { Group } from "./group.ts";

export class Trimmer {
  readonly #group: Group;
  #sets: readonly (readonly NodeId[])[] = [];
  /** The group's next learners, while some are still catching up. */
  #next: NextLearners | undefined;
  /** All replicas of this node have durable checkpoints that cover the log up to here. */
  safe: Instance = 0;
  /** Entries were lost by damage, and not trimmed by agreement. */
  isDamaged = false;
  /**
   * Nodes that are loading a checkpoint, by holder id, with the instance after which each will
   * resume. This node may be one of them.
   */
  readonly #holds = new Map<number, { readonly peer: NodeId; readonly instance: Instance }>();
  /** The instances up to which nothing is to be retained, ascending. */
  #purges: Instance[] = [];

  constructor(group: Group) {
    this.#group = group;
  }

  /** Called when the replica sets may have changed. */
  adopt(): void {
    const { context, id, spec } = this.#group;
    // The acceptors of the configuration group do not hear from its followers, which trim without regard to others.
    this.#sets = context.isSparse && id === metaId
      ? [this.#group.isAcceptor ? spec.acceptors : [context.self]]
      : subscribers(context.topology, id);
    this.#next = spec.next;
    // If this node replicates the group again later, it starts without a checkpoint.
    if (!this.#group.isLearner) this.safe = 0;
  }

  /** Called after a restart: the journal has no entries up to `upTo`. */
  restore(upTo: Instance, isDamaged: boolean): void {
    this.#group.log.restoreTrimmed(upTo);
    this.isDamaged = isDamaged && upTo > 0;
  }

  /** Invalidates this node's checkpoints, because they belong to a diverged history. */
  forget(): void {
    this.safe = 0;
    // Its log may be replaced by a shorter one.
    this.#purges = [];
  }

  checkpointed(instance: Instance): void {
    if (this.#group.history.isDiverged || !this.#group.isLearner) return;
    this.safe = Math.max(this.safe, instance);
    this.trimAgreed();
  }

  /** Whether a peer still depends on this log. One that has the checkpoint, and can fetch from any holder, does not. */
  get isHeld(): boolean {
    const group = this.#group;
    return [...this.#holds.values()].some(({ peer, instance }) => {
      if (peer === group.context.self) return false;
      const beat = group.beatOf(peer);
      return beat === null || beat.safe < instance ||
        group.shape.holders.some((node) => (group.beatOf(node)?.trimmed ?? 0) > beat.decided);
    });
  }

  /** `instance` is null once this holder has what it needs. */
  hold(holder: number, peer: NodeId, instance: Instance | null): void {
    if (instance === null) this.#holds.delete(holder);
    else this.#holds.set(holder, { peer, instance });
  }

  /**
   * The journal cannot read this entry back. It counts as trimmed, with all earlier entries, and
   * nodes that need it must ask other members.
   */
  giveUp(instance: Instance): void {
    if (instance <= this.#group.log.trimmed) return;
    this.isDamaged = true;
    this.cut(instance);
  }

  /**
   * Trims exactly up to here, even if local replicas still need the entries. They resume from a
   * checkpoint of peers that have trimmed as much.
   */
  cut(instance: Instance): void {
    const { log, repeats, context, node, id } = this.#group;
    if (instance <= log.trimmed) return;
    log.evict(instance, -1, 0);
    log.restoreTrimmed(instance);
    node.forgetting();
    repeats.trim(log.trimmed);
    context.out.trim({ group: id, upTo: log.trimmed });
  }

  /** See the input `purge`. */
  purge(): void {
    this.#purges.push(this.#group.learner.learned);
    this.trimAgreed();
  }

  /** Trims what is possible after a node has reported its checkpoints. */
  trimAgreed(): void {
    const { log, context, learner, repeats, node, id } = this.#group;
    const upTo = Math.min(this.agreed, node.multiGroup.firstNeeded(this.#group) - 1);
    if (this.#purges.length > 0) {
      // `cut` does not wait for this node's own replicas.
      const allowed = Math.min(upTo, learner.durable, this.#group.isLearner ? this.safe : Infinity);
      while (this.#purges.length > 0 && this.#purges[0]! <= allowed) this.cut(this.#purges.shift()!);
    }
    const retained = context.full ? { retainBytes: 0, retainEntries: 0 } : context.limits;
    if (upTo <= log.trimmed || !log.trim(upTo, this.#idle, retained)) return;
    node.forgetting();
    repeats.trim(log.trimmed);
    context.out.trim({ group: id, upTo: log.trimmed });
  }

  /** Entries up to here may leave memory. A cursor needs the last delivered one only until a checkpoint covers it. */
  get #idle(): Instance {
    const { learner } = this.#group;
    const last = learner.delivered + 1;
    return last <= Math.min(this.safe, learner.durable) && !learner.isAwaited(last) ? last : last - 1;
  }

  /** According to the nodes' reports, no replica will request entries up to here again. */
  get agreed(): Instance {
    const { log, context, learner } = this.#group;
    let upTo = Math.min(learner.learned, ...this.#sets.map((nodes) => this.#coveredIn(nodes)));
    // The next learners take over once they are caught up, and the current ones then delete their
    // replicas.
    const awaited = this.#next === undefined ? [] : [this.#safeIn(this.#next.learners)];
    for (const { peer, instance } of context.full ? [] : this.#holds.values()) {
      // This node has given up the replica that would have read those entries.
      if (peer === context.self && !this.#group.isLearner) continue;
      const safe = peer === context.self ? this.safe : this.#group.beatOf(peer)?.safe ?? 0;
      awaited.push(Math.max(instance, safe));
    }
    // A node that is so slow that the log exceeds the bound must start again from a newer
    // checkpoint.
    for (const instance of awaited) {
      if (log.bytesAbove(instance) < context.limits.holdBytes) upTo = Math.min(upTo, instance);
    }
    return upTo;
  }

  /**
   * How far a replica set allows trimming. If half of it is in an unreachable region, waiting for a
   * majority would fill the journal. Checkpoints at a majority of the acceptors are as durable as
   * the entries that they replace.
   */
  #coveredIn(nodes: readonly NodeId[]): Instance {
    const { log, spec: { acceptors }, context: { limits, peers, now } } = this.#group;
    const safe = this.#safeIn(nodes);
    const isLong = log.bytesAbove(safe) >= limits.strandedBytes;
    if (!isLong || !acceptors.every((node) => nodes.includes(node))) return safe;
    const reachable = nodes.filter((node) => !peers.suspected(node, now));
    if (reachable.length === 0) return safe;
    return Math.max(safe, Math.min(this.#safeIn(reachable), this.#safeIn(acceptors)));
  }

  /** A majority of these nodes has durable checkpoints that cover the log up to here. */
  #safeIn(nodes: readonly NodeId[]): Instance {
    const { context, spec: { learners } } = this.#group;
    const safe = nodes.map((node) => {
      // A new learner's last report may refer to an earlier replica that it has deleted.
      if (nodes === this.#next?.learners && !learners.includes(node) && !this.#next.ready.includes(node)) {
        return 0;
      }
      return node === context.self ? this.safe : this.#group.beatOf(node)?.safe ?? 0;
    });
    return reachedByQuorum(safe, majority(nodes.length), 0);
  }
}
