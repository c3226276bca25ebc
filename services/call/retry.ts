/** Which failures may pass, and how long to pause before the next attempt (docs/design/calls.md#retries). */
import { CarillonError, type ErrorCode } from "../../core/errors.ts";
import { type After, sleep } from "./activities.ts";

export interface RetryPolicy {
  /** The longest first pause. It doubles with each attempt, up to `lastMs`. */
  readonly firstMs: number;
  readonly lastMs: number;
  /** Pauses at least for an error's `retryAfterMs`. */
  readonly honoursRetryAfter?: true;
  /** Codes that are temporary for this kind of caller, although the error does not say so. */
  readonly also?: readonly ErrorCode[];
  /** Codes that are final for it. */
  readonly except?: readonly ErrorCode[];
}

export const policies = {
  /** A client's call, once it has tried every node. */
  call: { firstMs: 20, lastMs: 500 },
  /** A client's stream. A stopping node ends it with `closed`, and another can resume it. */
  stream: { firstMs: 50, lastMs: 2_000, honoursRetryAfter: true, also: ["closed", "joining"] },
  worker: { firstMs: 50, lastMs: 2_000, also: ["closed", "joining"] },
  /** Nothing restarts the worker of `Log.work`, so it also outlasts the faults of a node or a proxy. */
  jobs: { firstMs: 50, lastMs: 2_000, also: ["closed", "joining", "internal", "corrupt"] },
  /** Nobody waits for a mirror's error, so it also outlasts the faults of a node or a proxy. */
  mirror: {
    firstMs: 100,
    lastMs: 5_000,
    honoursRetryAfter: true,
    also: ["joining", "internal", "corrupt", "not-found"],
    except: ["compacted"],
  },
  stateMachine: { firstMs: 25, lastMs: 2_000, honoursRetryAfter: true },
  /** A command that an operator waits for, such as a restore. Only the operator can make room. */
  command: { firstMs: 100, lastMs: 3_000, honoursRetryAfter: true, except: ["disk-full"] },
  /** A node's read or stream, which another replica can continue. */
  replica: { firstMs: 10, lastMs: 500, also: ["closed", "joining"] },
  /** A call of an etcd or Deno KV client, which must change to another node when this one stops. */
  adapter: { firstMs: 50, lastMs: 1_000, also: ["joining"], except: ["closed", "draining"] },
  /** Writers that have collided. */
  conflict: { firstMs: 2, lastMs: 200 },
  /** A comparison of all groups in the background. */
  check: { firstMs: 500, lastMs: 30_000 },
  link: { firstMs: 20, lastMs: 1_000 },
} as const satisfies Record<string, RetryPolicy>;

/** Such an error is not `retryable` if it may have been applied, but an idempotent request can be repeated. */
const ofOutage: readonly ErrorCode[] = [
  "overloaded",
  "no-quorum",
  "draining",
  "disk-full",
  "timeout",
  "behind",
  "unreachable",
];

/** Whether the same request may succeed later. Whether it is safe to repeat is for the caller to know. */
export function isTemporary(error: unknown, policy?: RetryPolicy): error is CarillonError {
  if (!(error instanceof CarillonError)) return false;
  const { code, retryable } = error;
  if (code === "cancelled" || policy?.except?.includes(code)) return false;
  return retryable || ofOutage.includes(code) || policy?.also?.includes(code) === true;
}

/** The timers and randomness of a node or client. A `Runtime` is one. */
export interface RetryHost {
  readonly clock: { readonly after: After };
  /** 32 random bits. */
  readonly entropy: () => number;
}

/** The pause that follows `earlier` others. Half of it is random, so that the callers of a failed node do not return together. */
export function backoffMs({ firstMs, lastMs }: RetryPolicy, earlier: number, randomBits: number): number {
  return Math.min(firstMs * 2 ** earlier, lastMs) * (0.5 + randomBits / 2 ** 33);
}

/** For a loop that `retry` does not fit, such as a stream that has worked for a while before it fails again. */
export class Backoff {
  readonly #host: RetryHost;
  readonly #policy: RetryPolicy;
  #pauses = 0;

  constructor(host: RetryHost, policy: RetryPolicy) {
    this.#host = host;
    this.#policy = policy;
  }

  reset(): void {
    this.#pauses = 0;
  }

  nextMs(error?: CarillonError): number {
    const ms = backoffMs(this.#policy, this.#pauses++, this.#host.entropy());
    const askedMs = this.#policy.honoursRetryAfter ? error?.retryAfterMs ?? 0 : 0;
    // A node asks all its callers for the same time, so the jitter is added to it.
    return ms >= askedMs ? ms : askedMs + ms / 2;
  }

  /** Ends early if the signal aborts. */
  pause(error: CarillonError | undefined, signal: AbortSignal): Promise<void> {
    return sleep(this.#host.clock.after, this.nextMs(error), signal);
  }
}

export interface RetryOptions {
  /** Ends a pause early. `work` is then called once more, and its error is thrown. */
  readonly signal?: AbortSignal | undefined;
  /** Asked after each temporary error. `pausedMs` is the total of the pauses, with the one that would follow. */
  readonly givesUp?: ((error: CarillonError, pausedMs: number) => boolean) | undefined;
  /** Called before each pause. */
  readonly onError?: ((error: CarillonError) => void) | undefined;
}

/** Repeats `work`, which must be idempotent, while it fails with a temporary error. */
export async function retry<T>(
  host: RetryHost,
  policy: RetryPolicy,
  work: () => Promise<T>,
  { signal, givesUp, onError }: RetryOptions = {},
): Promise<T> {
  const backoff = new Backoff(host, policy);
  for (let pausedMs = 0;;) {
    try {
      return await work();
    } catch (error) {
      if (!isTemporary(error, policy) || signal?.aborted) throw error;
      const ms = backoff.nextMs(error);
      pausedMs += ms;
      if (givesUp?.(error, pausedMs)) throw error;
      onError?.(error);
      await sleep(host.clock.after, ms, signal ?? new AbortController().signal);
    }
  }
}
