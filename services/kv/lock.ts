/**
 * Distributed locks, built on expiring entries. Each contender adds a sequential key under the lock's name,
 * and the first key holds the lock. Every other contender waits for the deletion of its predecessor, so a
 * release wakes only one client. A predecessor added through the same store object needs no watch.
 *
 * Only the `Kv` interface is used, so this works both embedded and over HTTP.
 */
import { CarillonError } from "../../core/errors.ts";
import { Activities, type After, sleep } from "../call/activities.ts";
import type { Kv, Lock, LockOptions, Version } from "../api.ts";
import { checkDuration, type DurationRange, formatDuration } from "../call/arguments/duration.ts";
import { isOverQuota } from "../call/pacing/rate_pacer.ts";
import { lockPrefix } from "./lock_prefix.ts";

const ttlMsDefault = 10_000;
/** With a shorter TTL, a brief delay would lose the lock. */
export const lockTtlRange: DurationRange = { minMs: 500 };
/** An entry is renewed at least this many times within its TTL. */
const renewals = 3;
/**
 * Caps the request timeout and the renewal interval, whatever the TTL; renewals also detect a deleted entry.
 * It also caps the initial TTL of an entry, whose key is unknown if the response is lost.
 */
const stepMsMax = 10_000;
/** A failed request is retried after the TTL divided by this, and after `againMsMax` at the latest. */
const retries = 20;
const againMsMax = 500;

/**
 * `after`: see `ServiceOptions`. `newKey` generates idempotency keys, for a store whose responses can be
 * lost.
 */
export async function takeLock(
  kv: Kv,
  after: After,
  name: string,
  { ttlMs = ttlMsDefault, waitMs = Infinity, signal, note = "", onError }: LockOptions = {},
  newKey?: () => string,
  activities: Activities = new Activities(),
): Promise<Lock> {
  if (typeof name !== "string" || name === "") {
    throw new CarillonError("bad-key", "Cannot acquire the lock: its name must be a non-empty string");
  }
  ttlMs = checkDuration(ttlMs, "ttlMs", lockTtlRange);
  waitMs = checkDuration(waitMs, "waitMs", { maxMs: Infinity });
  // Its abort reason is the error that the caller gets.
  const waiting = new AbortController();
  const onCancel = (): void =>
    waiting.abort(
      new CarillonError("cancelled", `Cannot lock "${name}": it was cancelled`, { cause: signal?.reason }),
    );
  const onClose = (): void =>
    waiting.abort(new CarillonError("closed", `Cannot lock "${name}": close() has been called`));
  signal?.addEventListener("abort", onCancel, { once: true });
  if (signal?.aborted) onCancel();
  if (activities.isClosing) onClose();
  const unregister = activities.add(onClose);
  const cancel = waitMs === Infinity || waitMs === 0
    ? () => {}
    : after(waitMs, () => waiting.abort(taken(name, ` within ${waitMs} ms`)));
  try {
    for (;;) {
      waiting.signal.throwIfAborted();
      const ticket = new Ticket(kv, after, name, ttlMs, activities, onError);
      try {
        // The request is not cancelled, because only its response identifies the entry to delete.
        await Promise.race([ticket.queue(note, newKey?.()), aborted(AbortSignal.any([waiting.signal]))]);
        waiting.signal.throwIfAborted();
        if (await ticket.comesFirst(waitMs === 0, waiting.signal)) return ticket;
        // The entry expired while the store was unreachable. Queue again with a new one.
        void ticket.release();
      } catch (error) {
        const released = ticket.release();
        if (ticket.token !== "") await released;
        waiting.signal.throwIfAborted();
        if (!mayPass(error) || waitMs === 0) throw error;
        await sleep(after, error.retryAfterMs ?? againMs(ttlMs), waiting.signal);
      }
    }
  } finally {
    cancel();
    unregister();
    signal?.removeEventListener("abort", onCancel);
  }
}

/**
 * A caller that is prepared to wait can also wait out an overloaded node. If the outcome of a request is
 * unknown, it may have left an orphaned entry; that one expires, and a new one queues behind it.
 */
function mayPass(error: unknown): error is CarillonError {
  return error instanceof CarillonError &&
    (error.code === "overloaded" ||
      (error.code === "unreachable" || error.code === "compacted") && error.outcome === "unknown");
}

function againMs(ttlMs: number): number {
  return Math.min(ttlMs / retries, againMsMax);
}

function taken(name: string, within: string): CarillonError {
  return new CarillonError("timeout", `Cannot lock "${name}"${within}: another client holds the lock`, {
    retryable: true,
  });
}

