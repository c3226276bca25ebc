/** A clock that moves only when the test says so. */
import type { Clock } from "../../edge/runtime.ts";

export class ManualClock implements Clock {
  #at = 0;
  readonly #alarms = new Set<{ readonly at: number; readonly callback: () => void }>();

  now(): ReturnType<Clock["now"]> {
    return { mono: this.#at, wall: this.#at * 1_000 };
  }

  soon(callback: () => void): void {
    queueMicrotask(callback);
  }

  wakeAt(at: number, callback: () => void): () => void {
    const alarm = { at, callback };
    this.#alarms.add(alarm);
    return () => void this.#alarms.delete(alarm);
  }

  /** Fires the alarms of the next `ms` in order, and lets promises settle before each. */
  async pass(ms: number): Promise<void> {
    for (const end = this.#at + ms;;) {
      await new Promise((resolve) => setImmediate(resolve));
      const [next] = [...this.#alarms].sort((a, b) => a.at - b.at);
      this.#at = Math.max(this.#at, Math.min(next?.at ?? end, end));
      if (next === undefined || next.at > end) return;
      this.#alarms.delete(next);
      next.callback();
    }
  }
}
