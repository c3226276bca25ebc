/** The timeout of a call, and each node's share of it. */
import type { Timers } from "../util/timer.ts";
import type { Closing } from "./closing.ts";

/**
 * How much longer the client waits than the node, so that the node can report the cause of a timeout. The node's
 * timers may be a sixteenth late. `share`: the fraction of the round-trip allowance to add.
 */
export function graceFor(ms: number, share: number = 1): number {
  return 250 * share + ms / 16;
}

/** One signal that aborts when the caller cancels, the client closes, or the timeout expires. */
export class Deadline {
  readonly clock: Timers;
  readonly newController: () => AbortController;
  readonly #controller: AbortController;
  readonly #caller: AbortSignal | undefined;
  readonly #client: Closing;
  readonly #onCancel = (): void => this.#end("cancelled", this.#caller?.reason);
  readonly #onClose = (): void => this.#end("closed");
  /** The length of the current or last wait. */
  ms: number;
  #cancel: (() => void) | undefined;
  /** Why the signal aborted; null until then. */
  ended: "timeout" | "cancelled" | "closed" | null = null;

  constructor(
    clock: Timers,
    caller: AbortSignal | undefined,
    client: Closing,
    ms: number,
    newController: () => AbortController = () => new AbortController(),
  ) {
    this.clock = clock;
    this.newController = newController;
    this.#controller = newController();
    this.ms = ms;
    this.#caller = caller;
    this.#client = client;
    client.add(this.#onClose);
    if (caller?.aborted) this.#onCancel();
    else caller?.addEventListener("abort", this.#onCancel, { once: true });
    this.arm(ms, graceFor(ms));
  }

  /** Starts a new timeout of `ms` plus `moreMs`. Error messages report only `ms`. */
  arm(ms: number, moreMs: number = 0): void {
    this.ms = ms;
    if (this.ended === null) this.#cancel = this.clock.after(ms + moreMs, () => this.#end("timeout"));
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  get reason(): unknown {
    return this.#controller.signal.reason;
  }

  /** Stops the timer. Cancellation and closing still abort the signal. */
  disarm(): void {
    this.#cancel?.();
  }

  clear(): void {
    this.disarm();
    this.#client.delete(this.#onClose);
    this.#caller?.removeEventListener("abort", this.#onCancel);
  }

  #end(why: "timeout" | "cancelled" | "closed", reason?: unknown): void {
    if (this.ended !== null) return;
    this.ended = why;
    // The reader of a stream may never call `clear`.
    this.disarm();
    this.#controller.abort(reason);
  }
}

/**
 * One node's share of a call's timeout, after which the next node is tried. Its signal also aborts when the call
 * ends.
 */
export class Share {
  readonly ms: number;
  readonly #controller: AbortController;
  readonly #cancel: () => void;
  /** Whether the node has used up its time. */
  over = false;

  /** `waitMs`: the long-poll part of the timeout, which is not shared. `wholeWaitMs`: that before earlier attempts. */
  constructor(deadline: Deadline, nodes: number, waitMs = 0, wholeWaitMs = 0) {
    this.#controller = deadline.newController();
    this.ms = waitMs + Math.ceil((deadline.ms - wholeWaitMs) / nodes);
    const end = (): void => this.#controller.abort(deadline.reason);
    this.#cancel = deadline.clock.after(this.ms + graceFor(this.ms, 1 / nodes), () => {
      this.over = true;
      end();
    });
    if (deadline.signal.aborted) end();
    else deadline.signal.addEventListener("abort", end, { once: true });
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  /** Ends it early. */
  abort(): void {
    this.#controller.abort();
  }

  /** Call this once the node starts responding. The body may take the rest of the call's timeout. */
  disarm(): void {
    this.#cancel();
  }
}
