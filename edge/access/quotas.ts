/** The rate and stream limits of credentials at this node. Each subject of an issuer has its own. */
import { CarillonError } from "../../core/errors.ts";
import { Bucket } from "../network/link/bucket.ts";
import type { CredentialStore } from "../security/credentials/store.ts";
import type { Timers } from "../util/timer.ts";
import type { Caller } from "./caller.ts";

/** Beyond this, the oldest bucket is evicted, which lets its caller burst once more. */
export const rateBucketsMax = 50_000;

/** Since the process started. */
export interface CredentialUsage {
  requests: number;
  /** Requests that were refused for `rate` or `streams`. */
  limited: number;
}

export class Quotas {
  /** By the name of a credential that exists. */
  readonly usage = new Map<string, CredentialUsage>();
  readonly #clock: Timers;
  readonly #credentials: CredentialStore;
  /** By `Caller.scope`. */
  readonly #buckets = new Map<
    string,
    { readonly rate: number; readonly bucket: Bucket; renewals?: Bucket }
  >();
  readonly #streams = new Map<string, number>();

  constructor(clock: Timers, credentials: CredentialStore) {
    this.#clock = clock;
    this.#credentials = credentials;
    credentials.onChange(() => {
      for (const name of this.usage.keys()) {
        if (credentials.named(name) === undefined) this.usage.delete(name);
      }
    });
  }

  /**
   * Counts a request. A caller may use one second's allowance at once. Renewals have a second allowance, because several
   * clients may share a credential. Throws `overloaded`.
   */
  charge({ name, scope }: Caller, isRenewal: boolean): void {
    this.#usageOf(name).requests++;
    const rate = this.#credentials.named(name)?.rate;
    if (rate === undefined) return;
    let entry = this.#buckets.get(scope);
    if (entry?.rate !== rate) {
      if (this.#buckets.size >= rateBucketsMax) this.#buckets.delete(this.#buckets.keys().next().value!);
      this.#buckets.set(scope, entry = { rate, bucket: new Bucket({ perSecond: rate, burst: rate }) });
    }
    const now = this.#clock.mono();
    if (entry.bucket.take(now)) return;
    if (isRenewal && (entry.renewals ??= new Bucket({ perSecond: rate, burst: rate })).take(now)) return;
    throw this.#limited(name, `${rate} requests per second`, rate, Math.ceil(1_000 / rate));
  }

  /** Counts a stream or waiting request until the returned function is called. Throws `overloaded`. */
  open({ name, scope }: Caller): () => void {
    const limit = this.#credentials.named(name)?.streams ?? Infinity;
    const open = this.#streams.get(scope) ?? 0;
    if (open >= limit) throw this.#limited(name, `${limit} open streams and waiting requests`, limit, 1_000);
    this.#streams.set(scope, open + 1);
    let isOpen = true;
    return () => {
      if (!isOpen) return;
      isOpen = false;
      const left = this.#streams.get(scope)! - 1;
      if (left === 0) this.#streams.delete(scope);
      else this.#streams.set(scope, left);
    };
  }

  #usageOf(name: string): CredentialUsage {
    let usage = this.usage.get(name);
    if (usage === undefined) this.usage.set(name, usage = { requests: 0, limited: 0 });
    return usage;
  }

  #limited(credential: string, allowance: string, limit: number, retryAfterMs: number): CarillonError {
    this.#usageOf(credential).limited++;
    return new CarillonError(
      "overloaded",
      `Cannot accept this request now: credential "${credential}" is limited to ${allowance} at each node`,
      { retryable: true, retryAfterMs, facts: { credential, limit } },
    );
  }
}
