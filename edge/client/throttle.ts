/**
 * How a client backs off from overloaded nodes. It limits its calls in flight, with additive increase and multiplicative
 * decrease as TCP does, and retries refused calls only within a budget that successful ones earn.
 */

const inFlightFirst = 256;
const inFlightMin = 16;
/** Half of what a node admits. */
export const inFlightMax = 1_024;
const decrease = 0.7;
/** Per successful call. */
const increase = 1 / 16;
/** After this long without a refusal, the limit doubles with every round trip again. */
const calmMs = 5_000;

/** Enough to retry all calls in flight once. */
const retriesMax = 1_024;
const retriesPerSuccess = 0.25;

/** What the lanes of a client have in flight together, and how many of them have calls. */
export interface Load {
  inFlight: number;
  lanes: number;
}

/** The throttle of one lane. */
export class Throttle {
  /** If not, there is neither a limit nor a budget. */
  readonly isEnabled: boolean;
  /** For the whole client, as far as the calls of this lane can tell. */
  limit: number;
  readonly #load: Load;
  #inFlight = 0;
  #reducedAt = -Infinity;
  #retries = retriesMax;

  constructor(isEnabled: boolean, load: Load = { inFlight: 0, lanes: 1 }) {
    this.#load = load;
    this.isEnabled = isEnabled;
    this.limit = isEnabled ? inFlightFirst : Infinity;
  }

  /** The calls that this lane may have in flight, however many the others have. */
  get share(): number {
    return this.limit / this.#load.lanes;
  }

  get hasRoom(): boolean {
    const { inFlight, lanes } = this.#load;
    // A lane whose limit has fallen would otherwise starve beside one that keeps their node full.
    const isMinor = this.#inFlight < inFlight / Math.max(8, 2 * lanes);
    return inFlight < this.limit || this.#inFlight < this.share || isMinor;
  }

  count(calls: 1 | -1): void {
    this.#inFlight += calls;
    this.#load.inFlight += calls;
  }

  /** `isLimited`: calls are waiting for room, so a higher limit would be used. */
  succeeded(sentAt: number, isLimited: boolean): void {
    this.#retries = Math.min(retriesMax, this.#retries + retriesPerSuccess);
    if (!isLimited) return;
    this.limit = Math.min(inFlightMax, this.limit + (sentAt - this.#reducedAt > calmMs ? 1 : increase));
  }

  /** A node was overloaded. Returns whether the call may be retried. */
  refused(sentAt: number, now: number): boolean {
    if (!this.isEnabled) return true;
    // Calls that were sent before the last decrease say nothing about the current limit.
    if (sentAt > this.#reducedAt) {
      this.#reducedAt = now;
      this.limit = Math.max(inFlightMin, Math.min(this.limit, this.#load.inFlight) * decrease);
    }
    if (this.#retries < 1) return false;
    this.#retries--;
    return true;
  }
}
