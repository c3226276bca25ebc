/**
 * Matches responses to waiting callers by request number. Every call that cannot complete immediately waits here and
 * ends in exactly one way: answered, refused, timed out, cancelled, or closed.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId, Millis } from "../../core/ids.ts";
import type { Position } from "../../core/position.ts";
import { errorFrom, type Parts } from "../../core/reasons.ts";
import { type Phase, type PhaseTimer, type PhaseTimes, timerOf } from "../phases.ts";

export interface Call {
  /** What the call does, as the end of "Cannot …". Called only for an error. */
  readonly what: () => string;
  /** A write that ends without a response may still have been applied. */
  readonly write: boolean;
  readonly options: { readonly signal?: AbortSignal; readonly timeoutMs?: number } | undefined;
  /** How many partial responses to wait for; default one. */
  readonly parts?: number;
  /** The replica that a read waits for, and whether it asks a quorum of its groups; see outages.ts. */
  readonly replica?: {
    readonly home: GroupId;
    readonly groups: readonly GroupId[];
    readonly applied: Position;
  };
  readonly asksQuorum?: boolean;
  /** What the wait counts as. Default: `consensus` for a write or a wait for a replica, otherwise nothing. */
  readonly phase?: Phase;
  /** What the call waits for, for the error of a timeout. */
  readonly cause?: string | (() => string | undefined) | undefined;
}

interface PendingCall {
  readonly request: number;
  readonly call: Call;
  readonly queue: TimeoutQueue;
  /** The step of the queue at which the call times out. */
  readonly due: number;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: CarillonError) => void;
  /** The partial responses so far, by part; null if a single response is expected. */
  readonly gathered: Map<number, unknown> | null;
  readonly unlisten: (() => void) | null;
  /** Undefined unless the wait is measured. The next three are its arguments for `endWait`. */
  readonly timer: PhaseTimer | undefined;
  phase: Phase;
  beganMs: Millis;
  within: PhaseTimes | null;
  /** Its neighbours in the queue. */
  older: PendingCall | null;
  newer: PendingCall | null;
}

/**
 * Calls with the same time-out, oldest first. Nearly all calls use the same one, so a single slow timer
 * serves them all. A call times out at most a sixteenth of its time late, and never early. If there are so
 * many different time-outs that similar ones share a queue, it may be an eighth.
 */
interface TimeoutQueue {
  readonly timeoutMs: number;
  /** A linked list, which costs a call much less than a set. */
  oldest: PendingCall | null;
  newest: PendingCall | null;
  steps: number;
  cancel: () => void;
}

const stepsPerTimeout = 16;
/**
 * Once there are this many queues, time-outs are rounded up. Calls that get the rest of a longer deadline
 * have a different time-out each time.
 */
const exactQueuesMax = 32;

export interface RequestLimits {
  readonly timeoutMs: number;
  readonly timeoutMsMax: number;
}

export class Requests {
  /** Called when a write fails that may still be applied. */
  onAbandoned: ((request: number) => void) | null = null;
  readonly #after: (ms: number, callback: () => void) => () => void;
  readonly #limits: RequestLimits;
  readonly #trouble: () => Pick<Parts, "kind" | "text">;
  readonly #tickMs: () => Millis | null;
  readonly #waiting = new Map<number, PendingCall>();
  readonly #queues = new Map<number, TimeoutQueue>();
  #last = 0;
  /** New calls are refused. Those that wait may still be answered, until `#closed`. */
  #refuses = false;
  #closed = false;

  /** `trouble`: a known problem of this node, for the error of a call that timed out; no text for none. `tickMs`: see `Orderer`. */
  constructor(
    after: (ms: number, callback: () => void) => () => void,
    limits: RequestLimits,
    trouble: () => Pick<Parts, "kind" | "text"> = () => ({ text: "" }),
    tickMs: () => Millis | null = () => null,
  ) {
    this.#after = after;
    this.#limits = limits;
    this.#trouble = trouble;
    this.#tickMs = tickMs;
  }

  get count(): number {
    return this.#waiting.size;
  }

