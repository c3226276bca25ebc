/** Which errors a mirror outlasts, and how long it pauses after them. */
import { CarillonError, type ErrorCode } from "../../core/errors.ts";
import { type Platform, randomFraction } from "../util/timer.ts";

const pauseMsMin = 100;
const pauseMsMax = 5_000;

/** The same request would fail again. A node that stops, or a token function that throws, marks its error as retryable. */
const permanent: readonly ErrorCode[] = [
  "bad-request",
  "bad-key",
  "bad-cursor",
  "bad-position",
  "too-large",
  "no-partition",
  "unauthenticated",
  "forbidden",
  "config",
  "closed",
];

export function isTemporary(error: unknown): error is CarillonError {
  if (!(error instanceof CarillonError) || error.code === "compacted") return false;
  return error.retryable || !permanent.includes(error.code);
}

export class Backoff {
  readonly #platform: Platform;
  #nextMs = pauseMsMin;

  constructor(platform: Platform) {
    this.#platform = platform;
  }

  reset(): void {
    this.#nextMs = pauseMsMin;
  }

  /** Ends early if the signal aborts. The pause is random, so that the mirrors of a failed node do not return together. */
  pause({ retryAfterMs = 0 }: CarillonError, signal: AbortSignal): Promise<void> {
    const ms = Math.max(this.#nextMs * (1 + randomFraction(this.#platform)) / 2, retryAfterMs);
    this.#nextMs = Math.min(2 * this.#nextMs, pauseMsMax);
    return new Promise((resolve) => {
      const end = (): void => {
        cancel();
        signal.removeEventListener("abort", end);
        resolve();
      };
      const cancel = this.#platform.clock.after(ms, end);
      signal.addEventListener("abort", end);
      if (signal.aborted) end();
    });
  }
}
