/** The error of a client that cannot send a call in time. An error costs more than a call, and such a client refuses many. */
import type { CarillonError } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";
import type { Timers } from "../util/timer.ts";
import { type Pending, pollMs } from "./pending.ts";

export class Busy {
  readonly #clock: Timers;
  readonly #pending: ReadonlySet<Pending>;
  readonly #refused: Pending["reject"][] = [];
  #last: { readonly error: CarillonError; readonly until: number } | null = null;

  constructor(clock: Timers, pending: ReadonlySet<Pending>) {
    this.#clock = clock;
    this.#pending = pending;
  }

  /** Waits until the caller has a handler: on Node, rejecting a promise without one costs more than the rest of the call. */
  refuse(reject: Pending["reject"]): void {
    if (this.#refused.push(reject) > 1) return;
    queueMicrotask(() => {
      const error = this.error(this.#clock.mono());
      for (const reject of this.#refused.splice(0)) reject(error);
    });
  }

  error(now: number): CarillonError {
    if (this.#last === null || now > this.#last.until) {
      const error = errorFrom("overloaded", {
        kind: "client-busy",
        action: "send this request in time",
        text: `${this.#pending.size} calls of this client are waiting for the cluster`,
        remark: "; nothing was sent, so reduce the load, or retry later",
      }, { retryable: true, retryAfterMs: 1_000 });
      this.#last = { error, until: now + pollMs };
    }
    return this.#last.error;
  }
}
