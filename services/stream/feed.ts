/**
 * An endless pull-based async iterator: nothing is fetched until the caller asks. Unlike a generator's, its
 * `return` also ends a pending `next`.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Endable } from "../call/context.ts";
import { roomOf, type StreamRoom } from "../call/memory/stream_room.ts";

export interface FeedSource<T> {
  /** The next item if there is one now. May throw, which ends the stream with that error. */
  take(): T | null;
  /** Called once when the stream has ended, for whatever reason. */
  stop(): void;
}

interface Pending<T> {
  readonly resolve: (result: IteratorResult<T, undefined>) => void;
  readonly reject: (error: unknown) => void;
}

const never = (): boolean => false;

export class Feed<T> implements AsyncIterableIterator<T, undefined>, Endable {
  /** Undefined unless the stream is sent to a client or a peer. */
  readonly room: StreamRoom | undefined;
  /** Whether it is known to have emitted all that this node has applied. Only watches tell. */
  isDrained: () => boolean = never;
  #source: FeedSource<T>;
  readonly #feeds: Set<Endable>;
  readonly #signal: AbortSignal | undefined;
  readonly #pending: Pending<T>[] = [];
  #ended = false;
  #pauses = 0;
  /** The error that ended the stream while no `next` waited. The following `next` reports it, once. */
  #error: { readonly error: unknown } | null = null;

  /** The stream is in `feeds` until it ends. */
  constructor(source: FeedSource<T>, feeds: Set<Endable>, signal: AbortSignal | undefined) {
    this.#source = source;
    this.#feeds = feeds;
    this.#signal = signal;
    this.room = roomOf(signal);
    feeds.add(this);
    signal?.addEventListener("abort", this.#abort, { once: true });
    if (signal?.aborted) this.#abort();
  }

  get hasEnded(): boolean {
    return this.#ended;
  }

  get isPaused(): boolean {
    return this.#pauses > 0;
  }

  /** Whether a `next` waits for an item. */
  get hasPendingRead(): boolean {
    return this.#pending.length > 0;
  }

  next(): Promise<IteratorResult<T, undefined>> {
    return new Promise((resolve, reject) => {
      if (this.#ended) {
        const failure = this.#error;
        this.#error = null;
        return failure === null ? resolve({ value: undefined, done: true }) : reject(failure.error);
      }
      this.#pending.push({ resolve, reject });
      this.wake();
    });
  }

  /** The next item if there is one now, without a promise. An error is left for `next` to throw. */
  poll(): T | null {
    try {
      return this.#ended || this.isPaused ? null : this.#source.take();
    } catch (error) {
      this.fail(error);
      return null;
    }
  }

  return(): Promise<IteratorResult<T, undefined>> {
    this.#error = null;
    this.#end();
    for (const { resolve } of this.#pending.splice(0)) resolve({ value: undefined, done: true });
    return Promise.resolve({ value: undefined, done: true });
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  /**
   * Wraps a callback invoked by a replica, a timer or the core's tick, so that an exception fails only this
   * stream.
   */
  guard<Args extends unknown[]>(callback: (...args: Args) => void): (...args: Args) => void {
    return (...args) => {
      try {
        callback(...args);
      } catch (error) {
        this.fail(error);
      }
    };
  }

  /** Stops the source, and continues with another. */
  replace(source: FeedSource<T>): void {
    this.#source.stop();
    this.#source = source;
  }

  /** Emits no item until the returned function is called. The stream can still end meanwhile. */
  pause(): () => void {
    this.#pauses++;
    return () => {
      this.#pauses--;
      this.wake();
    };
  }

  /** Call when the source may have a new item. */
  wake(): void {
    try {
      while (!this.#ended && !this.isPaused && this.#pending.length > 0) {
        const value = this.#source.take();
        if (value === null) return;
        this.#pending.shift()!.resolve({ value, done: false });
      }
    } catch (error) {
      this.fail(error);
    }
  }

  /** Ends the stream with an error. The oldest pending `next` throws it, or else the following one. */
  fail(error: unknown): void {
    if (this.#ended) return;
    this.#end();
    const waiting = this.#pending.splice(0);
    if (waiting.length === 0) this.#error = { error };
    waiting.forEach(({ resolve, reject }, index) =>
      index === 0 ? reject(error) : resolve({ value: undefined, done: true })
    );
  }

  readonly #abort = (): void => {
    this.fail(new CarillonError("cancelled", "Cannot continue this stream: it was cancelled"));
  };

  #end(): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#feeds.delete(this);
    this.#signal?.removeEventListener("abort", this.#abort);
    this.#source.stop();
  }
}
