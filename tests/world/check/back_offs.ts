/**
 * The real client repeats a call that an overloaded node has refused, after the `retryAfterMs` of that refusal. Its caller sees
 * only a late success. This records those refusals, so that the oracle of errors can judge them in place of the delay.
 */
import type { CarillonError } from "../../../core/errors.ts";
import type { Millis } from "../../../core/ids.ts";
import { Attempts } from "../../../edge/client/attempts.ts";

export interface BackOff {
  readonly refusal: CarillonError;
  readonly from: Millis;
  readonly waitMs: Millis;
}

/** Only one run is in progress in a process. */
let current: BackOffs | null = null;

const { failed, succeeded } = Attempts.prototype;
Attempts.prototype.failed = function (error, ...rest) {
  const next = failed.call(this, error, ...rest);
  if (error.code === "overloaded" && typeof next === "number" && next >= (error.retryAfterMs ?? Infinity)) {
    current?.add(this, error, next);
  }
  return next;
};
Attempts.prototype.succeeded = function () {
  succeeded.call(this);
  current?.succeeded(this);
};

export class BackOffs {
  readonly #now: () => Millis;
  readonly #ofCall = new WeakMap<Attempts, BackOff[]>();
  /** The calls that have succeeded after back-offs, by the time of their success. */
  readonly #successes = new Map<Millis, (readonly BackOff[])[]>();

  constructor(now: () => Millis) {
    this.#now = now;
    current = this;
  }

  add(call: Attempts, refusal: CarillonError, waitMs: Millis): void {
    this.#ofCall.set(call, [...this.#ofCall.get(call) ?? [], { refusal, from: this.#now(), waitMs }]);
  }

  succeeded(call: Attempts): void {
    const [backOffs, now] = [this.#ofCall.get(call), this.#now()];
    if (backOffs !== undefined) this.#successes.set(now, [...this.#successes.get(now) ?? [], backOffs]);
  }

  /** The back-offs of a call that succeeds now. Its times identify it, so the calls of one batch may give several candidates. */
  ofSuccess(calledAt: Millis): (readonly BackOff[])[] {
    return (this.#successes.get(this.#now()) ?? []).filter(([first]) => first!.from >= calledAt);
  }
}