/** The tickets that have an entry, by store and key. */
const tickets = new WeakMap<Kv, Map<string, Ticket>>();

/** A contender for a lock, and then the held lock. */
class Ticket implements Lock {
  readonly name: string;
  token: Version = "";
  readonly #kv: Kv;
  readonly #after: After;
  readonly #ttlMs: number;
  /** The time between renewals, and their timeout. */
  readonly #stepMs: number;
  readonly #activities: Activities;
  readonly #unregister: () => void;
  readonly #onError: LockOptions["onError"];
  readonly #lost = new AbortController();
  /** Aborts when the entry has been deleted, or is no longer renewed. */
  readonly #deleted = new AbortController();
  /** The key of the entry; "" until it has been added. */
  #key = "";
  /** The lock was released or lost, so renewals have stopped. */
  #isOver = false;
  #isLost = false;
  /** Settles when the request that adds the entry has ended. */
  #adding: Promise<unknown> = Promise.resolve();
  #releasing: Promise<void> | null = null;
  /** Why renewals have failed since the last one that succeeded. */
  #failure: Error | null = null;
  #cancelRenewal = () => {};
  #cancelEnd = () => {};

  constructor(
    kv: Kv,
    after: After,
    name: string,
    ttlMs: number,
    activities: Activities,
    onError: LockOptions["onError"],
  ) {
    this.#kv = kv;
    this.#after = after;
    this.name = name;
    this.#ttlMs = ttlMs;
    this.#stepMs = Math.min(ttlMs / renewals, stepMsMax);
    this.#activities = activities;
    this.#onError = onError;
    this.#unregister = activities.add(() => this.#close());
  }

  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  async queue(note: string, idempotencyKey: string | undefined): Promise<void> {
    const ttlMs = Math.min(this.#ttlMs, stepMsMax);
    const options = { ttlMs, ...(idempotencyKey === undefined ? {} : { idempotencyKey }) };
    await (this.#adding = this.#withTtl(ttlMs, async () => {
      const { key, version } = await this.#kv.add(lockPrefix(this.name), note, options);
      this.#key = key;
      this.token = version;
    }));
    if (this.#isOver) return;
    const ours = tickets.get(this.#kv) ?? new Map<string, Ticket>();
    tickets.set(this.#kv, ours.set(this.#key, this));
    if (ttlMs < this.#ttlMs) await this.#renew();
    else this.#renewIn(this.#stepMs);
  }

  /** Waits until no entry precedes this one. Returns false if this one has expired or was deleted. */
  async comesFirst(now: boolean, signal: AbortSignal): Promise<boolean> {
    const stop = AbortSignal.any([signal, this.signal]);
    const others = tickets.get(this.#kv);
    const range = {
      start: lockPrefix(this.name),
      end: `${this.#key}\0`,
      reverse: true,
      keysOnly: true,
      limit: 2,
    };
    for (let tries = 1;; tries++) {
      try {
        const { entries: [own, before], position } = await this.#kv.scan({ ...range, signal: stop });
        if (own?.key !== this.#key) return false;
        if (before === undefined) return !this.signal.aborted;
        if (now) throw taken(this.name, "");
        const other = others?.get(before.key);
        if (other === undefined) await ended(this.#kv, before.keyBytes, position, stop);
        else await aborted(AbortSignal.any([other.#deleted.signal, stop]));
      } catch (error) {
        if (this.signal.aborted && !signal.aborted) return false;
        // Queueing may have used up the credential's rate, and would do so at every attempt.
        if (now && tries === 1 && isOverQuota(error)) {
          await sleep(this.#after, error.retryAfterMs ?? againMs(this.#ttlMs), stop);
          continue;
        }
        // The place in the queue is kept as long as the entry can be renewed.
        if (now || signal.aborted || !(error instanceof CarillonError) || !error.retryable) throw error;
        await sleep(this.#after, againMs(this.#ttlMs), stop);
      }
    }
  }

  release(): Promise<void> {
    return this.#releasing ??= this.#release();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.release();
  }

  #close(): Promise<void> {
    if (!this.#isOver) {
      this.#stop();
      const why = `the lock "${this.name}" is being released, because close() has been called`;
      this.#lost.abort(new CarillonError("closed", `Cannot continue: ${why}`));
    }
    return this.release();
  }

  async #release(): Promise<void> {
    this.#stop();
    // `queue` reports its own failure.
    await Promise.allSettled([this.#adding]);
    const failure = this.#key === "" ? null : await this.#delete();
    this.#leave();
    if (failure === null || this.#isLost) return;
    const expiry = `others get it when its TTL of ${formatDuration(this.#ttlMs)} expires`;
    const what = `Cannot release the lock "${this.name}"; ${expiry}`;
    if (this.#onError === undefined) this.#activities.warn(`${what} (${failure.message})`);
    else this.#report(what, failure);
  }

  /** Resolves to the last error if the entry could not be deleted. The deletion is idempotent. */
  async #delete(): Promise<Error | null> {
    const options = { ifVersion: this.token, timeoutMs: Math.min(this.#ttlMs, stepMsMax) };
    const grace = new AbortController();
    const cancel = this.#after(this.#stepMs, () => grace.abort());
    try {
      for (let tries = 1;; tries++) {
        const error = await this.#kv.delete(this.#key, options).then(() => null, (error: Error) => error);
        if (!(error instanceof CarillonError) || !error.retryable) return error;
        // If the node has died, retry immediately: the second request goes to another node.
        if (tries === 1 && error.code === "unreachable") continue;
        if (grace.signal.aborted || this.#isLost || this.#activities.isClosing) return error;
        await sleep(this.#after, againMs(this.#ttlMs), grace.signal);
      }
    } finally {
      cancel();
    }
  }

  #renewIn(ms: number): void {
    if (!this.#isOver) this.#cancelRenewal = this.#after(ms, () => void this.#renew());
  }

  async #renew(): Promise<void> {
    const options = { timeoutMs: this.#stepMs, signal: this.signal };
    const renew = () => this.#kv.renew(this.#key, this.token, this.#ttlMs, options);
    try {
      const { ok } = await this.#withTtl(this.#ttlMs, renew);
      this.#failure = null;
      if (ok) this.#renewIn(this.#stepMs);
      else this.#lose("its entry has expired or was deleted");
    } catch (error) {
      if (this.#isOver) return;
      const isFirst = this.#failure === null;
      this.#failure = error as Error;
      this.#renewIn(againMs(this.#ttlMs));
      if (isFirst) this.#report(`Cannot renew the lock "${this.name}"; trying again`, this.#failure);
    }
  }

  #report(what: string, cause: Error): void {
    const { code = "internal", outcome = "unknown" } = cause instanceof CarillonError ? cause : {};
    const error = new CarillonError(code, `${what} (${cause.message})`, { outcome, cause });
    // An exception from the callback must not affect the lock.
    void Promise.resolve(error).then(this.#onError);
  }

  /**
   * Sends a request that starts or extends the TTL. The local timer starts before the request is sent, and so
   * before the TTL does: the holder gives up the lock too early rather than too late.
   */
  async #withTtl<T>(ttlMs: number, request: () => Promise<T>): Promise<T> {
    let state: "asked" | "lives" | "over" = "asked";
    const cancel = this.#after(ttlMs, () => {
      if (state === "lives") this.#lose();
      state = "over";
    });
    try {
      const response = await request();
      if ((state as string) === "over") this.#lose();
      state = "lives";
      this.#cancelEnd();
      this.#cancelEnd = cancel;
      if (this.#isOver) cancel();
      return response;
    } catch (error) {
      cancel();
      throw error;
    }
  }

  #lose(detail: string | undefined = this.#failure?.message): void {
    if (this.#isOver) return;
    this.#isLost = true;
    this.#stop();
    this.#leave();
    const why = `the lock "${this.name}" could not be renewed in time, and another client may hold it`;
    const message = `Cannot continue: ${why}${detail === undefined ? "" : ` (${detail})`}`;
    this.#lost.abort(new CarillonError("check-failed", message, { cause: this.#failure ?? undefined }));
  }

  #leave(): void {
    tickets.get(this.#kv)?.delete(this.#key);
    this.#unregister();
    this.#deleted.abort();
  }

  #stop(): void {
    this.#isOver = true;
    this.#cancelRenewal();
    this.#cancelEnd();
  }
}

function aborted(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal.aborted) resolve();
    else signal.addEventListener("abort", () => resolve(), { once: true });
  });
}

/** Resolves when the entry has been deleted, or may have been. */
async function ended(kv: Kv, key: Uint8Array, after: Version, signal: AbortSignal): Promise<void> {
  try {
    for await (const { kind } of kv.watch({ key }, { after, signal })) if (kind === "delete") return;
  } catch (error) {
    // The history no longer reaches back to `after`.
    if (!(error instanceof CarillonError) || error.code !== "compacted") throw error;
  }
}
