/** Partial partitions: one-way paths between nodes that carry nothing for a while. */
import type { NodeId } from "../../core/ids.ts";
import type { Prng } from "../sim/prng.ts";
import type { Loop } from "../world/loop.ts";
import type { Layout } from "./layout.ts";

export type Path = readonly [from: NodeId, to: NodeId];

interface Cut {
  readonly paths: readonly Path[];
  readonly sinceMs: number;
  readonly postponed: (() => void)[];
}

export class Cuts {
  readonly #loop: Loop;
  #cuts: readonly Cut[] = [];

  constructor(loop: Loop) {
    this.#loop = loop;
  }

  get isEmpty(): boolean {
    return this.#cuts.length === 0;
  }

  /** Returns a function that mends the paths. */
  add(paths: readonly Path[]): () => void {
    const cut: Cut = { paths, sinceMs: this.#loop.queue.now, postponed: [] };
    this.#cuts = [...this.#cuts, cut];
    return () => {
      this.#cuts = this.#cuts.filter((other) => other !== cut);
      for (const act of cut.postponed) act();
    };
  }

  has(from: NodeId, to: NodeId): boolean {
    return this.#find(from, to) !== undefined;
  }

  /** For how long one of the two has not heard the other; 0 if they are connected. */
  apartMs(a: NodeId, b: NodeId): number {
    const cut = this.#find(a, b) ?? this.#find(b, a);
    return cut === undefined ? 0 : this.#loop.queue.now - cut.sinceMs;
  }

  /** For the messages of the ordering protocol, which are repeated until they arrive. */
  whenOpen(from: NodeId, to: NodeId, act: () => void): void {
    const cut = this.#find(from, to);
    if (cut === undefined) act();
    else cut.postponed.push(() => this.whenOpen(from, to, act));
  }

  #find(from: NodeId, to: NodeId): Cut | undefined {
    if (this.isEmpty) return undefined;
    return this.#cuts.find(({ paths }) => paths.some(([a, b]) => a === from && b === to));
  }
}

/** Separates the regions of two groups, or only one node of the first from the second, in one direction or in both. */
export function drawPaths(prng: Prng, layout: Layout, a: number, b: number): readonly Path[] {
  const near = prng.chance(0.25) ? [prng.pick(layout.nodesIn(a))] : layout.nodesIn(a);
  const out = pathsBetween(near, layout.nodesIn(b));
  const back = pathsBetween(layout.nodesIn(b), near);
  return prng.pick([out, back, [...out, ...back], [...out, ...back]]);
}

export function pathsBetween(senders: readonly NodeId[], receivers: readonly NodeId[]): readonly Path[] {
  return senders.flatMap((from) => receivers.filter((to) => to !== from).map((to): Path => [from, to]));
}
