/** A machine whose clocks are as wrong as read leases allow, and whose process can be frozen. */
import type { Micros, Millis, Now } from "../../../core/ids.ts";
import { type Clock, type Runtime, unixMillis } from "../../../edge/runtime.ts";
import { wallStart } from "../../sim/clocks.ts";
import type { Prng } from "../../sim/prng.ts";
import type { EventQueue } from "../../sim/queue.ts";

/** What the manual allows. It is not imported, so that a product that allows less fails. */
const drift = 0.1;

export class Machine {
  /** Its monotonic clock stands still in a pause. Its wall clock is then never set back, since one of them must run. */
  readonly suspends: boolean;
  readonly #queue: EventQueue;
  readonly #rate: number;
  readonly #wallRate: number;
  #wallOffset: Micros;
  #monoOffset: Millis = 0;
  #pausedAt: Millis | null = null;
  readonly #postponed: (() => void)[] = [];

  constructor(queue: EventQueue, prng: Prng) {
    this.#queue = queue;
    this.suspends = prng.chance(0.3);
    const rate = (): number => 1 + drift * prng.pick([-1, -1, 0, 1, 1, prng.range(-1, 1)]);
    this.#rate = rate();
    this.#wallRate = prng.chance(0.7) ? this.#rate : rate();
    this.#wallOffset = Math.round(prng.range(-1, 1) * prng.pick([0, 50_000, 400_000]));
  }

  now(): Now {
    const { now } = this.#queue;
    const wall = wallStart + this.#wallOffset + Math.floor(now * 1_000 * this.#wallRate);
    return { mono: now * this.#rate + this.#monoOffset, wall };
  }

  step(byMs: Millis): void {
    this.#wallOffset += Math.round((this.suspends ? Math.abs(byMs) : byMs) * 1_000);
  }

  pause(ms: Millis): void {
    if (this.#pausedAt !== null) return;
    this.#pausedAt = this.#queue.now;
    this.#queue.after(ms, () => {
      if (this.suspends) this.#monoOffset -= ms * this.#rate;
      this.#pausedAt = null;
      for (const act of this.#postponed.splice(0)) this.#queue.after(0, () => this.run(act));
    });
  }

  /** Now, or after the pause. */
  run(act: () => void): void {
    if (this.#pausedAt === null) act();
    else this.#postponed.push(act);
  }

  /** The clock of a process. Its timers end with it. */
  clock(process: { readonly isAlive: boolean }, tickMs: Millis): Runtime["clock"] {
    const queue = this.#queue;
    const mono = (): Millis => queue.now * this.#rate + this.#monoOffset;
    const wakeAt: Clock["wakeAt"] = (at, callback) => {
      if (at === Infinity) return () => {};
      let isWanted = true;
      const set = () => queue.after(Math.max(0, at - mono()) / this.#rate + 0.01, () => this.run(ring));
      const ring = (): void => {
        if (!isWanted || !process.isAlive) return;
        if (mono() < at) event = set();
        else callback();
      };
      let event = set();
      return () => {
        isWanted = false;
        queue.cancel(event);
      };
    };
    return {
      now: () => this.now(),
      mono,
      unixMs: () => Math.floor(unixMillis(this.now().wall)),
      after: (ms, callback) => wakeAt(mono() + ms, callback),
      wakeAt,
      soon: (callback) => void queue.after(tickMs, () => this.run(() => process.isAlive && callback())),
    };
  }
}
