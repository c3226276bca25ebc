/**
 * Long polling for `take`. This node's waiting calls form a FIFO queue per consumer, and only as many are
 * woken as there are records, so a record costs the same however many workers are idle.
 */
import type { Micros } from "../../core/ids.ts";
import type { Context } from "../call/context.ts";
import type { Found } from "../log/find.ts";
import type { QueueMachine } from "../machines/queue/machine.ts";

interface Waiter {
  readonly limit: number;
  readonly wake: () => void;
}

/** By "log consumer". An entry exists while it has waiters. */
const waitQueues: WeakMap<QueueMachine, Map<string, WaitQueue>> = new WeakMap();

class WaitQueue {
  readonly #context: Context;
  readonly #log: Found;
  readonly #queue: QueueMachine;
  readonly #consumer: string;
  readonly #close: () => void;
  /** Oldest first. */
  readonly #waiting: Set<Waiter> = new Set();
  /** The waiters that were woken and are still taking, and the sum of their limits. */
  readonly #woken: Set<Waiter> = new Set();
  #claimed = 0;
  #isCheckPending = false;
  #timer: { readonly due: Micros; readonly cancel: () => void } | null = null;
  /** The timestamp that the last timer waited for. No command may have passed it yet. */
  #elapsed: Micros = 0;

  static of(context: Context, log: Found, consumer: string): WaitQueue {
    const queue = context.replicas.queue(log.home).machine;
    const ofQueue = waitQueues.get(queue) ?? new Map<string, WaitQueue>();
    const key = `${log.name} ${consumer}`;
    const waiters = ofQueue.get(key) ??
      new WaitQueue(context, log, queue, consumer, () => ofQueue.delete(key));
    waitQueues.set(queue, ofQueue.set(key, waiters));
    return waiters;
  }

  constructor(context: Context, log: Found, queue: QueueMachine, consumer: string, forget: () => void) {
    this.#context = context;
    this.#log = log;
    this.#queue = queue;
    this.#consumer = consumer;
    const changed = (): void => this.#checkSoon();
    const ends = [log.machine.watch(log.name, changed), queue.watch(log.name, changed), forget];
    this.#close = () => {
      this.#timer?.cancel();
      for (const end of ends) end();
    };
  }

  enter(waiter: Waiter): void {
    this.#waiting.add(waiter);
    this.#checkSoon();
  }

  leave(waiter: Waiter): void {
    this.#waiting.delete(waiter);
    if (this.#woken.delete(waiter)) this.#claimed -= waiter.limit;
    if (this.#waiting.size + this.#woken.size === 0) this.#close();
    else this.#checkSoon();
  }

  /** Watchers are called in the middle of a command. */
  #checkSoon(): void {
    if (this.#isCheckPending) return;
    this.#isCheckPending = true;
    void Promise.resolve().then(() => {
      this.#isCheckPending = false;
      this.#check();
    });
  }

  #check(): void {
    const available = this.#queue.available(this.#log.name, this.#consumer);
    for (const waiter of this.#waiting) {
      if (available <= this.#claimed) break;
      this.#wake(waiter);
    }
    const [first] = this.#waiting;
    // A running take finds whatever is due, and this check runs again afterwards.
    if (first === undefined || this.#woken.size > 0) return;
    const due = this.#queue.consumer(this.#log.name, this.#consumer)?.soonest ?? Infinity;
    const now = Math.max(this.#log.replica.applied.major, this.#elapsed);
    if (due <= now) return this.#wake(first);
    if (due >= (this.#timer?.due ?? Infinity)) return;
    this.#timer?.cancel();
    const cancel = this.#context.after(Math.ceil((due - now) / 1_000) + 1, () => {
      this.#timer = null;
      this.#elapsed = due;
      this.#check();
    });
    this.#timer = { due, cancel };
  }

  #wake(waiter: Waiter): void {
    this.#waiting.delete(waiter);
    this.#woken.add(waiter);
    this.#claimed += waiter.limit;
    // Its command advances the applied timestamp, even if the timer was early by the group's clock.
    this.#elapsed = 0;
    waiter.wake();
  }
}

/** The wait of one `take` call. */
export class Wait {
  isOver: boolean;
  readonly #context: Context;
  readonly #waitMs: number;
  readonly #what: () => string;
  #cancel = (): void => {};
  #wake = (): void => {};

  constructor(context: Context, waitMs: number, what: () => string) {
    this.#context = context;
    this.#waitMs = waitMs;
    this.#what = what;
    this.isOver = waitMs === 0;
    if (this.isOver) return;
    this.#cancel = context.after(waitMs, () => {
      this.isOver = true;
      this.#wake();
    });
  }

  /** Calls `take` when records may be available. Returns null if the wait ends first. */
  async enqueue<T>(
    log: Found,
    { consumer, limit, signal }: {
      readonly consumer: string;
      readonly limit: number;
      readonly signal: AbortSignal | undefined;
    },
    take: () => Promise<T>,
  ): Promise<T | null> {
    const { requests } = this.#context;
    const waiters = WaitQueue.of(this.#context, log, consumer);
    const waiter: Waiter = { limit, wake: () => this.#wake() };
    try {
      const options = { timeoutMs: this.#waitMs, ...(signal === undefined ? {} : { signal }) };
      await requests.ask<void>({ what: this.#what, write: false, options }, (request) => {
        this.#wake = () => requests.settle(request, undefined);
        waiters.enter(waiter);
      });
      return this.isOver ? null : await take();
    } finally {
      waiters.leave(waiter);
    }
  }

  end(): void {
    this.#cancel();
  }
}
