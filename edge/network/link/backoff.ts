/** Exponential back-off with jitter, so that nodes do not all retry at the same time. */
import type { Millis } from "../../../core/ids.ts";

const firstMs = 20;
const defaultLastMs = 1_000;
/** A connection that lasted this long resets the back-off. */
const goodMs = 1_000;

export class Backoff {
  readonly #entropy: () => number;
  readonly #lastMs: Millis;
  #nextMs = firstMs;

  constructor(entropy: () => number, lastMs: Millis = defaultLastMs) {
    this.#entropy = entropy;
    this.#lastMs = lastMs;
  }

  /** `lastedMs`: how long the connection lasted, or 0 if the attempt failed. */
  waitMs(lastedMs: Millis): Millis {
    if (lastedMs >= goodMs) this.#nextMs = firstMs;
    const waitMs = this.#nextMs * (0.5 + this.#entropy() / 2 ** 33);
    this.#nextMs = Math.min(this.#nextMs * 2, this.#lastMs);
    return waitMs;
  }
}
