/**
 * Holds the calls and streams of a node until it knows its cluster's configuration, since its file may give keys and logs to other
 * groups (docs/design/placement.md#one-source-of-configuration). The gate is open unless the edge closes it.
 */
import type { CarillonError } from "../../core/errors.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "./context.ts";

type What = () => string;

interface Waiter {
  readonly begin: () => void;
  /** Absent for a stream, which waits without a limit. */
  readonly call?: { readonly request: number; readonly what: What };
}

const cause = "this node has yet to learn its cluster's configuration";

export class Gate {
  readonly #context: Context;
  /** In order of arrival. Null while the gate is open. */
  #waiters: Set<Waiter> | null = null;

  constructor(context: Context) {
    this.#context = context;
  }

  get isOpen(): boolean {
    return this.#waiters === null;
  }

  /** Runs a call once the gate is open, with the rest of its timeout. */
  pass<Options extends CallOptions | undefined, T>(
    what: What,
    options: Options,
    run: (options: Options) => Promise<T>,
  ): Promise<T> {
    const waiters = this.#waiters;
    if (waiters === null) return run(options);
    const { requests, limits, mono } = this.#context;
    const end = mono() + (options?.timeoutMs ?? limits.timeoutMs);
    return requests.ask({ what, options, write: false, cause }, (request) => {
      const begin = (): void => {
        if (!requests.has(request)) return;
        const timeoutMs = Math.max(1, Math.ceil(end - mono()));
        requests.settle(request, Promise.try(run, { ...options, timeoutMs } as Options));
      };
      waiters.add({ begin, call: { request, what } });
    });
  }

  /** Begins a stream once the gate is open. `begin` must not throw. Returns a function that cancels the wait. */
  passStream(begin: () => void): () => void {
    const [waiters, waiter] = [this.#waiters, { begin }];
    if (waiters === null) begin();
    else waiters.add(waiter);
    return () => void waiters?.delete(waiter);
  }

  close(): void {
    this.#waiters ??= new Set();
  }

  /** Begins the waiting calls in their order, before any new one can overtake them. */
  open(): void {
    const waiters = this.#waiters;
    this.#waiters = null;
    for (const { begin } of waiters ?? []) begin();
  }

  /** Fails the waiting calls for which `errorOf` has an error, and drops those that have ended. Call it often while the gate is closed. */
  sweep(errorOf: (what: What) => CarillonError | null): void {
    const { requests } = this.#context;
    for (const waiter of this.#waiters ?? []) {
      if (waiter.call === undefined) continue;
      const { request, what } = waiter.call;
      const error = requests.has(request) ? errorOf(what) : null;
      if (error !== null) requests.fail(request, error);
      if (!requests.has(request)) this.#waiters!.delete(waiter);
    }
  }
}

const gates = new WeakMap<Context["requests"], Gate>();

/** The gate of the users' data. All contexts of a node share it. */
export function gateOf(context: Context): Gate {
  let gate = gates.get(context.requests);
  if (gate === undefined) gates.set(context.requests, gate = new Gate(context));
  return gate;
}
