/** Time and timers for code that serves or sends requests. The platform implements them, or a simulator. */

export interface Timers {
  /** Monotonic milliseconds. */
  mono(): number;
  /** The wall clock, in whole milliseconds since 1970. */
  unixMs(): number;
  /** Calls back once, after about `ms`; never, for Infinity. Returns a function that cancels it. */
  after(ms: number, callback: () => void): () => void;
  /** Calls back in this tick of the event loop, after whatever is already queued. */
  soon(callback: () => void): void;
}

/** The time and randomness of a node or client. A `Runtime` is one. */
export interface Platform {
  readonly clock: Timers;
  /** 32 cryptographically secure random bits. */
  entropy(): number;
}

/** A number from 0 to 1, excluding 1. */
export function randomFraction({ entropy }: Platform): number {
  return entropy() / 2 ** 32;
}

/** 128 random bits as text, such as an idempotency key. */
export function randomId({ entropy }: Platform): string {
  return Array.from({ length: 4 }, () => entropy().toString(36)).join("-");
}

/** Calls back every `ms`, until the returned function is called. */
export function every(clock: Timers, ms: number, callback: () => void): () => void {
  const tick = (): void => {
    cancel = clock.after(ms, tick);
    callback();
  };
  let cancel = clock.after(ms, tick);
  return () => cancel();
}

export function sleep(clock: Pick<Timers, "after">, ms: number): Promise<void> {
  return new Promise((resolve) => clock.after(ms, resolve));
}

/** `setTimeout` fires immediately if its delay exceeds about 25 days. */
const timeoutMsMax = 2 ** 31 - 1;

/** The platform's `Timers.after`. */
export function later(ms: number, callback: () => void): () => void {
  let timer: ReturnType<typeof setTimeout>;
  const wait = (leftMs: number): void => {
    timer = leftMs > timeoutMsMax
      ? setTimeout(() => wait(leftMs - timeoutMsMax), timeoutMsMax)
      : setTimeout(callback, leftMs);
  };
  wait(ms);
  return () => clearTimeout(timer);
}
