/**
 * Locks, made of entries that end by themselves. Everybody who wants a lock adds an entry under its name, and so gets a
 * place in the order. The first of these entries has the lock. Each of the others waits for the end of the one before it,
 * so a lock that is released wakes one client, however many wait. If that entry was added here too, no watch is needed.
 *
 * This needs nothing but the interface of the store, and is the same in a node and over HTTP.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Kv, Lock, LockOptions, Version } from "../api.ts";

type After = (ms: number, callback: () => void) => () => void;

const ttlMsDefault = 10_000;
/** Below this, a moment without an answer would cost the lock. */
const ttlMsMin = 500;
/** An entry is renewed this many times within its time to live. */
const renewals = 3;
/** When renewing has failed, it is tried again after this part of the time to live. */
const retries = 20;
/** The longest pause of a waiter after a failed request. Others wait behind it. */
const againMsMax = 500;

/** What the keys of a lock begin with. */
export function lockPrefix(name: string): string {
  return `${name}.lock/`;
}

/**
 * `after`: see `ServiceOptions`. `newKey` makes idempotency keys, for a store whose answers can get lost. Without one, such a
 * request would leave an entry that nobody knows of, and everybody behind it would wait until that ends.
 */
export async function takeLock(
  kv: Kv,
  after: After,
  name: string,
  { ttlMs = ttlMsDefault, waitMs = Infinity, signal, note = "" }: LockOptions = {},
  newKey?: () => string,
): Promise<Lock> {
  if (typeof name !== "string" || name === "") {
    throw new CarillonError("bad-key", "Cannot lock this: a lock has a name, which is text");
  }
  if (!(ttlMs >= ttlMsMin) || !(waitMs >= 0)) {
    throw new CarillonError(
      "bad-request",
      `Cannot lock "${name}" like this: ttlMs is at least ${ttlMsMin}, and waitMs at least 0`,
    );
  }
  const waiting = new AbortController();
  const stop = (): void => waiting.abort();
  signal?.addEventListener("abort", stop, { once: true });
  if (signal?.aborted) stop();
  let isLate = false;
  const cancel = waitMs === Infinity || waitMs === 0 ? () => {} : after(waitMs, () => {
    isLate = true;
    stop();
  });
  try {
    for (;;) {
      const ticket = new Ticket(kv, after, name, ttlMs);
      try {
        await ticket.queue(note, waiting.signal, newKey?.());
        if (await ticket.comesFirst(waitMs === 0, waiting.signal)) return ticket;
        // The entry has ended, because the store could not be reached for long. A new one has to queue again.
      } catch (error) {
        await ticket.release();
        if (!mayPass(error) || waitMs === 0 || waiting.signal.aborted) throw error;
        await new Promise<void>((resolve) => after(error.retryAfterMs ?? againMs(ttlMs), resolve));
      }
    }
  } catch (error) {
    if (!isLate) throw error;
    throw taken(name, ` within ${waitMs} ms`);
  } finally {
    cancel();
    signal?.removeEventListener("abort", stop);
  }
}

/**
 * Whoever waits anyway can also wait for a node that has too much to do. If no node has said what became of a request, there
 * may be an entry that nobody renews; another one comes after it.
 */
function mayPass(error: unknown): error is CarillonError {
  return error instanceof CarillonError &&
    (error.code === "overloaded" || error.code === "unreachable" && error.outcome === "unknown");
}

function againMs(ttlMs: number): number {
  return Math.min(ttlMs / retries, againMsMax);
}

function taken(name: string, within: string): CarillonError {
  return new CarillonError("timeout", `Cannot lock "${name}"${within}: somebody else has the lock`, {
    retryable: true,
  });
}

/** Those that have entries, by the store and the key. */
const tickets = new WeakMap<Kv, Map<string, Ticket>>();

/** A place in the queue, and then the lock. */
class Ticket implements Lock {
  readonly name: string;
  token: Version = "";
  readonly #kv: Kv;
  readonly #after: After;
  readonly #ttlMs: number;
  readonly #lost = new AbortController();
  /** Aborts when the entry has been deleted, or is no longer renewed. */
  readonly #gone = new AbortController();
  /** Of the entry; "" before it has been added. */
  #key = "";
  /** Released or lost: nothing is renewed any longer. */
  #isOver = false;
  #cancelRenewal = () => {};
  #cancelEnd = () => {};

