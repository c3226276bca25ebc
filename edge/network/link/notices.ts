/**
 * Defers callbacks to the host to the event loop, so that they are never re-entrant, and deduplicates log
 * messages.
 */
import type { Clock } from "../../runtime.ts";
import type { LinkEvents } from "./link.ts";

/** Bounds the messages remembered for deduplication, so that unauthenticated senders cannot exhaust memory. */
const noticesMax = 64;

export class Notices {
  readonly #clock: Clock;
  readonly #events: LinkEvents;
  readonly #noticed = new Set<string>();
  #closed = false;

  constructor(clock: Clock, events: LinkEvents) {
    this.#clock = clock;
    this.#events = events;
  }

  /** For messages that unauthenticated senders can trigger at will. */
  once(message: string): void {
    if (this.#noticed.has(message) || this.#noticed.size >= noticesMax) return;
    this.#noticed.add(message);
    this.tell(message);
  }

  /** Call after a state change: messages may then be logged again. */
  forget(): void {
    this.#noticed.clear();
  }

  tell(message: string): void {
    this.later(() => this.#events.onNotice(message));
  }

  later(call: () => void): void {
    this.#clock.soon(() => {
      if (!this.#closed) call();
    });
  }

  /** Nothing is reported after this call. */
  close(): void {
    this.#closed = true;
  }
}
