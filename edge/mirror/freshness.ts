/**
 * Decides whether a mirror may call itself live. That is a lease, which each confirmation renews. It is checked against the
 * clocks whenever it is read, because no timer fires in a suspended process, or after the request of a Worker has ended.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Timers } from "../util/timer.ts";

/** Where a mirror runs. A browser delays the timers of a hidden page, and `workers` ends them with their request. */
export type Host = "process" | "browser" | "workers";

/** How long a confirmation may take. */
export const silenceMs = 5_000;
export const pulseMs = 1_000;
/** A mirror without a pulse for this long has not been running. */
const pauseMsMax: Readonly<Record<Host, number>> = { process: 5_000, browser: Infinity, workers: 2_000 };

export class Freshness {
  readonly #clock: Timers;
  readonly #host: Host;
  readonly #ageMsMax: number;
  /** Both clocks at the last pulse. */
  #pulse: { readonly mono: number; readonly unixMs: number };
  /** `now` at the last pulse. */
  #pulsedAt = 0;
  /** When the last pause ended. */
  #resumedAt = 0;

  constructor(clock: Timers, host: Host, heartbeatMs: number) {
    this.#clock = clock;
    this.#host = host;
    this.#ageMsMax = heartbeatMs + silenceMs;
    this.#pulse = { mono: clock.mono(), unixMs: clock.unixMs() };
  }

  /** Milliseconds since the start. The monotonic clock may stop while a machine sleeps, and the wall clock may be set back. */
  now(): number {
    const { mono, unixMs } = this.#pulse;
    return this.#pulsedAt + Math.max(this.#clock.mono() - mono, this.#clock.unixMs() - unixMs);
  }

  /** Call it every `pulseMs`. */
  pulse(): void {
    const now = this.now();
    if (this.#isPaused) this.#resumedAt = now;
    this.#pulsedAt = now;
    this.#pulse = { mono: this.#clock.mono(), unixMs: this.#clock.unixMs() };
  }

  /** Set if the mirror's request has ended, so that none of its code runs again. */
  get frozen(): CarillonError | null {
    return this.#host === "workers" && this.#isPaused ? otherRequest() : null;
  }

  /** Why a copy that had all writes at the time `currentAt` is no longer live; null if it is. */
  problem(currentAt: number): CarillonError | null {
    if (this.#isPaused || currentAt < this.#resumedAt) return unconfirmed("its program was suspended");
    if (this.now() - currentAt <= this.#ageMsMax) return null;
    return unconfirmed(`its sink or its connection is more than ${this.#ageMsMax} ms behind`);
  }

  get #isPaused(): boolean {
    return this.now() - this.#pulsedAt > pauseMsMax[this.#host];
  }
}

export function unconfirmed(why: string): CarillonError {
  const message = `Cannot confirm that the mirror is current: ${why}; it keeps waiting`;
  return new CarillonError("timeout", message, { retryable: true });
}

export function otherRequest(cause?: unknown): CarillonError {
  return new CarillonError(
    "closed",
    "Cannot continue the mirror: on Cloudflare Workers, it runs only in the request that started it; " +
      "keep it in a Durable Object, or read with kv.get(key, { maxStalenessMs })",
    { cause },
  );
}
