/**
 * Long polling for `take`. This node's waiting calls form a FIFO queue per consumer, and only as many are
 * woken as there are records, so a record costs the same however many workers are idle.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Micros, Millis } from "../../core/ids.ts";
import { formatPosition } from "../../core/position.ts";
import type { Taken, TakeOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { findToRead, type Found } from "../log/find.ts";
import { generationOf, type Homed } from "../machines/log/command.ts";
import type { QueueMachine } from "../machines/queue/machine.ts";

interface Waiter {
  readonly limit: number;
  readonly mustExist: boolean;
  readonly wake: () => void;
}

interface Wanted {
  readonly consumer: string;
  readonly limit: number;
  /** The wait ends if the consumer is forgotten. */
  readonly mustExist: boolean;
  readonly signal: AbortSignal | undefined;
}

/** How long a caller that has only waited has for its take, before the next one is woken. */
const comeBackMs = 100;

/** When a group's latest timestamp was first seen here. It does not advance while the group is idle. */
const sightings: WeakMap<QueueMachine, { readonly applied: Micros; readonly at: Millis }> = new WeakMap();

/** By log and consumer. An entry exists while it has waiters. */
const waitQueues: WeakMap<QueueMachine, Map<string, Map<string, WaitQueue>>> = new WeakMap();

/**
 * Call this when proposing an append. A waiter's take then follows it in the same tick, and one sync serves both. If the append fails
 * or comes later, that take finds nothing and waits again.
 */
export function expectRecords({ replicas }: Context, { name, home }: Homed): void {
  const queue = replicas.queues.get(home)?.machine;
  if (queue !== undefined) waitQueues.get(queue)?.get(name)?.forEach((waiters) => waiters.wakeAhead());
}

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
    const ofQueue = waitQueues.get(queue) ?? new Map<string, Map<string, WaitQueue>>();
    const ofLog = ofQueue.get(log.name) ?? new Map<string, WaitQueue>();
    const waiters = ofLog.get(consumer) ?? new WaitQueue(context, log, queue, consumer, () => {
      if (ofLog.delete(consumer) && ofLog.size === 0) ofQueue.delete(log.name);
    });
    waitQueues.set(queue, ofQueue.set(log.name, ofLog.set(consumer, waiters)));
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

  wakeAhead(): void {
    const [first] = this.#waiting;
    if (first !== undefined && this.#woken.size === 0) this.#wake(first);
  }

  leave(waiter: Waiter): void {
    this.#waiting.delete(waiter);
    if (this.#woken.delete(waiter)) this.#claimed -= waiter.limit;
    if (this.#waiting.size + this.#woken.size === 0) this.#close();
    else this.#checkSoon();
  }

  /** Keeps the records for a woken waiter until the queue's next command, which is usually its take. */
  leaveAfterTake(waiter: Waiter): void {
    const leave = (): void => {
      cancel();
      unwatch();
      this.leave(waiter);
    };
    const cancel = this.#context.after(comeBackMs, leave);
    const unwatch = this.#queue.watch(this.#log.name, leave);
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
    const applied = this.#log.replica.applied.major;
    if (sightings.get(this.#queue)?.applied !== applied) {
      sightings.set(this.#queue, { applied, at: this.#context.mono() });
    }
    if (this.#queue.consumer(this.#log.name, this.#consumer) === undefined) {
      for (const waiter of this.#waiting) if (waiter.mustExist) this.#wake(waiter);
    }
    const available = this.#queue.available(this.#log.name, this.#consumer);
    for (const waiter of this.#waiting) {
      if (available <= this.#claimed) break;
      this.#wake(waiter);
    }
    const [first] = this.#waiting;
    // A running take finds whatever is due, and this check runs again afterwards.
    if (first === undefined || this.#woken.size > 0) return;
    const due = this.#queue.soonest(this.#log.name, this.#consumer);
    const now = Math.max(this.#log.replica.applied.major, this.#elapsed);
    if (due <= now) return this.#wake(first);
    if (due >= (this.#timer?.due ?? Infinity)) return;
    this.#timer?.cancel();
    const cancel = this.#context.after(Math.max(0, Math.ceil(this.#msUntil(due))) + 1, () => {
      this.#timer = null;
      this.#elapsed = due;
      this.#check();
    });
    this.#timer = { due, cancel };
  }

  /** At most a day, since timers overflow. One that is early costs an empty take. */
  #msUntil(due: Micros): number {
    const { applied, at } = sightings.get(this.#queue)!;
    return Math.min((due - applied) / 1_000 - (this.#context.mono() - at), 86_400_000);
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

  /** Serves `waitOnly`. `found`: the log, if the caller has just read it. */
  async only(name: string, wanted: Wanted, options: TakeOptions, found?: Found): Promise<Taken> {
    const log = found ?? await findToRead(this.#context, name, options, this.#what);
    if (!this.isOver) await this.enqueue(log, wanted, null);
    return { jobs: [], generation: generationOf(log.name), position: formatPosition(log.replica.applied) };
  }

  /** Calls `take` when records may be available. Returns null if the wait ends first, or the caller takes them later. */
  async enqueue<T>(
    log: Found,
    { consumer, limit, mustExist, signal }: Wanted,
    take: (() => Promise<T>) | null,
  ): Promise<T | null> {
    const { requests } = this.#context;
    const waiters = WaitQueue.of(this.#context, log, consumer);
    const waiter: Waiter = { limit, mustExist, wake: () => this.#wake() };
    let isExpected = false;
    try {
      const options = { timeoutMs: this.#waitMs, ...(signal === undefined ? {} : { signal }) };
      await requests.ask<void>({ what: this.#what, write: false, options }, (request) => {
        this.#wake = () => requests.settle(request, undefined);
        waiters.enter(waiter);
      }).catch((error: unknown) => {
        // On a busy node, this request can expire before the timer of the wait has run.
        if (!(error instanceof CarillonError) || error.code !== "timeout") throw error;
        this.isOver = true;
      });
      isExpected = !this.isOver && take === null;
      return this.isOver || take === null ? null : await take();
    } finally {
      if (isExpected) waiters.leaveAfterTake(waiter);
      else waiters.leave(waiter);
    }
  }

  end(): void {
    this.#cancel();
  }
}
