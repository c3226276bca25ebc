/** A user's process that can be killed between any two of its steps, as `kill -9` would. */
import type { Logs } from "../../edge/state_machine/api.ts";
import type { Platform } from "../../edge/util/timer.ts";

const never = (): Promise<never> => new Promise(() => {});

export class Mortal {
  isAlive = true;
  /** A step is a request, a response, or a call of `step`. It dies when none is left. */
  stepsLeft: number;
  readonly died: Promise<void>;
  /** Once it is dead, its timers do not fire. */
  readonly platform: Platform;
  #onDeath!: () => void;

  constructor({ clock, entropy }: Platform, steps: number = Infinity) {
    this.stepsLeft = steps;
    this.died = new Promise((resolve) => this.#onDeath = resolve);
    const ifAlive = (callback: () => void) => (): void => this.isAlive ? callback() : undefined;
    this.platform = {
      entropy,
      clock: {
        mono: () => clock.mono(),
        unixMs: () => clock.unixMs(),
        after: (ms, callback) => clock.after(ms, ifAlive(callback)),
        soon: (callback) => clock.soon(ifAlive(callback)),
      },
    };
  }

  readonly kill = (): void => {
    this.isAlive = false;
    this.#onDeath();
  };

  /** Whether the process lives to take this step. */
  step(): boolean {
    if (this.stepsLeft-- <= 0) this.kill();
    return this.isAlive;
  }

  /** Requests that are in flight at its death still arrive, and their responses are lost. */
  connect(carillon: Logs): Logs {
    const request = <T>(send: () => Promise<T>): Promise<T> =>
      !this.step() ? never() : send().then(
        (value) => this.step() ? value : never(),
        (error) => this.step() ? Promise.reject(error) : never(),
      );
    return intercepted(carillon, request);
  }
}

/** Passes each request of a state machine through `request`. */
export function intercepted(carillon: Logs, request: <T>(send: () => Promise<T>) => Promise<T>): Logs {
  return {
    log: (name) =>
      new Proxy(carillon.log(name), {
        get(log, method) {
          const member = Reflect.get(log, method);
          if (typeof member !== "function") return member;
          return (...args: unknown[]) => request(() => member.apply(log, args));
        },
      }),
    txn() {
      const txn = carillon.txn();
      const commit = txn.commit.bind(txn);
      txn.commit = (options) => request(() => commit(options));
      return txn;
    },
  };
}
