/** Stops a rollout between two calls of its driver, so that it can release its lock and change nothing afterwards. */
import { CarillonError } from "../../../core/errors.ts";
import { sleep, type Timers } from "../../util/timer.ts";
import type { Driver } from "./driver.ts";

/** How long calls in flight may still take. Supervisors commonly kill ten seconds after SIGTERM. */
const graceMs = 5_000;

export class Interruption {
  #error: CarillonError | null = null;
  #inFlight = 0;

  /** The same driver, but it begins nothing after `stop`. */
  guarding(driver: Driver): Driver {
    return new Proxy(driver, {
      get: (target, name): unknown => {
        const member: unknown = Reflect.get(target, name);
        if (typeof member !== "function") return member;
        return (...args: unknown[]): unknown => this.guard(() => member.apply(target, args));
      },
    });
  }

  guard<T>(call: () => T): T {
    if (this.#error !== null) throw this.#error;
    const result = call();
    if (!(result instanceof Promise)) return result;
    this.#inFlight++;
    return result.finally(() => this.#inFlight--) as T;
  }

  get isStopped(): boolean {
    return this.#error !== null;
  }

  /** Throws `cancelled` once the calls in flight have ended. */
  async stop(clock: Pick<Timers, "mono" | "after">): Promise<never> {
    this.#error ??= new CarillonError("cancelled", "Cannot finish the rollout: it was interrupted");
    const end = clock.mono() + graceMs;
    while (this.#inFlight > 0 && clock.mono() < end) await sleep(clock, 50);
    throw this.#error;
  }
}
