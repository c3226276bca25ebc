/**
 * Room for the multi-group commands that this node proposes, while they are parked. Without it, a whole burst would be
 * admitted before any of it is parked (docs/design/store.md#waiting-for-room).
 */
import type { Millis } from "../../../core/ids.ts";
import type { ParkedClaim } from "../../../services/call/memory/key_space.ts";

/** The commands that wait may have this many times the bytes of the room. They are far smaller than when they are parked. */
const waitingFactor = 4;

interface Waiter extends ParkedClaim {
  readonly sinceMs: Millis;
  readonly admit: (release: () => void) => void;
}

export class ParkedRoom {
  readonly #now: () => Millis;
  readonly #bytesMax: number;
  /** Oldest first. */
  readonly #waiting = new Set<Waiter>();
  #bytes = 0;
  #waitingBytes = 0;
  /** How long the last command has held its room. */
  #heldMs: Millis = 0;

  constructor(now: () => Millis, bytesMax: number) {
    this.#now = now;
    this.#bytesMax = bytesMax;
  }

  /** Returns the function that releases the room; null if there is none, or others wait for it. */
  reserve(bytes: number): (() => void) | null {
    return this.#waiting.size === 0 && this.#fits(bytes) ? this.#take(bytes) : null;
  }

  /** Calls `admit` once the room is reserved. Returns a function that ends the wait; null if too many wait. */
  wait(claim: ParkedClaim, admit: (release: () => void) => void): (() => void) | null {
    if (this.#waitingBytes >= waitingFactor * this.#bytesMax) return null;
    const waiter = { ...claim, sinceMs: this.#now(), admit };
    this.#waiting.add(waiter);
    this.#waitingBytes += claim.waitingBytes;
    return () => {
      if (this.#remove(waiter)) this.#admitWaiting();
    };
  }

  /** A command that is larger than the room goes alone. */
  #fits(bytes: number): boolean {
    return this.#bytes === 0 || this.#bytes + bytes <= this.#bytesMax;
  }

  #take(bytes: number): () => void {
    const sinceMs = this.#now();
    this.#bytes += bytes;
    return () => {
      this.#bytes -= bytes;
      this.#heldMs = this.#now() - sinceMs;
      this.#admitWaiting();
    };
  }

  #remove(waiter: Waiter): boolean {
    if (!this.#waiting.delete(waiter)) return false;
    this.#waitingBytes -= waiter.waitingBytes;
    return true;
  }

  /**
   * Commands that would probably miss their deadline come last. In strict order, a long queue would admit each just before
   * its deadline, and all would time out.
   */
  #admitWaiting(): void {
    const now = this.#now();
    for (const takesLate of [false, true]) {
      for (const waiter of this.#waiting) {
        const { bytes, sinceMs, timeoutMs, admit } = waiter;
        const isLate = sinceMs + timeoutMs - now < Math.min(2 * this.#heldMs, timeoutMs / 2);
        if (isLate && !takesLate) continue;
        if (!this.#fits(bytes)) return;
        this.#remove(waiter);
        admit(this.#take(bytes));
      }
    }
  }
}
