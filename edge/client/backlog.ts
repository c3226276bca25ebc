/** The calls that wait because the client has reached its limit of calls in flight, oldest first. */
import { inFlightMax } from "./throttle.ts";

/** A shorter observation says little about the rate. */
const observedMsMin = 500;
/** Older observations lose half their weight after this long. */
const observedMsMax = 2_000;

export class Backlog<T> {
  #calls: (T | undefined)[] = [];
  #head = 0;
  /** How many calls have left the queue since this time. It has not been empty meanwhile. */
  #since = 0;
  #taken = 0;

  get length(): number {
    return this.#calls.length - this.#head;
  }

  get oldest(): T | undefined {
    return this.#calls[this.#head];
  }

  push(call: T, now: number): void {
    if (this.length === 0) [this.#since, this.#taken] = [now, 0];
    this.#calls.push(call);
  }

  /** For a call that has had its turn, and was refused. */
  unshift(call: T, now: number): void {
    if (this.length === 0) this.push(call, now);
    else if (this.#head > 0) this.#calls[--this.#head] = call;
    else this.#calls.unshift(call);
  }

  shift(): T {
    const call = this.#calls[this.#head]!;
    this.#calls[this.#head++] = undefined;
    this.#taken++;
    if (this.#head * 2 >= this.#calls.length) [this.#calls, this.#head] = [this.#calls.slice(this.#head), 0];
    return call;
  }

  /**
   * Whether a new call would probably wait for more than half of its timeout. Never for a burst, whose calls arrive
   * before a rate is known. `perMsMin`: the rate at which the queue is certain to move. `waitedMs`: by the oldest call.
   */
  isTooLong(timeoutMs: number, now: number, perMsMin: number, waitedMs: number = 0): boolean {
    // A saturated node responds in bursts, between which the rate seems too low. Only a flood is refused on that guess.
    if (this.length <= inFlightMax && waitedMs < timeoutMs / 2) return false;
    const observedMs = now - this.#since;
    if (this.#taken === 0 || this.length === 0 || observedMs < Math.min(observedMsMin, timeoutMs / 4)) {
      return false;
    }
    const perMs = Math.max(this.#taken / observedMs, perMsMin);
    if (observedMs > observedMsMax) [this.#since, this.#taken] = [now - observedMs / 2, this.#taken / 2];
    return this.length > perMs * timeoutMs / 2;
  }
}
