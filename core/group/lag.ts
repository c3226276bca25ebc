/**
 * Measures how far this node's log is behind those of the group's other replicas. Heartbeats tell what they have decided,
 * even while the entries themselves do not get through. Only the local monotonic clock is used.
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

  constructor(group: Group) {
    this.#group = group;
  }

  onBeat(from: NodeId, decided: Instance): void {
    const { id, spec, log, isLearner, context: { now, lagging } } = this.#group;
    if (decided <= log.decided || !isLearner || !spec.learners.includes(from)) return;
    const last = this.#samples.at(-1);
    if (last !== undefined && now < last.at + sampleMs) return;
    this.#samples = this.#open;
    if (this.#samples.length === samplesMax) this.#samples = this.#samples.filter((_, at) => at % 2 === 0);
    if (decided > (this.#samples.at(-1)?.decided ?? 0)) this.#samples.push({ decided, at: now });
    // Peer calls address the users' keys, so no other node can serve those of the configuration group.
    if (id !== metaId && this.isLagging) lagging.add(id);
  }

  get isLagging(): boolean {
    return this.ms >= laggingMs;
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
