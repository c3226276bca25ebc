/**
 * The real client repeats a call that an overloaded node has refused, after the `retryAfterMs` of that refusal. Its caller sees
 * only a late success. This records those refusals, so that the oracle of errors can judge them in place of the delay.
 */
import type { CarillonError } from "../../../core/errors.ts";
import type { Millis } from "../../../core/ids.ts";
import { Attempts } from "../../../edge/client/attempts.ts";

interface BackOff {
  readonly refusal: CarillonError;
  readonly from: Millis;
  readonly until: Millis;
}

/** Only one run is in progress in a process. */
let onBackOff: (refusal: CarillonError, waitMs: Millis) => void = () => {};

const { failed } = Attempts.prototype;
Attempts.prototype.failed = function (error, ...rest) {
  const next = failed.call(this, error, ...rest);
  if (error.code === "overloaded" && typeof next === "number" && next >= (error.retryAfterMs ?? Infinity)) {
    onBackOff(error, next);
  }
  return next;
};

export class BackOffs {
  readonly #now: () => Millis;
  readonly #all: BackOff[] = [];

  constructor(now: () => Millis) {
    this.#now = now;
    onBackOff = (refusal, waitMs) => this.#all.push({ refusal, from: now(), until: now() + waitMs });
  }

  /** The refusals whose whole wait lies within a call that ends now. Callers share clients, so it may have been another call's. */
  since(calledAt: Millis): CarillonError[] {
    return this.#all.filter(({ from, until }) => from >= calledAt && until <= this.#now()).map((
      { refusal },
    ) => refusal);
  }
}
