/**
 * Time slices for streams, so that they yield to each other and to the node's other work. A stream whose client reads
 * fast runs from promise to promise, and meanwhile no timer fires and no request is read. Without slices, 200 such
 * streams stall a node for half a minute.
 */
import type { Timers } from "../../../util/timer.ts";

/** Time for all streams together in one tick of the event loop. */
const sliceMs = 4;

export class TimeSlices {
  readonly #clock: Timers;
  readonly #waiting: (() => void)[] = [];
  /** When the first stream began its slice in this tick; null if none has. */
  #began: number | null = null;

  constructor(clock: Timers) {
    this.#clock = clock;
  }

  /** To be called before a stream produces its next piece: null if it may do so immediately, else a promise to wait for. */
  next(): Promise<void> | null {
    if (this.#began === null) this.#begin();
    else if (this.#waiting.length > 0 || !this.hasTime) {
      return new Promise((resolve) => this.#waiting.push(resolve));
    }
    return null;
  }

  /** To be called after each piece: lets the next stream continue if there is time left. */
  end(): void {
    if (this.#waiting.length > 0 && this.hasTime) this.#waiting.shift()!();
  }

  /** Counts work that the runtime does later in this tick. */
  charge(ms: number): void {
    if (this.#began !== null) this.#began -= ms;
  }

  /** Whether a stream that has its turn may continue. */
  get hasTime(): boolean {
    return this.#began !== null && this.#clock.mono() - this.#began < sliceMs;
  }

  #begin(): void {
    this.#began = this.#clock.mono();
    this.#clock.after(0, () => {
      this.#began = null;
      if (this.#waiting.length === 0) return;
      this.#begin();
      this.#waiting.shift()!();
    });
  }
}
