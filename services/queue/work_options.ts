/** Validates the arguments of `Log.work`. */
import { CarillonError } from "../../core/errors.ts";
import type { ConsumeOptions, WorkOptions } from "../api.ts";
import { durationMsMax } from "../call/arguments/duration.ts";
import { parseCount } from "../call/arguments/parse.ts";
import type { RetryPolicy } from "../call/retry.ts";
import { parseDelay, parseLease, recordsMax, triesDefault, wholeMs } from "./times.ts";

export const backoffDefault: RetryPolicy = { firstMs: 1_000, lastMs: 300_000 };
const concurrencyMax = 10_000;

export interface WorkSettings {
  /** `maxTries` is Infinity if it is unlimited. */
  readonly taking: ConsumeOptions & { readonly leaseMs: number; readonly maxTries: number };
  readonly concurrency: number;
  readonly limit: number;
  /** Infinity if it is unlimited. */
  readonly timeLimitMs: number;
  readonly backoff: RetryPolicy;
}

/** Throws `bad-request` or `too-large`. */
export function parseWork(handler: unknown, options: WorkOptions): WorkSettings {
  const { concurrency, backoff = {}, limit = Infinity, leaseMs, maxTries, failures, signal } = options;
  const { timeLimitMs = Infinity } = options;
  if (typeof handler !== "function") {
    refuse("the handler must be a function, as in log.work(consumer, handler)");
  }
  if (signal !== undefined && typeof signal?.aborted !== "boolean") refuse("signal must be an AbortSignal");
  const { firstMs = backoffDefault.firstMs, maxMs = Math.max(firstMs, backoffDefault.lastMs), ...rest } =
    backoff ?? {};
  if (typeof backoff !== "object" || Object.keys(rest).length > 0) {
    refuse("backoff must be { firstMs, maxMs }");
  }
  return {
    taking: {
      batch: recordsMax,
      leaseMs: parseLease(leaseMs),
      maxTries: maxTries === 0 || maxTries === Infinity
        ? Infinity
        : parseCount(maxTries, triesDefault, 65_534, "maxTries"),
      ...failures !== undefined && { failures },
    },
    concurrency: parseCount(concurrency, 1, concurrencyMax, "concurrency"),
    limit: limit === Infinity ? limit : parseCount(limit, 1, Number.MAX_SAFE_INTEGER, "limit"),
    timeLimitMs: timeLimitMs === Infinity
      ? timeLimitMs
      : parseCount(wholeMs(timeLimitMs), 0, durationMsMax, "timeLimitMs"),
    backoff: { firstMs: parseDelay(firstMs, "backoff.firstMs"), lastMs: parseDelay(maxMs, "backoff.maxMs") },
  };
}

function refuse(why: string): never {
  throw new CarillonError("bad-request", `Cannot start a worker: ${why}`);
}
