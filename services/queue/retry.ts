/** Retries a worker's requests with exponential back-off for as long as an outage lasts. */
import { CarillonError } from "../../core/errors.ts";
import { type Activities, type After, sleep } from "../call/activities.ts";

/** The initial back-off. It doubles each time, up to `pauseMsMax`. */
const pauseMs = 50;
const pauseMsMax = 2_000;
const transient: readonly string[] = ["unreachable", "draining", "joining", "timeout", "closed"];

/** What a worker needs from its embedded node or client. */
export interface WorkerHost {
  readonly after: After;
  readonly activities: Activities;
  /** The program has closed it. This is permanent, unlike the shutdown of a remote node. */
  readonly isClosed: boolean;
}

export interface RetryOptions {
  /** Ends the back-off early. `work` is called once more, and its error is then thrown. */
  readonly signal: AbortSignal;
  /** Called after each error, with the total back-off so far. */
  readonly givesUp?: (pausedMs: number) => boolean;
  readonly onError?: ((error: CarillonError) => void) | undefined;
}

export function isTransient(error: unknown): error is CarillonError {
  return error instanceof CarillonError && (error.retryable || transient.includes(error.code));
}

/** The queue works, but its dead-letter log cannot be created now. That must not block the other jobs. */
export function awaitsDeadLetterLog(error: unknown): error is CarillonError {
  return error instanceof CarillonError && error.code === "no-quorum" &&
    error.facts["failures"] !== undefined;
}

export async function retrying<T>(
  host: WorkerHost,
  { signal, givesUp, onError }: RetryOptions,
  work: () => Promise<T>,
): Promise<T> {
  let pausedMs = 0;
  for (let nextMs = pauseMs;; nextMs = Math.min(2 * nextMs, pauseMsMax)) {
    try {
      return await work();
    } catch (error) {
      if (!isTransient(error) || signal.aborted || host.isClosed || givesUp?.(pausedMs)) throw error;
      onError?.(error);
    }
    pausedMs += nextMs;
    await sleep(host.after, nextMs, signal);
  }
}
