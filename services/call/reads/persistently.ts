/** Repeats a read on behalf of a stream, which waits through outages. */
import type { CarillonError } from "../../../core/errors.ts";
import type { Context } from "../context.ts";
import { policies, retry } from "../retry.ts";

/** `endures` selects among the temporary errors. */
export function persistently<T>(
  { platform, requests }: Context,
  signal: AbortSignal,
  read: () => Promise<T>,
  endures: (error: CarillonError) => boolean = () => true,
): Promise<T> {
  return retry(platform, policies.replica, read, {
    signal,
    givesUp: (error) => !endures(error) || requests.closed,
  });
}
