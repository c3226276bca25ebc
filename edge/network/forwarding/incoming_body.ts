/**
 * A response body that arrives in frames. The sender gets credit only for what the reader has taken, so a slow reader
 * holds at most one window here.
 */
import { DecodeError } from "../../codec/bytes.ts";

const windowBytesMax = 4 << 20;

/** The bytes by which all windows of a channel together may still grow. */
export interface Growth {
  spareBytes: number;
}

export interface BodyEvents {
  onCredit(bytes: number): void;
  onCancel(): void;
}

export class IncomingBody {
  readonly #growth: Growth;
  readonly #events: BodyEvents;
  readonly #initialWindow: number;
  #chunks: Uint8Array[] = [];
  #window: number;
  /** Bytes that the sender may still send. */
  #credit: number;
  /** Bytes that the reader has taken since the last credit. */
  #taken = 0;
  #reader: { resolve(chunk: Uint8Array | null): void; reject(error: Error): void } | null = null;
  /** How the body ends after the buffered chunks; null while more may arrive. */
  #ending: Error | "complete" | null = null;

  constructor(window: number, growth: Growth, events: BodyEvents) {
    this.#initialWindow = this.#window = this.#credit = window;
    this.#growth = growth;
    this.#events = events;
  }

  /** The next chunk; null at the end. One call at a time. */
  read(): Promise<Uint8Array | null> {
    return new Promise((resolve, reject) => {
      this.#reader = { resolve, reject };
      this.#deliver();
    });
  }

  cancel(): void {
    this.#reader = null;
    this.#chunks = [];
    this.#events.onCancel();
  }

  /** Instead of `read`. */
  toStream(): ReadableStream<Uint8Array> {
    return new ReadableStream<Uint8Array>({
      pull: (controller) =>
        this.read().then((chunk) => chunk === null ? controller.close() : controller.enqueue(chunk)),
      cancel: () => this.cancel(),
    }, { highWaterMark: 0 });
  }

  /** Throws DecodeError if the sender exceeds its credit. */
  push(bytes: Uint8Array): void {
    this.#credit -= bytes.byteLength;
    if (this.#credit < 0) throw new DecodeError("a response exceeds its window");
    // A view would keep the whole record in memory, with the frames of other requests.
    this.#chunks.push(this.#reader === null ? bytes.slice() : bytes);
    this.#deliver();
  }

  /** The reader still gets the buffered chunks. Call exactly once, also after a cancellation. */
  end(ending: Error | "complete"): void {
    this.#ending = ending;
    this.#growth.spareBytes += this.#window - this.#initialWindow;
    this.#deliver();
  }

  #deliver(): void {
    const reader = this.#reader;
    if (reader === null) return;
    const chunk = this.#chunks.shift();
    if (chunk === undefined && this.#ending === null) return;
    this.#reader = null;
    if (chunk !== undefined) {
      if (this.#ending === null) this.#acknowledge(chunk.byteLength);
      reader.resolve(chunk);
    } else if (this.#ending === "complete") reader.resolve(null);
    else reader.reject(this.#ending!);
  }

  /** The window doubles while the reader keeps up, so that a backup is not limited by the round-trip time. */
  #acknowledge(bytes: number): void {
    this.#taken += bytes;
    if (this.#taken < this.#window / 2) return;
    const more = this.#chunks.length > 0
      ? 0
      : Math.min(this.#window, windowBytesMax - this.#window, this.#growth.spareBytes);
    this.#growth.spareBytes -= more;
    this.#window += more;
    this.#credit += this.#taken + more;
    this.#events.onCredit(this.#taken + more);
    this.#taken = 0;
  }
}
