/** When a node forces a garbage collection: staggered under load, and once after a burst. */
import type { NodeId } from "../../../core/ids.ts";
import type { Clock } from "../../runtime.ts";

/** One in this many requests of the data store triggers a collection. */
const requestsPerCollection = 4;

/**
 * Wraps `collect` so that the nodes collect at different times. A collection blocks the event loop, and all nodes write
 * the same data files at the same time, so they would otherwise all stall together.
 */
export function staggered(self: NodeId, collect: () => void): () => void {
  let requests: number = self;
  return () => {
    if (++requests % requestsPerCollection === 0) collect();
  };
}

const idleMs = 60_000;
/** Fewer commands leave too little garbage to be worth a collection. */
const commandsMin = 2_048;

/**
 * Returns memory to the system after a burst. The runtime collects only when the heap has doubled, which takes long
 * with a large store. Waiting until the node is idle disturbs no request, and avoids faulting all pages in again if
 * another burst follows soon.
 */
export class IdleCollector {
  readonly #clock: Clock;
  readonly #collect: () => void;
  /** Commands since the last collection, and their number when the alarm was set. */
  #commands = 0;
  #then = 0;
  #armed = false;
  #cancel: () => void = () => {};

  constructor(clock: Clock, collect: () => void) {
    this.#clock = clock;
    this.#collect = collect;
  }

  delivered(commands: number): void {
    this.#commands += commands;
    if (!this.#armed && this.#commands >= commandsMin) this.#arm();
  }

  close(): void {
    this.#cancel();
  }

  #arm(): void {
    this.#armed = true;
    this.#then = this.#commands;
    this.#cancel = this.#clock.wakeAt(this.#clock.now().mono + idleMs, () => this.#poll());
  }

  #poll(): void {
    if (this.#commands !== this.#then) return this.#arm();
    this.#armed = false;
    this.#commands = 0;
    this.#collect();
  }
}
