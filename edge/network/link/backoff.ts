/** The pause before a peer is dialled again. */
import type { Millis } from "../../../core/ids.ts";
import { backoffMs, policies, type RetryPolicy } from "../../../services/call/retry.ts";

/** A connection that lasted this long resets the back-off. */
const goodMs = 1_000;

export class Backoff {
  readonly #entropy: () => number;
  readonly #policy: RetryPolicy;
  #pauses = 0;

  constructor(entropy: () => number, lastMs: Millis = policies.link.lastMs) {
    this.#entropy = entropy;
    this.#policy = { ...policies.link, lastMs };
  }

  /** `lastedMs`: how long the connection lasted, or 0 if the attempt failed. */
  waitMs(lastedMs: Millis): Millis {
    if (lastedMs >= goodMs) this.#pauses = 0;
    return backoffMs(this.#policy, this.#pauses++, this.#entropy());
  }
}
