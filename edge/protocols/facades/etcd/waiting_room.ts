/**
 * Unary calls wait here while the node has no room for them. etcd takes thousands of calls at once, and its clients do not
 * repeat a write that was refused. They get at most three quarters of the room, so that the HTTP port keeps some.
 */
import type { Access } from "../../../access/access.ts";
import type { Timers } from "../../../util/timer.ts";

/** etcd refuses writes once 5 000 are pending. */
export const waitingMax = 8_192;
const waitingBytesMax = 16 << 20;
/** Nothing here notices when the requests of the HTTP port end. */
const pollMs = 20;

interface Waiter {
  readonly deadline: number;
  /** Its request has arrived whole. */
  readonly isReady: () => boolean;
  readonly enter: () => void;
  readonly refuse: (error: unknown) => void;
}

export class WaitingRoom {
  readonly #admission: Access["admission"];
  readonly #clock: Timers;
  /** In the order of arrival. */
  readonly #waiters = new Set<Waiter>();
  #bytes = 0;
  #running = 0;
  #isPolling = false;

  constructor({ admission, clock }: Pick<Access, "admission" | "clock">) {
    this.#admission = admission;
    this.#clock = clock;
  }

  /** Whether a call that arrives now has to wait. */
  get isNeeded(): boolean {
    return this.#waiters.size > 0 || !this.#hasRoom;
  }

  /** Counts an admitted call until `leave`. */
  enter(): void {
    this.#running++;
  }

  leave(): void {
    this.#running--;
    this.#letIn();
  }

  /**
   * Reads the request, so that its size is known, and calls `admit` with that size once it is its turn. Throws
   * `overloaded` if too much is waiting, or at the deadline.
   */
  async wait<T>(
    read: (hold: (bytes: number) => void) => Promise<T>,
    admit: (bytes: number) => void,
    timeoutMs: number,
  ): Promise<T> {
    if (this.#waiters.size >= waitingMax) throw this.#refusal();
    let [bytes, isWaiting, request] = [0, true, null as { readonly value: T } | null];
    const hold = (more: number): void => {
      if (!isWaiting || this.#bytes + more > waitingBytesMax) throw this.#refusal();
      this.#bytes += more;
      bytes += more;
    };
    try {
      return await new Promise<T>((resolve, reject) => {
        const waiter: Waiter = {
          deadline: this.#clock.mono() + timeoutMs,
          isReady: () => request !== null,
          enter: () => (admit(bytes), resolve(request!.value)),
          refuse: (error) => (this.#waiters.delete(waiter), reject(error)),
        };
        this.#waiters.add(waiter);
        this.#poll();
        read(hold).then((value) => (request = { value }, this.#letIn()), waiter.refuse);
      });
    } finally {
      isWaiting = false;
      this.#bytes -= bytes;
    }
  }

  get #hasRoom(): boolean {
    return this.#running < this.#admission.room * 3 / 4 && !this.#admission.full;
  }

  #letIn(): void {
    for (const waiter of this.#waiters) {
      if (!this.#hasRoom) return;
      if (!waiter.isReady()) continue;
      this.#waiters.delete(waiter);
      try {
        waiter.enter();
      } catch (error) {
        waiter.refuse(error);
      }
    }
  }

  #poll(): void {
    if (this.#isPolling || this.#waiters.size === 0) return;
    this.#isPolling = true;
    this.#clock.after(pollMs, () => {
      this.#isPolling = false;
      const now = this.#clock.mono();
      for (const waiter of this.#waiters) if (waiter.deadline <= now) waiter.refuse(this.#refusal());
      this.#letIn();
      this.#poll();
    });
  }

  #refusal(): Error {
    this.#admission.count();
    return this.#admission.refusal();
  }
}
