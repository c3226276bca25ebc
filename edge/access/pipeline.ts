/** The steps between an authenticated caller and the services: authorize and admit. */
import { CarillonError } from "../../core/errors.ts";
import { errorFrom } from "../../core/reasons.ts";
import type { Watch } from "../../services/api.ts";
import { withOutcome } from "../../services/call/effects.ts";
import type { ServiceLimits } from "../../services/limits.ts";
import { type PhaseTimer, timerOf } from "../../services/phases.ts";
import type { Admission, Admitted } from "./admission.ts";
import type { Authenticator } from "./authenticator.ts";
import { type Caller, forbiddenTo } from "./caller.ts";
import type { Hints } from "./hints.ts";
import type { Horizons } from "./horizon.ts";
import { withScopedKey } from "./idempotency.ts";
import type { RecordHolders } from "./record_holders.ts";
import { type Intent, isWrite } from "./intents.ts";
import type { KeySamples } from "./key_samples.ts";
import type { Need } from "./needs.ts";
import type { Policy } from "./policy.ts";
import type { Quotas } from "./quotas.ts";
import type { Backend } from "./service.ts";

/** What the pipelines of all callers share. */
export interface Stages {
  readonly nodeName: string;
  readonly limits: ServiceLimits;
  readonly authenticator: Authenticator;
  readonly quotas: Quotas;
  readonly policy: Policy;
  readonly horizons: Horizons;
  readonly admission: Admission;
  readonly isDraining: () => boolean;
  /** See `Upgraded.isFinished`. */
  readonly isUpgraded: () => boolean;
  /** Null if the calls are not sampled. */
  readonly samples: KeySamples | null;
  readonly recordHolders?: RecordHolders;
  readonly backendOf: (caller: Caller) => Backend;
  /** Null if this node has all groups. */
  readonly hintsFor: (caller: Caller, asked: string) => Hints | null;
}

/**
 * How long clients wait before they retry a draining node. By then its port is closed, unless a write takes seconds.
 * They must not connect while it is closing: the kernel then resets connections whose request has not arrived yet.
 */
const drainedMs = 3_000;

const noNeeds: readonly Need[] = [];

/** Calls a backend's method. `args` may differ from the caller's in their options. */
type Run<T> = (backend: Backend, args: readonly unknown[]) => T;

export class Pipeline {
  /** Set once an adapter has admitted a whole request. Until then, each call is admitted separately. */
  admitted: Admitted | undefined;
  /** The backend, once no step is left that could refuse or change a call. */
  cleared: Backend | null = null;
  /** The next call has been counted towards the caller's rate, as the request that holds it. */
  isPrepaid = false;
  /** Its calls are only authorized. */
  isExempt = false;
  isSampled = true;
  /** Measures the calls whose options have no timer of their own. */
  timer: PhaseTimer | undefined;
  /** Null unless the client has asked for them. */
  hints: Hints | null = null;
  readonly #stages: Stages;
  readonly #caller: Caller;
  /** The session is one request, which has been counted towards the caller's rate. */
  #isCharged = false;
  /** What the request was authorized for, or else what its last call needed. */
  #needs = noNeeds;
  #isAuthorized = false;

  constructor(stages: Stages, caller: Caller) {
    this.#stages = stages;
    this.#caller = caller;
  }

  get limits(): ServiceLimits {
    return this.#stages.limits;
  }

  get holder(): Caller["holder"] {
    return this.#caller.holder;
  }

  get samples(): KeySamples | null {
    return this.isSampled ? this.#stages.samples : null;
  }

  /** What a session that is one request has been allowed. */
  get needs(): readonly Need[] {
    return this.#needs;
  }

  charge(isRenewal = false): void {
    this.#charge(isRenewal);
    this.#isCharged = true;
  }

  admit(writes: boolean, bytes: number, isRenewal: boolean): Admitted {
    this.charge(isRenewal);
    const { policy, backendOf } = this.#stages;
    const caller = this.#caller;
    this.admitted = this.#enter(writes, bytes, isRenewal);
    if (this.timer !== undefined) this.timer.admitted = this.admitted;
    // Nothing can narrow the rights of a caller without a credential.
    if (caller.credential === null && policy.allowsAll?.(caller) === true) this.cleared = backendOf(caller);
    return this.admitted;
  }

