/** What the peers' clocks show, and which time enough of them support. See timekeeper.ts. */
import type { Context } from "./context.ts";
import type { Micros, Millis, NodeId } from "./ids.ts";
import type { ClockReading } from "./message.ts";

/** Clocks agree if they differ by at most this. Less is ordinary skew, which the hybrid clock absorbs. */
export const toleranceMicros: Micros = 1_000_000;

/** A reading that may have been delayed for longer proves too little. */
const delayMsMax: Millis = 2_000;
const keptMs: Millis = 3_000;

/** A node's clocks, extrapolated to now. Each may be up to `delay` later than stated. */
export interface Witness extends ClockReading {
  readonly node: NodeId;
  readonly delay: Micros;
}

export class Witnesses {
  readonly #context: () => Context;
  readonly #heard = new Map<NodeId, Witness & { readonly at: Millis }>();

  constructor(context: () => Context) {
    this.#context = context;
  }

  /** `delayMs`: the longest that the reading can have been under way. */
  hear(node: NodeId, reading: ClockReading, delayMs: Millis, now: Millis): void {
    if (delayMs <= delayMsMax) this.#heard.set(node, { ...reading, node, delay: delayMs * 1_000, at: now });
    else if (reading.trust !== this.#heard.get(node)?.trust) this.#heard.delete(node);
  }

  isConfirmed(node: NodeId): boolean {
    return this.#heard.get(node)?.trust === "confirmed";
  }

  all(now: Millis): Witness[] {
    for (const [node, { at }] of this.#heard) if (now > at + keptMs) this.#heard.delete(node);
    return Array.from(this.#heard.values(), (one) => {
      const age = (now - one.at) * 1_000;
      return { ...one, wall: one.wall + age, time: one.time + age, steady: one.steady + age };
    });
  }

  /** The wall-clock time on which most of the witnesses agree, if they are enough. */
  agreed(all: readonly Witness[]): Micros | null {
    const camps = all.map(({ wall }) => ({
      wall,
      weight: this.#weight(all.filter((other) => agrees(wall, other.wall, other.delay))),
    }));
    const best = camps.reduce((a, b) => b.weight > a.weight ? b : a);
    return best.weight >= this.#enough() ? best.wall : null;
  }

  /** The latest time that enough wall clocks have reached. */
  reached(all: readonly Witness[]): Micros | null {
    const sorted = all.toSorted((a, b) => b.wall - a.wall);
    const enough = this.#enough();
    return sorted.find((_, index) => this.#weight(sorted.slice(0, index + 1)) >= enough)?.wall ?? null;
  }

  /** The machines of a region often share a time source, so each of several regions counts once. */
  #weight(some: readonly Witness[]): number {
    if (!this.#hasRegions()) return some.length;
    const nodes = this.#context().topology.nodes.filter(({ id }) => some.some(({ node }) => node === id));
    return new Set(nodes.map(({ region }) => region)).size;
  }

  /** Two regions, or a majority of the nodes. Three suffice, because a node of a large cluster hears only a few. */
  #enough(): number {
    return this.#hasRegions() ? 2 : Math.min(3, (this.#context().topology.nodes.length >> 1) + 1);
  }

  #hasRegions(): boolean {
    const { nodes } = this.#context().topology;
    return nodes.some(({ region }) => region !== nodes[0]!.region);
  }
}

/** Whether `own` agrees with a value that may be up to `delay` later than `stated`. */
export function agrees(own: Micros, stated: Micros, delay: Micros = 0): boolean {
  return own >= stated - toleranceMicros && own <= stated + delay + toleranceMicros;
}

/** The median of the witnesses' times, or `own` if that agrees with it. A tie favours `own`, then the earlier time. */
export function medianTime(own: Micros, all: readonly Witness[]): Micros {
  const times = all.map(({ time, delay }) => agrees(own, time, delay) ? own : time).sort((a, b) => a - b);
  return times[times.length >> 1] === own ? own : times[(times.length - 1) >> 1]!;
}
