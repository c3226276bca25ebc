/** The serving side of a bundle: cancels its calls with the request, and gathers the replies that are ready at the same time. */
import type { Packed } from "./codec.ts";
import { bundleBytesMax } from "./transport.ts";

interface Ready {
  readonly reply: Packed;
  /** Ends the call's admission, which bounds the replies that wait to be sent. */
  readonly leave: (() => void) | undefined;
}

export class BundleReplies implements AsyncIterable<readonly Packed[]> {
  /** Null once the call has ended. One signal for all would search its listeners at each change, and Node.js warns of many. */
  readonly #stops: (AbortController | null)[];
  readonly #ready: Ready[] = [];
  #unsent: number;
  #isOver = false;
  #wake = (): void => {};

  constructor(calls: number, signal: AbortSignal) {
    this.#stops = Array.from({ length: calls }, () => new AbortController());
    this.#unsent = calls;
    signal.addEventListener("abort", () => this.#end());
    if (signal.aborted) this.#end();
  }

  signalOf(index: number): AbortSignal {
    return this.#stops[index]!.signal;
  }

  add(index: number, reply: Packed, leave: Ready["leave"]): void {
    this.#stops[index] = null;
    if (this.#isOver) return leave?.();
    if (this.#ready.push({ reply, leave }) === 1) this.#wake();
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<readonly Packed[]> {
    try {
      while (this.#unsent > 0 && !this.#isOver) {
        if (this.#ready.length === 0) {
          await new Promise<void>((resolve) => this.#wake = resolve);
          continue;
        }
        const count = this.#fitting();
        yield this.#ready.slice(0, count).map(({ reply }) => reply);
        this.#release(count);
      }
    } finally {
      this.#end();
    }
  }

  /** How many of the ready replies go into one message. At least one does. */
  #fitting(): number {
    let bytes = 0;
    const beyond = this.#ready.findIndex(({ reply }) => (bytes += reply.bytes) > bundleBytesMax);
    return beyond === -1 ? this.#ready.length : Math.max(1, beyond);
  }

  #release(count: number): void {
    this.#unsent -= count;
    for (const { leave } of this.#ready.splice(0, count)) leave?.();
  }

  #end(): void {
    this.#isOver = true;
    this.#release(this.#ready.length);
    for (const stop of this.#stops) stop?.abort();
    this.#wake();
  }
}
