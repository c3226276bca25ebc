/**
 * Keeps calls that hang or are refused from holding back calls for other data. Each lane has its own queue, limit and
 * retry budget. A group that hints have named is a lane. So is each first segment of other keys and logs, because those of
 * a region usually begin alike.
 */
import { Backlog } from "./backlog.ts";
import { type Load, Throttle } from "./throttle.ts";

/** Further names share one lane. */
const lanesMax = 32;
/** How often idle lanes make room for new names. */
const sweepMs = 1_000;

export interface Lane<T> {
  readonly throttle: Throttle;
  readonly backlog: Backlog<T>;
  /** Its calls that have not ended. */
  calls: number;
}

/** The lane of a key. Keys without a "/" share one. */
export function laneOf(key: string): string {
  return key.slice(0, key.indexOf("/") + 1);
}

export function laneOfLog(name: string): string {
  return laneOf(name) || name;
}

/** No key or log has this lane. */
export function laneOfGroup(name: string): string {
  return `/${name}\n`;
}

/** A call that needs several lanes would block each of them, so it gets another. */
export function laneOfAll(lanes: readonly string[]): string {
  return [...new Set(lanes)].sort().join(" ");
}

export class Lanes<T> {
  readonly #backsOff: boolean;
  readonly #load: Load = { inFlight: 0, lanes: 0 };
  readonly #named = new Map<string, Lane<T>>();
  readonly #others: Lane<T>;
  #sweepAt = 0;

  constructor(backsOff: boolean) {
    this.#backsOff = backsOff;
    this.#others = this.#newLane();
  }

  /** Counts a call until `leave`. */
  enter(name: string, now: number): Lane<T> {
    const lane = this.#named.get(name) ?? this.#add(name, now);
    if (lane.calls++ === 0) this.#load.lanes++;
    return lane;
  }

  leave(lane: Lane<T>): void {
    if (--lane.calls === 0) this.#load.lanes--;
  }

  #add(name: string, now: number): Lane<T> {
    // Earlier calls with this name may be waiting there.
    if (this.#others.backlog.length > 0) return this.#others;
    if (this.#named.size === lanesMax && now >= this.#sweepAt) {
      this.#sweepAt = now + sweepMs;
      for (const [name, { calls }] of this.#named) if (calls === 0) this.#named.delete(name);
    }
    if (this.#named.size === lanesMax) return this.#others;
    const lane = this.#newLane();
    this.#named.set(name, lane);
    return lane;
  }

  #newLane(): Lane<T> {
    return { throttle: new Throttle(this.#backsOff, this.#load), backlog: new Backlog(), calls: 0 };
  }
}
