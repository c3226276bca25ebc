/** Virtual time: events run in order of time, then of scheduling, and the clock jumps from one to the next. */
import { assert } from "../../core/assert.ts";
import type { Millis } from "../../core/ids.ts";

export interface Event {
  readonly time: Millis;
  readonly sequence: number;
  readonly run: () => void;
  /** Its place in the heap; −1 once it has run or is cancelled. */
  index: number;
}

export class EventQueue {
  /** True time in milliseconds since the run began. No node ever sees it. */
  now: Millis = 0;
  readonly #heap: Event[] = [];
  #scheduled = 0;

  get size(): number {
    return this.#heap.length;
  }

  at(time: Millis, run: () => void): Event {
    assert(!Number.isNaN(time), "Cannot schedule an event: its time is not a number");
    const event: Event = { time: Math.max(time, this.now), sequence: this.#scheduled++, run, index: -1 };
    this.#rise(event, this.#heap.push(event) - 1);
    return event;
  }

  after(delay: Millis, run: () => void): Event {
    return this.at(this.now + delay, run);
  }

  /** Most timeouts are cancelled, and would fill the heap if they stayed in it. */
  cancel(event: Event | null): void {
    if (event !== null && event.index >= 0) this.#remove(event);
  }

  /** Runs the next event. False if there is none at or before `until`. */
  step(until: Millis): boolean {
    const event = this.#heap[0];
    if (event === undefined || event.time > until) return false;
    this.#remove(event);
    this.now = event.time;
    event.run();
    return true;
  }

  /** Moves the gap down to a leaf, and fills it with the last event, which seldom rises far. */
  #remove(event: Event): void {
    const heap = this.#heap;
    const last = heap.pop()!;
    let at = event.index;
    event.index = -1;
    if (last === event) return;
    for (let child = 2 * at + 1; child < heap.length; child = 2 * at + 1) {
      if (child + 1 < heap.length && before(heap[child + 1]!, heap[child]!)) child++;
      this.#place(heap[child]!, at);
      at = child;
    }
    this.#rise(last, at);
  }

  #rise(event: Event, at: number): void {
    while (at > 0) {
      const parent = (at - 1) >> 1;
      if (!before(event, this.#heap[parent]!)) break;
      this.#place(this.#heap[parent]!, at);
      at = parent;
    }
    this.#place(event, at);
  }

  #place(event: Event, at: number): void {
    this.#heap[at] = event;
    event.index = at;
  }
}

function before(a: Event, b: Event): boolean {
  return a.time < b.time || (a.time === b.time && a.sequence < b.sequence);
}