  admitWatch(): () => void {
    const { admission, quotas } = this.#stages;
    const close = this.#caller.credential === null ? undefined : quotas.open(this.#caller);
    let leave: (() => void) | undefined;
    try {
      leave = admission.watch(this.#caller.holder);
    } catch (error) {
      close?.();
      throw error;
    }
    return () => {
      close?.();
      leave?.();
      leave = undefined;
    };
  }

  /** For a right that a call can do without. */
  allows(need: Need): boolean {
    const { policy } = this.#stages;
    return policy.allowsAll?.(this.#caller) === true || policy.allows(this.#caller, need);
  }

  authorize(needs: readonly Need[]): void {
    this.#authorize(needs);
    this.#isAuthorized = true;
  }

  /**
   * `describe` is a function so that invalid arguments reject the promise, as they do in the services. `optionsAt`: the
   * index of the options in `args`, if the call may wait.
   */
  call<T>(
    describe: () => Intent,
    args: readonly unknown[],
    run: Run<Promise<T>>,
    optionsAt = 0,
  ): Promise<T> {
    if (this.admitted === undefined) return this.#admittedCall(describe, args, run, optionsAt);
    // The usual case over HTTP has nothing to wait for or release, so it needs no promise of its own.
    try {
      this.#begin(describe(), false);
      return this.#run(args, run);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  async #admittedCall<T>(
    describe: () => Intent,
    args: readonly unknown[],
    run: Run<Promise<T>>,
    optionsAt: number,
  ): Promise<T> {
    const intent = describe();
    const admitted = this.#begin(intent, intent.waits === true);
    const timer = timerOf(args[optionsAt] as object | undefined);
    if (timer !== undefined) timer.admitted = admitted;
    try {
      if (intent.waits !== true || admitted === undefined) return await this.#run(args, run);
      return await this.#wait(intent, args, optionsAt, (args) => this.#run(args, run));
    } finally {
      admitted?.leave();
    }
  }

  stream<T>(intent: Intent, args: readonly unknown[], open: Run<AsyncIterable<T>>): AsyncIterable<T> {
    const admitted = this.#begin(intent, true);
    let leave = (): void => admitted?.leave();
    try {
      // A stream that is exempt from admission control still counts towards the caller's own limit.
      if (intent.kind === "monitor" && this.admitted === undefined && this.#caller.credential !== null) {
        leave = this.#stages.quotas.open(this.#caller);
      }
      const source = this.#run(args, open);
      if (this.admitted !== undefined) return source;
      const { authenticator } = this.#stages;
      return supervised(source, (end) => authenticator.watch(this.#caller, () => intent.needs, end), leave);
    } catch (error) {
      leave();
      throw error;
    }
  }

  /** Returns the call's own admission, if it needs one. */
  #begin(intent: Intent, waits: boolean): Admitted | undefined {
    // A session may outlive its token, and a body may arrive late. A root caller's admitted request may finish.
    if (this.admitted === undefined || this.#caller.credential !== null) this.#checkCaller(intent);
    const { isRenewal = false } = intent;
    if (!this.isExempt) this.#charge(isRenewal);
    this.#authorize(intent.needs);
    if (this.admitted !== undefined || this.isExempt || intent.kind === "monitor") return undefined;
    const admitted = this.#enter(isWrite(intent.kind), 0, isRenewal);
    try {
      if (waits) admitted.linger(intent.isWatch === true ? "watch" : "stream");
    } catch (error) {
      admitted.leave();
      throw error;
    }
    return admitted;
  }

  #checkCaller({ needs }: Intent): void {
    const refusal = this.#stages.authenticator.refusal(this.#caller, needs);
    if (refusal !== null) throw refusal;
  }

  #charge(isRenewal: boolean): void {
    if (this.isPrepaid) this.isPrepaid = false;
    else if (!this.#isCharged && this.#caller.credential !== null) {
      this.#stages.quotas.charge(this.#caller, isRenewal);
    }
  }

  /** Throws `forbidden`. */
  #authorize(needs: readonly Need[]): void {
    const { policy } = this.#stages;
    const caller = this.#caller;
    if (!this.#isAuthorized) this.#needs = needs;
    if (policy.allowsAll?.(caller) === true) return;
    for (const need of needs) if (!policy.allows(caller, need)) throw forbiddenTo(caller, need);
  }

  #run<T>(args: readonly unknown[], run: Run<T>): T {
    const caller = this.#caller;
    const backend = this.#stages.backendOf(caller);
    if (caller.scope === "") return run(backend, args);
    return withScopedKey(caller, this.#stages.isUpgraded, args, (scoped) => {
      if (scoped !== args) this.#stages.recordHolders?.saw(caller);
      return run(backend, scoped);
    });
  }

  /** Cancels a call that waits, such as for a lock or a job, when its caller is revoked. */
  async #wait<T>(
    { needs }: Intent,
    args: readonly unknown[],
    optionsAt: number,
    run: (args: readonly unknown[]) => Promise<T>,
  ): Promise<T> {
    const revoked = new AbortController();
    const unwatch = this.#stages.authenticator.watch(
      this.#caller,
      () => needs,
      (reason) => revoked.abort(reason),
    );
    const options = args[optionsAt] as { readonly signal?: AbortSignal } | undefined;
    const signal = options?.signal === undefined
      ? revoked.signal
      : AbortSignal.any([options.signal, revoked.signal]);
    try {
      return await run([...args.slice(0, optionsAt), { ...options, signal }]);
    } catch (error) {
      throw revoked.signal.aborted ? insteadOf(error, revoked.signal.reason) : error;
    } finally {
      unwatch();
    }
  }

  #enter(writes: boolean, bytes: number, isRenewal: boolean): Admitted {
    const { isDraining, nodeName, admission, limits, quotas } = this.#stages;
    // Writes in flight are completed. New ones are refused, since another node can take them.
    if (writes && isDraining()) {
      throw errorFrom("draining", {
        action: "write here",
        text: `node ${nodeName} is stopping`,
        remark: "; nothing was written, so send it to another node",
      }, { retryable: true, retryAfterMs: drainedMs });
    }
    const admitted = admission.enter(bytes, limits.timeoutMs, isRenewal, this.#caller.holder);
    if (this.#caller.credential !== null) {
      admitted.beforeLinger = () => admitted.onLeave(quotas.open(this.#caller));
    }
    return admitted;
  }
}

/** The reason of a revocation, with the outcome of the call that it has interrupted. */
export function insteadOf(error: unknown, reason: CarillonError): CarillonError {
  return error instanceof CarillonError && error.outcome !== "none"
    ? withOutcome(reason, error.outcome)
    : reason;
}

/**
 * The same stream, which leaves admission when it ends, and fails when the caller's token is revoked. It is not a
 * generator, because `return()` has to take effect while a `next()` waits.
 */
function supervised<T>(
  source: AsyncIterable<T>,
  watch: (end: (reason: CarillonError) => void) => () => void,
  leave: () => void,
): AsyncIterableIterator<T> {
  const iterator = source[Symbol.asyncIterator]();
  const waiting = new Set<(error: unknown) => void>();
  let revocation: CarillonError | null = null;
  const unwatch = watch((reason) => {
    revocation = reason;
    leave();
    for (const reject of waiting) reject(reason);
    iterator.return?.().catch(() => {});
  });
  const end = (): void => {
    unwatch();
    leave();
  };
  return {
    ..."requestProgress" in source && { requestProgress: () => (source as Watch).requestProgress() },
    [Symbol.asyncIterator]() {
      return this;
    },
    next: () =>
      new Promise((resolve, reject) => {
        if (revocation !== null) return reject(revocation);
        waiting.add(reject);
        iterator.next().then((result) => {
          waiting.delete(reject);
          if (result.done) end();
          resolve(result);
        }, (error: unknown) => {
          waiting.delete(reject);
          end();
          reject(error);
        });
      }),
    async return() {
      end();
      await iterator.return?.();
      return { done: true, value: undefined };
    },
  };
}
