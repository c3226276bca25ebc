/** What an adapter holds for an authenticated caller. */
import type { CarillonError } from "../../core/errors.ts";
import type { Version } from "../../services/api.ts";
import type { Holder, Trail } from "../../services/call/peers/trail.ts";
import type { PhaseTimer } from "../../services/phases.ts";
import type { Timers } from "../util/timer.ts";
import type { Admitted } from "./admission.ts";
import { atAdapter, type Caller } from "./caller.ts";
import { GuardedService } from "./guarded.ts";
import type { Need } from "./needs.ts";
import { Pipeline, type Stages } from "./pipeline.ts";
import type { Service } from "./service.ts";
import { rootHolder } from "./share.ts";

/**
 * Most adapters only need `service`, and may keep it for a whole connection: each call is then a request of its own, and
 * fails once the token is revoked. `admit`, `authorize` and `trail` are for an adapter that uses one session for each request.
 */
export class Session {
  readonly service: Service;
  /** For the options of the request's calls. */
  readonly trail: Trail;
  readonly #pipeline: Pipeline;
  readonly #stages: Stages;
  readonly #caller: Caller;
  readonly #changes: number;
  #interruption: CarillonError | null = null;

  constructor(stages: Stages, caller: Caller) {
    this.#pipeline = new Pipeline(stages, caller);
    this.#stages = stages;
    this.#caller = caller;
    this.trail = { holder: caller.holder };
    this.#changes = stages.authenticator.changes;
    this.service = new GuardedService(this.#pipeline);
  }

  get holder(): Holder {
    return this.#caller.holder ?? rootHolder;
  }

  get clock(): Timers {
    return this.#stages.admission.clock;
  }

  /** Set by an adapter that uses one session for each request. It measures all calls on data but streams. */
  get timer(): PhaseTimer | undefined {
    return this.#pipeline.timer;
  }

  set timer(timer: PhaseTimer | undefined) {
    this.#pipeline.timer = timer;
  }

  /** Leaves its further calls out of the sample of keys. */
  stopSampling(): void {
    this.#pipeline.isSampled = false;
  }

  /** A new session of the same caller, which has not been admitted or authorized for anything. */
  fresh(): Session {
    return new Session(this.#stages, this.#caller);
  }

  /**
   * A new session for the node's own work, and for the reads that keep an accepted stream going. Its calls are authorized,
   * but neither admission control nor the caller's quotas count them, so the adapter has to bound them.
   */
  exempt(): Session {
    const session = this.fresh();
    session.#pipeline.isExempt = true;
    return session;
  }

  /** A session for the etcd adapter, in which the caller's grants on its internal entries hold. */
  atAdapter(): Session {
    const caller = atAdapter(this.#caller);
    return caller === this.#caller ? this : new Session(this.#stages, caller);
  }

  /** A new session for the calls inside this admitted request. Each is a request of its own, and the first replaces this one in the caller's rate. */
  forCalls(): Session {
    const session = this.fresh();
    session.#pipeline.isPrepaid = true;
    session.#pipeline.hints = this.#pipeline.hints;
    return session;
  }

  /** Notes where the data of its further calls is. `hasUrls`: with the advertised URLs of the replicas. */
  collectHints(asked: string): void {
    this.#pipeline.hints = this.#stages.hintsFor(this.#caller, asked);
  }

  /** The text of `Carillon-Hints`; "" if there are none. */
  get hints(): string {
    return this.#pipeline.hints?.header ?? "";
  }

  /** Why a signal from `whileValid` has aborted; null if none has for this reason. */
  get interruption(): CarillonError | null {
    return this.#interruption;
  }

  /**
   * Throws if the caller has been revoked, or has lost a right that the request needs, since it was authenticated.
   * `needs`: those of one of several concurrent calls.
   */
  recheck(needs?: () => readonly Need[]): void {
    if (this.#interruption !== null) throw this.#interruption;
    const { authenticator } = this.#stages;
    if (this.#changes === authenticator.changes) return;
    const refusal = authenticator.refusal(this.#caller, needs?.() ?? this.#pipeline.needs);
    if (refusal !== null) throw refusal;
  }

  /** Counts a request that is exempt from admission control towards the caller's rate. Throws `overloaded`. */
  charge(): void {
    this.#pipeline.charge();
  }

  /** The result of `admit`. */
  get admitted(): Admitted | undefined {
    return this.#pipeline.admitted;
  }

  /**
   * Admits the request before its body is read; its calls are then not admitted again. `bytes`: the announced length of
   * the body. The adapter calls `leave` on the result, and ends the request's streams through `onRevoked`. Throws
   * `overloaded` or `draining`. `isRenewal`: see `Operation.isRenewal`.
   */
  admit(writes: boolean, bytes: number, isRenewal = false): Admitted {
    return this.#pipeline.admit(writes, bytes, isRenewal);
  }

  /**
   * Counts a watch that has no stream or request of its own, until the returned function is called. The adapter
   * authorizes it. Throws `overloaded`.
   */
  admitWatch(): () => void {
    return this.#pipeline.admitWatch();
  }

  /** Authorizes the whole request ahead of its calls, each of which is still authorized. Throws `forbidden`. */
  authorize(needs: readonly Need[]): void {
    this.#pipeline.authorize(needs);
  }

  /** For an adapter that serves history with the node's own rights. See `Horizons.of`. */
  horizon(needs: readonly Need[]): Version | null {
    return this.#stages.horizons.of(this.#caller, needs);
  }

  /** See `Horizons.settle`. */
  settle(horizon: Version): Promise<Version> {
    return this.#stages.horizons.settle(this.#caller, horizon);
  }

  /**
   * Calls `revoked` once the token is no longer valid or has lost a right that the request needs, possibly immediately.
   * `needs`: those of the watches of a stream. Returns a function that unsubscribes.
   */
  onRevoked(
    revoked: (reason: CarillonError) => void,
    needs: () => readonly Need[] = () => this.#pipeline.needs,
  ): () => void {
    return this.#stages.authenticator.watch(this.#caller, needs, revoked);
  }

  /** For an admitted request that waits: a signal that aborts with `leaving`, or when `onRevoked` would call. */
  whileValid(leaving: AbortSignal): AbortSignal {
    const stop = new AbortController();
    const abort = (): void => stop.abort();
    const unwatch = this.onRevoked((reason) => {
      this.#interruption = reason;
      abort();
    });
    leaving.addEventListener("abort", abort);
    if (leaving.aborted) abort();
    this.admitted!.onLeave(unwatch);
    return stop.signal;
  }
}
