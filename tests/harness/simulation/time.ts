/**
 * Virtual time that passes while a test awaits: whenever nothing else is left to do, the clock jumps to the next event.
 * It stands still during real asynchronous work, so the speed of the machine changes nothing.
 */
import fs from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import type { Millis } from "../../../core/ids.ts";
import type { Event } from "../../sim/queue.ts";
import { Loop } from "../../world/loop.ts";

type Act = (...args: unknown[]) => unknown;
type Restore = () => void;

export class VirtualTime {
  readonly loop = new Loop();
  /** The wall clock at time 0. A whole second, so that every run rounds alike. */
  readonly unixMsAtStart: number;
  readonly #monoAtStart = Math.ceil(performance.now());
  #holds = 0;
  #isScheduled = false;

  constructor(unixMs: number = Date.now()) {
    this.unixMsAtStart = Math.ceil(unixMs / 1_000) * 1_000;
    const { queue } = this.loop;
    const at = queue.at.bind(queue);
    queue.at = (time, run) => {
      this.#schedule();
      return at(time, run);
    };
    // Nothing awaits this loop, so a failure is thrown where the test runner sees it.
    this.loop.fail = (error) =>
      void queue.after(0, () => {
        throw error;
      });
  }

  get now(): Millis {
    return this.loop.queue.now;
  }

  /** Stops time until the returned function is called. */
  hold(): () => void {
    let isHeld = true;
    this.#holds++;
    return () => {
      if (isHeld) this.#holds--;
      isHeld = false;
      this.#schedule();
    };
  }

  /** Stops time until real work has ended. That work must not wait for anything that is simulated. */
  during<T>(work: Promise<T>): Promise<T> {
    return work.finally(this.hold());
  }

  /** Makes the global clocks and timers virtual, and lets files and WebCrypto stop time. */
  replaceGlobals(): Restore {
    const { queue } = this.loop;
    const timer = (repeats: boolean) => (callback: Act, ms: Millis = 0, ...args: unknown[]) =>
      new Timer(this.loop, () => callback(...args), Math.max(1, ms), repeats);
    const clear = (real: Act) => (given: unknown) => given instanceof Timer ? given.close() : real(given);
    const timeout = (ms: Millis): AbortSignal => {
      const controller = new AbortController();
      queue.after(ms, () => controller.abort(new DOMException("The operation timed out.", "TimeoutError")));
      return controller.signal;
    };
    const open = this.#holding(fs, "open");
    const restores = [
      replace(globalThis, {
        setTimeout: timer(false),
        setInterval: timer(true),
        clearTimeout: clear(clearTimeout as Act),
        clearInterval: clear(clearInterval as Act),
      }),
      replace(AbortSignal, { timeout }),
      replace(Date, { now: () => this.unixMsAtStart + Math.floor(queue.now) }),
      replace(performance, { now: () => this.#monoAtStart + queue.now }),
      this.#holdIn(crypto.subtle, Object.keys(SubtleCrypto.prototype)),
      this.#holdIn(fs, Object.keys(fs)),
      replace(fs, {
        open: async (...args: unknown[]) => {
          const handle = await open(...args) as object;
          this.#holdIn(handle, [
            "read",
            "readFile",
            "write",
            "writeFile",
            "stat",
            "sync",
            "datasync",
            "close",
          ]);
          return handle;
        },
      }),
    ];
    syncBuiltinESMExports();
    return () => {
      for (const restore of restores.toReversed()) restore();
      syncBuiltinESMExports();
    };
  }

  #holdIn(owner: object, names: readonly string[]): Restore {
    const methods = names.filter((name) => typeof Reflect.get(owner, name) === "function");
    return replace(owner, Object.fromEntries(methods.map((name) => [name, this.#holding(owner, name)])));
  }

  #holding(owner: object, name: string): Act {
    const real = Reflect.get(owner, name) as Act;
    return (...args) => {
      const result = real.apply(owner, args);
      return result instanceof Promise ? this.during(result) : result;
    };
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    setImmediate(this.#step);
  }

  /** One event for each turn of the real event loop, which `expect().rejects` runs while it blocks its caller. */
  readonly #step = (): void => {
    this.#isScheduled = false;
    if (this.#holds > 0 || this.loop.queue.size === 0) return;
    this.#schedule();
    this.loop.queue.step(Infinity);
  };
}

/** Sets properties until the returned function is called. */
export function replace(owner: object, values: object): Restore {
  const before = Object.keys(values).map((name) => [name, Reflect.get(owner, name)]);
  Object.assign(owner, values);
  return () => void Object.assign(owner, Object.fromEntries(before));
}

/** What `setTimeout` and `setInterval` return. */
class Timer {
  readonly #loop: Loop;
  #event: Event | null = null;

  constructor(loop: Loop, callback: () => void, ms: Millis, repeats: boolean) {
    this.#loop = loop;
    const fire = (): void => {
      if (repeats) this.#event = loop.queue.after(ms, fire);
      callback();
    };
    this.#event = loop.queue.after(ms, fire);
  }

  close(): void {
    this.#loop.queue.cancel(this.#event);
  }

  ref(): this {
    return this;
  }

  unref(): this {
    return this;
  }
}
