/**
 * Fits a call that consists of several requests into its credential's rate. If it failed with its first refused request,
 * every retry would spend the allowance on the same requests, and fail again.
 */
import { CarillonError, factsWithoutReason } from "../../../core/errors.ts";
import type { CallOptions } from "../../api.ts";
import { defaultServiceLimits } from "../../limits.ts";

/** A client's transport is one. */
export interface Pausing {
  readonly clock: { mono(): number };
  /** Resolves early if the signal aborts. */
  pause(ms: number, signal: AbortSignal | undefined): Promise<void>;
}

/** The rest of the timeout is left for the last request. */
const waitingShare = 0.9;

/** For one call, whose timeout begins now. */
export class RatePacer {
  readonly #pausing: Pausing;
  readonly #beganAt: number;
  #requests = 0;
  /** When the last waiting request is due. */
  #lastAt = -Infinity;
  /** Set once the call is out of time, so that its waiting requests use no allowance. */
  #failure: CarillonError | null = null;

  constructor(pausing: Pausing) {
    this.#pausing = pausing;
    this.#beganAt = pausing.clock.mono();
  }

  /** `options`: those of the call. Throws `too-large` if its requests do not fit into its timeout. */
  async run<Options extends CallOptions | undefined, T>(
    options: Options,
    request: (options: Options) => Promise<T>,
  ): Promise<T> {
    const { clock } = this.#pausing;
    const timeoutMs = Number(options?.timeoutMs ?? defaultServiceLimits.timeoutMs);
    this.#requests++;
    for (;;) {
      try {
        return await request(options);
      } catch (error) {
        if (!isOverQuota(error)) throw error;
        this.#lastAt = Math.max(this.#lastAt, clock.mono()) + (error.retryAfterMs ?? 1_000);
        if (this.#lastAt > this.#beganAt + timeoutMs * waitingShare) {
          throw this.#failure ??= this.#outOfTime(error, timeoutMs);
        }
      }
      await this.#pausing.pause(this.#lastAt - clock.mono(), options?.signal);
      if (this.#failure !== null) throw this.#failure;
      options = { ...options, timeoutMs: Math.max(1, Math.floor(this.#beganAt + timeoutMs - clock.mono())) };
    }
  }

  #outOfTime(refusal: CarillonError, timeoutMs: number): CarillonError {
    const { credential, limit } = refusal.facts;
    // Other calls have used the allowance, so a retry may succeed.
    if (this.#requests <= Number(limit)) return refusal;
    return new CarillonError(
      "too-large",
      `Cannot make the ${this.#requests} requests of this call within ${timeoutMs} ms: credential "${credential}" is limited ` +
        `to ${limit} requests per second; ask for fewer keys, use a scan, or raise timeoutMs`,
      { facts: factsWithoutReason(refusal), cause: refusal },
    );
  }
}

/** Whether a limit of the caller's credential has refused the request, which then had no effect. */
export function isOverQuota(error: unknown): error is CarillonError {
  return error instanceof CarillonError && error.code === "overloaded" && error.outcome === "none" &&
    error.facts["credential"] !== undefined;
}
