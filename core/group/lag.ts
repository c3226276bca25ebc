/**
 * Measures how far this node's log is behind those of the group's other replicas. Heartbeats tell what they have decided,
 * even while the entries themselves do not get through. Safety does not depend on it.
 */
import type { Instance, Millis, NodeId } from "../ids.ts";
import { metaId } from "../topology.ts";
import type { Group } from "./group.ts";

interface Sample {
  readonly decided: Instance;
  readonly at: Millis;
}

/** From this lag on, other replicas serve the node's calls. */
const laggingMs: Millis = 2_000;
const sampleMs: Millis = 250;
const samplesMax = 64;

export class Lag {
  readonly #group: Group;
  /** When other replicas reported decisions that this node lacked. Ascending in both fields. */
  #samples: Sample[] = [];
  /** When this node was last known to be in contact with a coordinator, in both directions. */
  #contactAt: Millis = -Infinity;
  /** What was decided while this node was away. */
  #missed: Instance = 0;

  constructor(group: Group) {
    this.#group = group;
  }

  onBeat(from: NodeId, decided: Instance): void {
    const { id, spec, log, isLearner, coordinator, lease, context: { now, lagging, peers } } = this.#group;
    const wasAway = now >= this.#contactAt + laggingMs;
    if (coordinator.ballot !== 0) this.#contactAt = now;
    else if (from === lease.holder) this.#contactAt = peers.sawUsAt(from);
    if (decided <= log.decided || !isLearner || !spec.learners.includes(from)) return;
    const last = this.#samples.at(-1);
    if (wasAway && this.#isOutdatedBy(from)) this.#missed = Math.max(this.#missed, decided);
    else if (last !== undefined && now < last.at + sampleMs) return;
    this.#samples = this.#open;
    if (this.#samples.length === samplesMax) this.#samples = this.#samples.filter((_, at) => at % 2 === 0);
    if (decided > (this.#samples.at(-1)?.decided ?? 0)) this.#samples.push({ decided, at: now });
    // Peer calls address the users' keys, so no other node can serve those of the configuration group.
    if (id !== metaId && this.isLagging) lagging.add(id);
  }

  /** A log that has begun, and whose newest entry is as old as a lag by the clock of this replica. */
  #isOutdatedBy(node: NodeId): boolean {
    const { log } = this.#group;
    return log.last > 0 && this.#group.beatOf(node)!.clock - log.topStamp >= laggingMs * 1_000;
  }

  /** A node that returns lags from the first news on. Calls that it took until then would wait for all of its catch-up. */
  get isLagging(): boolean {
    return this.ms >= laggingMs || this.#group.log.decided < this.#missed && this.entries > 0;
  }

  /**
   * Whether this node has all that its coordinator has lately reported as decided. After a pause, the first heartbeats that it
   * reads are old ones, which the echo reveals.
   */
  get isCaughtUp(): boolean {
    const { log, replay, lease: { holder }, context: { self, peers, now } } = this.#group;
    if (holder === 0 || replay.left > 0) return false;
    return holder === self ||
      !peers.deaf(holder, now) && log.decided >= (this.#group.beatOf(holder)?.decided ?? Infinity);
  }

  /** The entries that a reachable replica has decided, and this node has not. */
  get entries(): number {
    const { spec, log, history, isLearner, context: { peers, now } } = this.#group;
    if (!isLearner) return 0;
    let decided = log.decided;
    for (const node of spec.learners) {
      const beat = this.#group.beatOf(node);
      if (beat === null || peers.suspected(node, now) || history.isForeign(node)) continue;
      decided = Math.max(decided, beat.decided);
    }
    return decided - log.decided;
  }

  /** How long this node has known of the oldest of them. */
  get ms(): Millis {
    const [oldest] = this.#open;
    return oldest === undefined ? 0 : this.#group.context.now - oldest.at;
  }

  get #open(): Sample[] {
    const own = this.#group.log.decided;
    const ahead = own + this.entries;
    return this.#samples.filter(({ decided }) => decided > own && decided <= ahead);
  }
}
