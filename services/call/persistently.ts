/** Repeats a read on behalf of a stream, which waits through outages. */
import type { CarillonError } from "../../core/errors.ts";
import { sleep } from "./activities.ts";
import type { Context } from "./context.ts";
import { isTransient } from "./peers/peers.ts";

const retryMs = 250;

/** `endures` selects among the transient errors. */
export async function persistently<T>(
  { after, requests }: Context,
  signal: AbortSignal,
  read: () => Promise<T>,
  endures: (error: CarillonError) => boolean = () => true,
): Promise<T> {
  for (;;) {
    try {
      return await read();
    } catch (error) {
      if (!isTransient(error) || !endures(error) || requests.closed || signal.aborted) throw error;
      await sleep(after, retryMs, signal);
    }
  }
}
