/** Reads a range's watch into a bounded buffer of whole transactions, while the mirror writes to its sink or reads a page. */
import { CarillonError } from "../../core/errors.ts";
import type { Kv, Stall, Version, WatchRange } from "../../services/api.ts";
import { type Backoff, isTemporary, policies } from "../../services/call/retry.ts";
import type { Timers } from "../util/timer.ts";
import type { MirrorChange } from "./api.ts";
import { silenceMs, unconfirmed } from "./freshness.ts";

/** The buffer is full at either bound, but a transaction is never split. */
const changesMax = 1_000;
const bytesMax = 1 << 20;
/** A heartbeat is delayed by the time that the last one took, up to this, so that a distant watch is not always reopening. */
const delayMsMax = 1_000;

export interface Batch {
  readonly changes: readonly MirrorChange[];
  readonly position: Version;
  /** It includes every write that completed before the `confirm` that returned this number; -1 if that holds for none. */
  readonly confirmed: number;
  /** It includes every write that completed before this time of `Following.now`. */
  readonly currentAt: number;
}

export interface Following {
  readonly kv: Kv;
  readonly range: WatchRange;
  readonly clock: Timers;
  readonly now: () => number;
  readonly backoff: Backoff;
  readonly heartbeatMs: number;
  /** There is a batch or a failure to take, or `problem` has changed. */
  readonly wake: () => void;
}

export class Follower {
  /** Why the watch is not current. Null again once it has caught up. */
  problem: Error | null = null;
  readonly #given: Following;
  readonly #stop = new AbortController();
  #watch = new AbortController();
  #changes: MirrorChange[] = [];
  #bytes = 0;
  #position: Version;
  #hasNews = false;
  #failure: { readonly error: unknown } | null = null;
  #resume = (): void => {};
  /** Only the first `caught-up` of a watch is certain to cover earlier writes, so each confirmation opens a new watch. */
  #requested = 0;
  /** `#requested` when the last watch was opened. */
  #opened = 0;
  #confirmed = -1;
  #currentAt = -Infinity;
  #isCaughtUp = false;
  #heardAt = 0;
  #isFull = false;
  #cancelPoll = (): void => {};

  constructor(given: Following, after: Version) {
    this.#given = given;
    this.#position = after;
    this.#run().catch((error: unknown) => {
      this.#failure = { error };
      given.wake();
    });
  }

  /** Null if nothing has arrived since the last call. Throws what retrying cannot mend, such as `compacted`. */
  take(): Batch | null {
    if (!this.#hasNews) {
      if (this.#failure !== null) throw this.#failure.error;
      return null;
    }
    const batch = {
      changes: this.#changes,
      position: this.#position,
      confirmed: this.#confirmed,
      currentAt: this.#currentAt,
    };
    [this.#changes, this.#bytes, this.#hasNews] = [[], 0, false];
    this.#resume();
    return batch;
  }

  /** See `Batch.confirmed`. Requests that arrive while a watch catches up share the next one. */
  confirm(): number {
    this.#requested = this.#opened + 1;
    if (this.#isCaughtUp) this.#watch.abort();
    return this.#requested;
  }

  stop(): void {
    this.#stop.abort();
    this.#watch.abort();
    this.#resume();
  }

  async #run(): Promise<void> {
    const { backoff } = this.#given;
    const { signal } = this.#stop;
    while (!signal.aborted) {
      this.#watch = new AbortController();
      try {
        await this.#follow(this.#watch.signal);
      } catch (error) {
        if (this.#watch.signal.aborted) continue;
        if (!isTemporary(error, policies.mirror)) throw error;
        this.#isCaughtUp = false;
        this.#report(error);
        await backoff.pause(error, signal);
      } finally {
        this.#isCaughtUp = false;
        this.#cancelPoll();
      }
    }
  }

  /** Returns once the signal has aborted, or another watch is needed. */
  async #follow(signal: AbortSignal): Promise<void> {
    const { kv, range, clock, now, backoff, heartbeatMs, wake } = this.#given;
    const openedAt = now();
    const requested = this.#opened = this.#requested;
    const onReconnect = (error: Error): void => this.#report(error);
    const onStalled = (stall: Stall): void => {
      this.#report(stalled(stall));
      // The stall may end without a change, and then only a `caught-up` shows that.
      if (this.#isCaughtUp) this.confirm();
    };
    this.#heardAt = clock.mono();
    this.#poll();
    let transaction: MirrorChange[] = [];
    const options = { after: this.#position, signal, renewals: true, onStalled, onReconnect } as const;
    for await (const event of kv.watch(range, options)) {
      if (signal.aborted) return;
      this.#heardAt = clock.mono();
      if (event.kind === "caught-up") {
        if (!this.#isCaughtUp) {
          // An idle watch cannot tell whether its node is cut off, nor a busy one how old its events are.
          const leftMs = heartbeatMs - Math.max(0, now() - openedAt - delayMsMax);
          this.#cancelPoll();
          this.#cancelPoll = clock.after(Math.max(0, leftMs), () => this.confirm());
        }
        [this.#position, this.#currentAt] = [event.position, openedAt];
        [this.#confirmed, this.#isCaughtUp, this.problem] = [requested, true, null];
        backoff.reset();
      } else if (event.kind === "renew") {
        this.#add(event);
      } else {
        const { more, ...change } = event;
        transaction.push(change);
        if (more) continue;
        for (const one of transaction) this.#add(one);
        transaction = [];
        this.#position = event.kind === "put" ? event.entry.version : event.position;
      }
      this.#hasNews = true;
      wake();
      while ((this.#changes.length >= changesMax || this.#bytes >= bytesMax) && !this.#stop.signal.aborted) {
        this.#isFull = true;
        await new Promise<void>((resolve) => this.#resume = resolve);
        [this.#isFull, this.#heardAt] = [false, clock.mono()];
      }
      if (this.#isCaughtUp && this.#requested > requested) return;
    }
    throw new CarillonError("unreachable", "Cannot continue the mirror: its watch has ended");
  }

  #add(change: MirrorChange): void {
    this.#changes.push(change);
    this.#bytes += change.kind === "put"
      ? change.entry.key.length + change.entry.bytes().byteLength
      : change.key.length;
  }

  /** Reports a watch that is silent although it owes a `caught-up`. */
  #poll(): void {
    const { clock } = this.#given;
    const leftMs = this.#isFull ? silenceMs : this.#heardAt + silenceMs - clock.mono();
    this.#cancelPoll = clock.after(leftMs > 0 ? leftMs : silenceMs, () => this.#poll());
    if (leftMs <= 0 && this.problem === null) this.#report(unconfirmed(`no response in ${silenceMs} ms`));
  }

  #report(problem: Error): void {
    this.problem = problem;
    this.#given.wake();
  }
}

function stalled({ group, key }: Stall): CarillonError {
  const message = `Cannot continue the mirror: group ${group} does not respond; it keeps waiting`;
  return new CarillonError("no-quorum", message, { retryable: true, facts: { group, ...key && { key } } });
}