  constructor(kv: Kv, after: After, name: string, ttlMs: number) {
    this.#kv = kv;
    this.#after = after;
    this.name = name;
    this.#ttlMs = ttlMs;
  }

  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  async queue(note: string, signal: AbortSignal, idempotencyKey: string | undefined): Promise<void> {
    const options = {
      ttlMs: this.#ttlMs,
      signal,
      ...(idempotencyKey === undefined ? {} : { idempotencyKey }),
    };
    const { key, version } = await this.#living(() => this.#kv.add(lockPrefix(this.name), note, options));
    this.#key = key;
    this.token = version;
    const ours = tickets.get(this.#kv) ?? new Map<string, Ticket>();
    tickets.set(this.#kv, ours.set(key, this));
    this.#renewIn(this.#ttlMs / renewals);
  }

  /** Waits until there is no entry before this one. False if this one has ended. */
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
    for (;;) {
      try {
        const { entries: [own, before], position } = await this.#kv.scan({ ...range, signal: stop });
        if (own?.key !== this.#key) return false;
        if (before === undefined) return !this.signal.aborted;
        if (now) throw taken(this.name, "");
        const other = others?.get(before.key);
        if (other === undefined) await ended(this.#kv, before.keyBytes, position, stop);
        else await aborted(AbortSignal.any([other.#gone.signal, stop]));
      } catch (error) {
        if (this.signal.aborted && !signal.aborted) return false;
        // The place in the queue is kept as long as the entry can be renewed.
        if (now || signal.aborted || !(error instanceof CarillonError) || !error.retryable) throw error;
        await new Promise<void>((resolve) => this.#after(againMs(this.#ttlMs), resolve));
      }
    }
  }

  async release(): Promise<void> {
    this.#stop();
    if (this.#key === "") return;
    const options = { ifVersion: this.token, timeoutMs: this.#ttlMs };
    const remove = (): Promise<unknown> => this.#kv.delete(this.#key, options);
    // If the node has died meanwhile, the second request goes to another one. Should that fail too, the entry ends by itself.
    await remove().catch((error: CarillonError) => error.code === "unreachable" && remove()).catch(() => {});
    this.#leave();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.release();
  }

  #renewIn(ms: number): void {
    this.#cancelRenewal = this.#after(ms, () => void this.#renew());
  }

  async #renew(): Promise<void> {
    const options = { timeoutMs: this.#ttlMs / renewals, signal: this.signal };
    try {
      const { ok } = await this.#living(() => this.#kv.renew(this.#key, this.token, this.#ttlMs, options));
      if (!ok) this.#lose();
      else if (!this.#isOver) this.#renewIn(this.#ttlMs / renewals);
    } catch {
      if (!this.#isOver) this.#renewIn(this.#ttlMs / retries);
    }
  }

  /**
   * Makes a request that lets the entry live for its time. Only the node knows when that begins, but it is after the
   * request has been sent. So by the clock here the lock is given up too early rather than too late.
   */
  async #living<T>(request: () => Promise<T>): Promise<T> {
    let state: "asked" | "lives" | "over" = "asked";
    const cancel = this.#after(this.#ttlMs, () => {
      if (state === "lives") this.#lose();
      state = "over";
    });
    try {
      const answer = await request();
      if ((state as string) === "over") this.#lose();
      state = "lives";
      this.#cancelEnd();
      this.#cancelEnd = cancel;
      if (this.#isOver) cancel();
      return answer;
    } catch (error) {
      cancel();
      throw error;
    }
  }

  #lose(): void {
    if (this.#isOver) return;
    this.#stop();
    this.#leave();
    const why = `the lock "${this.name}" could not be renewed in time, and somebody else may have it`;
    this.#lost.abort(new CarillonError("check-failed", `Cannot go on: ${why}`));
  }

  #leave(): void {
    tickets.get(this.#kv)?.delete(this.#key);
    this.#gone.abort();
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

/** Resolves when the entry is gone, or may be. */
async function ended(kv: Kv, key: Uint8Array, after: Version, signal: AbortSignal): Promise<void> {
  try {
    for await (const { kind } of kv.watch({ key }, { after, signal })) if (kind === "delete") return;
  } catch (error) {
    // So much has changed since that the store does not remember it.
    if (!(error instanceof CarillonError) || error.code !== "compacted") throw error;
  }
}
