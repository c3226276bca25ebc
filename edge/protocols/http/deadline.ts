/**
 * The remainder of a request's timeout. One that the client has set includes the upload, and the default follows it.
 * Once it has expired, no work is started, because the client no longer waits.
 *
 * Deno KV cannot send a timeout, so the default one restarts whenever a body advances. A minimum upload rate would not work:
 * any figure is too high once enough uploads share a connection. Admission control bounds their memory instead.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { CallOptions } from "../../../services/api.ts";
import type { HttpLimits } from "./limits.ts";
import { admittedOf } from "./sessions.ts";

/**
 * Whether the full timeout is used, so that calls with the same one share a timer. Timers may be late by a sixteenth anyway,
 * but the deadline of a write allows only a fixed time.
 */
export function isNegligible(spentMs: number, timeoutMs: number): boolean {
  return spentMs < Math.min(timeoutMs / 16, 250);
}

/** The options with the remaining time. Throws `timeout` with outcome `none` if there is none. */
export function withinDeadline<T extends CallOptions>(request: Request, options: T, limits: HttpLimits): T {
  const timeoutMs = options.timeoutMs ?? limits.timeoutMs;
  const left = leftMs(request, timeoutMs);
  return isNegligible(timeoutMs - left, timeoutMs) ? options : { ...options, timeoutMs: left };
}

/** At least one millisecond. Throws `timeout` if none is left. */
export function leftMs(
  request: Request,
  timeoutMs: number,
  spentMs: number = admittedOf(request)?.spentMs() ?? 0,
): number {
  const left = Math.floor(timeoutMs - spentMs);
  if (left >= 1) return left;
  const message = `Cannot begin this request: its timeout of ${timeoutMs} ms has expired`;
  throw new CarillonError("timeout", message, { retryable: true });
}
