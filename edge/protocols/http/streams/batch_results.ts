/**
 * The response to a batch. Results that are ready in the same tick of the event loop are sent together. If that is all of
 * them, the response is a plain body, which costs less than a stream.
 */
import type { Timers } from "../../../util/timer.ts";
import { type Format, mediaTypeOf, streamItems } from "../negotiate.ts";
import type { Reply } from "../reply.ts";

export class BatchResults {
  /** Resolves with the first results. */
  readonly reply: Promise<Reply>;
  readonly #clock: Timers;
  readonly #format: Format;
  #respond: ((reply: Reply) => void) | null = null;
  #missing: number;
  #ready: Record<string, unknown>[] = [];
  #isFlushDue = false;
  /** Null until the stream has begun, and once its client has left. */
  #controller: ReadableStreamDefaultController<Uint8Array> | null = null;
  /** Releases the request's admission. Its body stays in memory until the last call has ended. */
  #ended: (() => void) | null = null;

  constructor(clock: Timers, format: Format, count: number) {
    this.#clock = clock;
    this.#format = format;
    this.#missing = count;
    this.reply = new Promise((resolve) => this.#respond = resolve);
    if (count === 0) this.#flush();
  }

  add(result: Record<string, unknown>): void {
    this.#ready.push(result);
    if (--this.#missing === 0) return this.#flush();
    if (this.#isFlushDue) return;
    this.#isFlushDue = true;
    this.#clock.soon(() => {
      if (this.#isFlushDue) this.#flush();
    });
  }

  #flush(): void {
    this.#isFlushDue = false;
    if (this.#respond !== null) return this.#begin(this.#respond);
    if (this.#ended === null) return;
    const bytes = this.#take();
    this.#controller?.enqueue(bytes);
    if (this.#missing > 0) return;
    this.#controller?.close();
    this.#ended();
  }

  #begin(respond: (reply: Reply) => void): void {
    this.#respond = null;
    const headers: Record<string, string> = { "content-type": mediaTypeOf(this.#format) };
    if (this.#missing === 0) return respond({ status: 200, headers, body: this.#take() });
    // nginx would otherwise send nothing until its buffer is full.
    headers["x-accel-buffering"] = "no";
    const body = (ended: () => void): ReadableStream<Uint8Array> =>
      new ReadableStream({
        start: (controller) => {
          this.#controller = controller;
          this.#ended = ended;
          this.#flush();
        },
        cancel: () => void (this.#controller = null),
      });
    respond({ status: 200, headers, body });
  }

  #take(): Uint8Array {
    const ready = this.#ready;
    this.#ready = [];
    return streamItems(this.#format, ready);
  }
}
