/**
 * The node's hybrid logical clock (Kulkarni et al., 2014), in microseconds. It never falls behind a
 * value that it has received, assigned or reported. A durable ceiling preserves this across
 * restarts. Its "wall clock" is the steady time of timekeeper.ts.
 */
import type { Micros, Millis, Stamp } from "./ids.ts";

export class HybridClock {
  /** The largest value issued or seen. */
  #last: Stamp = 0;
  #wall: Micros = 0;
  #mono: Millis = Infinity;
  /** No value above this may be reported yet. */
  #ceiling: Stamp;

  /** `durable`: values may be reported only up to a ceiling that is on disk. */
  constructor(options: { readonly durable: boolean }) {
    this.#ceiling = options.durable ? 0 : Infinity;
  }

  get last(): Stamp {
    return Math.max(this.#last, this.#wall);
  }

  get ceiling(): Stamp {
    return this.#ceiling;
  }

  get aheadOfWall(): Micros {
    return Math.max(0, this.#last - this.#wall);
  }

  /**
   * While this clock is ahead of the wall clock (after a restart, or when the wall clock was set
   * back), it runs at half speed. If it stopped, commands timestamped with a lead would wait until
   * the wall clock caught up.
   */
  tick(wall: Micros, mono: Millis): void {
    if (this.#last > wall && mono > this.#mono) this.#last += Math.floor((mono - this.#mono) * 500);
    this.#mono = mono;
    this.#wall = wall;
  }

  /** What `next` would return. */
  get ahead(): Stamp {
    return Math.max(this.#last + 1, this.#wall);
  }

  /** Reserves `count` consecutive values above all earlier ones and returns the first. */
  next(count: number): Stamp {
    const first = this.ahead;
    this.#last = first + count - 1;
    return first;
  }

  see(value: Stamp): void {
    if (value > this.#last) this.#last = value;
  }

  /** A ceiling became durable. */
  raise(ceiling: Stamp): void {
    if (ceiling > this.#ceiling) this.#ceiling = ceiling;
  }

  /** After a restart, any value up to the restored ceiling may have been reported. */
  resumeAbove(ceiling: Stamp): void {
    this.see(ceiling);
    this.raise(ceiling);
  }
}

/**
 * One group's view of the clock. Reporting a value raises the floor, and all later timestamps are
 * above it.
 */
export class GroupClock {
  readonly #clock: HybridClock;
  readonly #lead: Micros;
  #floor: Stamp = 0;
  /** The earliest timestamp that a multi-group batch waits for at this coordinator. No reported value passes it. */
  scheduled: Stamp = Infinity;

  constructor(clock: HybridClock, lead: Micros) {
    this.#clock = clock;
    this.#lead = lead;
  }

  /**
   * Reports a clock value. This is a promise: an acceptor's later phase 1 responses carry at least
   * this value, and a coordinator's later timestamps are above it. It never exceeds the durable
   * ceiling, so a restart cannot break the promise.
   */
  state(): Stamp {
    this.#floor = Math.max(this.#floor, Math.min(this.#clock.next(1) + this.#lead, this.scheduled - 1));
    return Math.min(this.#floor, this.#clock.ceiling);
  }

  /** Assigns `count` consecutive timestamps above every reported value and returns the first. */
  stamp(count: number): Stamp {
    const now = this.#clock.next(count) + this.#lead;
    const first = Math.max(now, this.#floor + 1);
    this.#floor = Math.max(this.#floor, first + count - 1);
    return first;
  }

  /** What `stamp` would return. */
  get ahead(): Stamp {
    return Math.max(this.#clock.ahead + this.#lead, this.#floor + 1);
  }

  /** The lowest timestamp that can still be assigned. It may be in the past. */
  get free(): Stamp {
    return this.#floor + 1;
  }

  /**
   * Like `stamp`, but starts at `at`, or else at the next free timestamp. Moving on to the present would make the group miss
   * other batches.
   */
  stampAt(at: Stamp, count: number): Stamp {
    const first = Math.max(at, this.free);
    this.see(first + count - 1);
    return first;
  }

  /** Ensures that `stamp` returns later timestamps than this one. A proposed timestamp can still be earlier. */
  follow(stamp: Stamp): void {
    this.#clock.see(stamp - this.#lead);
  }

  /** Ensures that all later timestamps are above this one. */
  see(stamp: Stamp): void {
    if (stamp > this.#floor) this.#floor = stamp;
    this.#clock.see(stamp - this.#lead);
  }
}
