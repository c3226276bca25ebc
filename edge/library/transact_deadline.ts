/**
 * The timeout and the signal of one call of `transact`, which cover its requests, its pauses and its function.
 *
 * JavaScript cannot interrupt a function, so at the deadline the call abandons it. Its later writes are discarded without an
 * exception, which could end the process if they are made in a callback.
 */
import type { CarillonError } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";
import type * as api from "../../services/api.ts";
import { checkDuration } from "../../services/call/arguments/duration.ts";
import { RatePacer } from "../../services/call/pacing/rate_pacer.ts";
import { defaultServiceLimits as limits } from "../../services/limits.ts";
import type { Timers } from "../util/timer.ts";

/** Three times that of one call, which leaves time to learn the outcome of a commit that has timed out. */
const defaultTimeoutMs = 30_000;

export class Deadline {
  readonly #clock: Timers;
  readonly #options: api.CallOptions;
  readonly #timeoutMs: number;
  readonly #endsAt: number;
  readonly #pacer: RatePacer;

  constructor(clock: Timers, options: api.CallOptions) {
    this.#clock = clock;
    this.#options = options;
    this.#timeoutMs = checkDuration(options.timeoutMs ?? defaultTimeoutMs, "timeoutMs", { minMs: 1 });
    this.#endsAt = clock.mono() + this.#timeoutMs;
    this.#pacer = new RatePacer({ clock, pause: async (ms) => void await this.pause(ms) });
  }

  get isStrict(): boolean {
    return Boolean(this.#options.strict);
  }

  /** Waits for the function's result. Once the call is over, it waits only for `lastChance`, and then throws. */
  async limit<T>(result: T | Promise<T>, lastChance: () => Promise<void>): Promise<T> {
    let cancel = (): void => {};
    const over = new Promise<void>((resolve) => {
      cancel = this.#afterOrAbort(Math.max(0, this.#endsAt - this.#clock.mono()), resolve);
    }).then(lastChance).then((): never => {
      this.checkSignal();
      throw errorFrom("timeout", {
        action: `finish a transaction within ${this.#timeoutMs} ms`,
        text: "its function has not returned",
        remark: `; ${notApplied}`,
      }, { retryable: true });
    });
    try {
      return await Promise.race([result, over]);
    } finally {
      cancel();
    }
  }

  /** Repeats a request that exceeds the credential's rate. */
  paced<T>(request: () => Promise<T>): Promise<T> {
    return this.#pacer.run({ timeoutMs: this.#timeoutMs }, request);
  }

  forRead(): api.CallOptions {
    const { signal } = this.#options;
    const leftMs = Math.ceil(this.#endsAt - this.#clock.mono());
    if (leftMs > 0) return { timeoutMs: Math.min(leftMs, limits.timeoutMs), ...signal && { signal } };
    throw errorFrom("timeout", {
      text: `Cannot finish a transaction within ${this.#timeoutMs} ms`,
      remark: `; ${notApplied}`,
    }, { retryable: true });
  }

  forCommit(): api.CallOptions {
    return { ...this.forRead(), ...this.isStrict && { strict: true } };
  }

  /** Resolves to whether the call may continue. It does not wait if no time would be left. */
  async pause(ms: number): Promise<boolean> {
    const { signal } = this.#options;
    if (this.#clock.mono() + ms >= this.#endsAt || signal?.aborted) return false;
    await new Promise<void>((resolve) => this.#afterOrAbort(ms, resolve));
    return this.#clock.mono() < this.#endsAt && !signal?.aborted;
  }

  checkSignal(): void {
    if (this.#options.signal?.aborted) throw cancelled();
  }

  gaveUp(tries: number, conflict: string): CarillonError {
    if (this.#options.signal?.aborted) return cancelled();
    return errorFrom("timeout", {
      action: `commit a transaction within ${this.#timeoutMs} ms`,
      text: `each of its ${tries} runs met a conflict, the last on ${conflict}`,
      remark: `; ${notApplied}. Try again, or use increment, which does not conflict`,
    }, { retryable: true, facts: { tries } });
  }

  /** Returns a cancel function. */
  #afterOrAbort(ms: number, callback: () => void): () => void {
    const { signal } = this.#options;
    const cancel = (): void => {
      cancelTimer();
      signal?.removeEventListener("abort", end);
    };
    const end = (): void => {
      cancel();
      callback();
    };
    const cancelTimer = this.#clock.after(ms, end);
    if (signal?.aborted) end();
    else signal?.addEventListener("abort", end);
    return cancel;
  }
}

/** True even if the function has written through another handle, which cannot always be detected. */
const notApplied = "its own writes were not applied, but any that its function made without tx remain";

function cancelled(): CarillonError {
  return errorFrom("cancelled", {
    action: "finish a transaction",
    text: "it was cancelled",
    remark: `; ${notApplied}`,
  });
}
