/** How long a restore retries. It loads a cluster more than ordinary clients do, so it must expect to be throttled. */
import { policies, retry } from "../../../services/call/retry.ts";
import { globalPlatform } from "../../requests/platform.ts";
import type { Platform } from "../../util/timer.ts";

/** A cluster that accepts nothing for this long needs an operator. */
const retryWithinMs = 60_000;

export type Retry = <T>(work: () => Promise<T>) => Promise<T>;

export function retriesOn(platform: Platform): Retry {
  return (work) => withRetries(work, retryWithinMs, platform);
}

export function withRetries<T>(
  work: () => Promise<T>,
  withinMs: number = retryWithinMs,
  platform: Platform = globalPlatform,
): Promise<T> {
  const until = platform.clock.mono() + withinMs;
  return retry(platform, policies.command, work, {
    givesUp: ({ retryAfterMs = 0 }) => platform.clock.mono() + retryAfterMs > until,
  });
}
