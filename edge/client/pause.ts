/** A pause between the attempts of a call. */
import type { Timers } from "../timer.ts";

/** Resolves after `ms`, or as soon as the signal is aborted. */
export function pause(clock: Timers, ms: number, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve) => {
    const end = (): void => {
      cancel();
      signal?.removeEventListener("abort", end);
      resolve();
    };
    const cancel = clock.after(ms, end);
    signal?.addEventListener("abort", end);
    if (signal?.aborted) end();
  });
}