  /** The number of calls so far. */
  get begun(): number {
    return this.#last;
  }

  get closed(): boolean {
    return this.#refuses;
  }

  /**
   * Calls `start` with a request number, and waits until `settle` or `fail` is called with that number, which may
   * happen during `start`. Resolves to the response, or to a map of the partial responses if there are several parts.
   * Rejects with `timeout`, `cancelled`, `closed`, or the error given to `fail`.
   */
  ask<T>(call: Call, start: (request: number) => void): Promise<T> {
    return new Promise<T>((resolve, reject) => {
      const { options } = call;
      if (this.#refuses) throw new CarillonError("closed", `Cannot ${call.what()}: this node is closed`);
      const signal = options?.signal;
      if (signal?.aborted) {
        throw new CarillonError("cancelled", `Cannot ${call.what()}: it was cancelled before it began`);
      }
      const request = ++this.#last;
      const queue = this.#queueFor(
        checkTimeout(options?.timeoutMs ?? this.#limits.timeoutMs, this.#limits.timeoutMsMax),
      );
      let unlisten: (() => void) | null = null;
      if (signal !== undefined) {
        const abort = () => this.fail(request, ended(call, "cancelled", "it was cancelled"));
        signal.addEventListener("abort", abort, { once: true });
        unlisten = () => signal.removeEventListener("abort", abort);
      }
      const { phase = call.write || call.replica !== undefined ? "consensus" : null } = call;
      if (phase === null) timerOf(options)?.skipWait();
      const timer = phase === null ? undefined : timerOf(options);
      const waiting: PendingCall = {
        request,
        call,
        queue,
        due: queue.steps + stepsPerTimeout + 1,
        resolve: resolve as (value: unknown) => void,
        reject,
        gathered: (call.parts ?? 1) > 1 ? new Map() : null,
        unlisten,
        timer,
        phase: phase ?? "consensus",
        beganMs: timer?.beginWait() ?? 0,
        within: null,
        older: queue.newest,
        newer: null,
      };
      this.#waiting.set(request, waiting);
      if (queue.newest === null) queue.oldest = waiting;
      else queue.newest.newer = waiting;
      queue.newest = waiting;
      try {
        start(request);
      } catch (error) {
        this.#end(waiting);
        throw error;
      }
    });
  }

  has(request: number): boolean {
    return this.#waiting.has(request);
  }

  /** The rest of the call's wait counts as another phase. */
  enterPhase(request: number, phase: Phase): void {
    const waiting = this.#waiting.get(request);
    if (waiting?.timer === undefined) return;
    waiting.timer.endWait(waiting.phase, waiting.beganMs, null);
    waiting.phase = phase;
    waiting.beganMs = waiting.timer.beginWait();
  }

  /** Reports the parts of the call's wait that were other phases. Call it before the call ends. */
  explain(request: number, within: PhaseTimes | undefined): void {
    const waiting = this.#waiting.get(request);
    if (waiting !== undefined) waiting.within = within ?? null;
  }

  /** The calls that wait for a replica. */
  reads(): readonly { readonly request: number; readonly call: Call }[] {
    return [...this.#waiting.values()].filter(({ call }) => call.replica !== undefined);
  }

  /** Returns a function that tells whether any of the current writes, or calls that wait for a replica, still waits. */
  inFlight(): () => boolean {
    const calls = [...this.#waiting.values()].filter(({ call }) => call.write || call.replica !== undefined);
    return () => calls.some(({ request }) => this.#waiting.has(request));
  }

  /** Gives a call its response, or one part of it. Does nothing if the call is no longer waiting. */
  settle(request: number, value: unknown, part = 0): void {
    const waiting = this.#waiting.get(request);
    if (waiting === undefined) return;
    if (waiting.gathered !== null) {
      waiting.gathered.set(part, value);
      if (waiting.gathered.size < waiting.call.parts!) return;
    }
    this.#end(waiting);
    waiting.resolve(waiting.gathered ?? value);
  }

  fail(request: number, error: CarillonError): void {
    const waiting = this.#waiting.get(request);
    if (waiting === undefined) return;
    this.#end(waiting);
    if (waiting.call.write && error.outcome !== "none") this.onAbandoned?.(request);
    waiting.reject(error);
  }

  /**
   * Refuses new calls; those that wait are still answered. The returned function counts them: writes, and all
   * others.
   */
  finish(): () => { readonly writes: number; readonly others: number } {
    this.#refuses = true;
    return () => {
      const writes = [...this.#waiting.values()].filter(({ call }) => call.write).length;
      return { writes, others: this.#waiting.size - writes };
    };
  }

  /** Rejects all waiting calls, and new ones. */
  close(): void {
    this.#refuses = this.#closed = true;
    for (const waiting of [...this.#waiting.values()]) {
      this.fail(waiting.request, ended(waiting.call, "closed", "this node is closing"));
    }
    for (const queue of this.#queues.values()) queue.cancel();
    this.#queues.clear();
  }

  #end(waiting: PendingCall): void {
    // `start` may throw after it has settled the call.
    if (!this.#waiting.delete(waiting.request)) return;
    const { queue, older, newer } = waiting;
    if (older === null) queue.oldest = newer;
    else older.newer = newer;
    if (newer === null) queue.newest = older;
    else newer.older = older;
    waiting.older = waiting.newer = null;
    waiting.unlisten?.();
    waiting.timer?.endWait(waiting.phase, waiting.beganMs, waiting.within, this.#tickMs());
  }

  #queueFor(wantedMs: number): TimeoutQueue {
    const timeoutMs = this.#queues.size < exactQueuesMax || this.#queues.has(wantedMs)
      ? wantedMs
      : rounded(wantedMs);
    let queue = this.#queues.get(timeoutMs);
    if (queue === undefined) {
      queue = { timeoutMs, oldest: null, newest: null, steps: 0, cancel: () => {} };
      this.#queues.set(timeoutMs, queue);
      this.#arm(queue);
    }
    return queue;
  }

  #arm(queue: TimeoutQueue): void {
    queue.cancel = this.#after(queue.timeoutMs / stepsPerTimeout, () => this.#step(queue));
  }

  #step(queue: TimeoutQueue): void {
    if (this.#closed) return;
    queue.steps++;
    while (queue.oldest !== null && queue.oldest.due <= queue.steps) {
      const waiting = queue.oldest;
      const { kind, text } = this.#trouble();
      const { cause } = waiting.call;
      const trouble = [text, kind === undefined && (typeof cause === "function" ? cause() : cause)].filter(
        Boolean,
      ).join(", and ");
      const state = `no response within ${waiting.call.options?.timeoutMs ?? queue.timeoutMs} ms${
        trouble === "" ? "" : `, and ${trouble}`
      }`;
      this.fail(waiting.request, ended(waiting.call, "timeout", state, kind));
    }
    if (queue.oldest === null) this.#queues.delete(queue.timeoutMs);
    else this.#arm(queue);
  }
}

/** Rounds up to the next of sixteen steps between two powers of two. */
function rounded(timeoutMs: number): number {
  const step = 2 ** (Math.floor(Math.log2(timeoutMs)) - 4);
  return Math.ceil(timeoutMs / step) * step;
}

function ended(
  call: Call,
  code: "timeout" | "cancelled" | "closed",
  text: string,
  kind?: Parts["kind"],
): CarillonError {
  const remark = call.write ? "; it may still be applied" : "";
  return errorFrom(code, { kind, action: call.what(), text, remark }, {
    outcome: call.write ? "unknown" : "none",
    retryable: code === "timeout",
  });
}

function checkTimeout(timeoutMs: number, max: number): number {
  if (typeof timeoutMs === "number" && timeoutMs > 0 && timeoutMs <= max) return timeoutMs;
  throw new CarillonError(
    "bad-request",
    `Cannot wait ${timeoutMs} ms: timeoutMs must be a number above 0 and at most ${max}`,
    {
      facts: { limit: max },
    },
  );
}
