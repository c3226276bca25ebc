/**
 * Monitors the clients of all streams of a node, and cuts off those that read nothing for too long. The bytes
 * queued for all clients together are limited too, since thousands of streams may never be read. Above that limit,
 * stalled clients are cut off, the longest stalled first. A client that reads is never cut off: streams wait for room instead.
 */
import { every, type Timers } from "../../../util/timer.ts";

/** The client of one stream. */
export interface Reader {
  /** Bytes queued for it. */
  queued(): number;
  /** Since when it has read nothing although data was waiting; Infinity while it reads. */
  readonly stalledSince: number;
  /** How long it may read nothing before it is cut off. */
  readonly stallMs: number;
  /** Ends the stream, if it has not ended yet, with an error after what is queued. */
  cut(): void;
  /** Ends the stream immediately, without a problem document, and frees the queue. */
  drop(): void;
}

/** Maximum bytes queued for all clients together. */
export const queuedBytesMax: number = 64 << 20;
/** Each stream queues an equal share of half of that, within these bounds. */
const shareMin = 4 << 10;
const shareMax = 64 << 10;
const pollMs = 250;
/** A large event fills the queues of all its watchers at once. Those that read within this time may exceed the limit. */
const readingMs = 2_000;
/** Above this multiple of the limit, streams wait for room. */
const burstFactor = 4;
/** A larger piece is sent in copied chunks of this size. Otherwise a client would seem stalled until it has read all of it. */
export const chunkBytes: number = 64 << 10;

export class Readers {
  readonly #clock: Timers;
  readonly #limitBytes: number;
  readonly #readers = new Set<Reader>();
  readonly #waiting: { readonly bytes: number; readonly resume: () => void }[] = [];
  #stopPolling: (() => void) | null = null;
  /** The bytes queued at the last poll, and what has been noted since. */
  #queued = 0;
  #polledAt = 0;
  /** When the event loop was last blocked. No client could read meanwhile. */
  #blockedAt = -Infinity;

  constructor(clock: Timers, limitBytes: number = queuedBytesMax) {
    this.#clock = clock;
    this.#limitBytes = limitBytes;
  }

  /** How many bytes a stream that begins now should queue before it waits for its client. */
  queueShare(): number {
    return Math.max(
      shareMin,
      Math.min(shareMax, Math.floor(this.#limitBytes / 2 / (this.#readers.size + 1))),
    );
  }

  /** Null if a stream may produce a piece of about this size now, else a promise to wait for. Streams take turns. */
  room(bytes: number): Promise<void> | null {
    if (this.#readers.size === 0 || this.#waiting.length === 0 && this.#hasRoom) return null;
    return new Promise((resolve) => this.#waiting.push({ bytes, resume: resolve }));
  }

  /** Counts a large piece before the next poll does; negative for a chunk that has been sent. */
  note(bytes: number): void {
    this.#queued += bytes;
  }

  get #hasRoom(): boolean {
    return this.#queued <= this.#limitBytes * burstFactor;
  }

  /** Watches a client until the returned function is called. */
  watchOver(reader: Reader): () => void {
    if (this.#readers.size === 0) this.#polledAt = this.#clock.mono();
    this.#readers.add(reader);
    this.#stopPolling ??= every(this.#clock, pollMs, () => this.#poll());
    return () => {
      this.#readers.delete(reader);
      if (this.#readers.size > 0) return;
      this.#stopPolling?.();
      this.#stopPolling = null;
      this.#queued = 0;
      for (const { resume } of this.#waiting.splice(0)) resume();
    };
  }

  #poll(): void {
    const now = this.#clock.mono();
    if (now - this.#polledAt > readingMs / 2) this.#blockedAt = now;
    this.#polledAt = now;
    let queued = 0;
    for (const reader of this.#readers) {
      if (now - reader.stalledSince >= reader.stallMs) reader.cut();
      queued += reader.queued();
    }
    this.#queued = queued;
    if (queued > this.#limitBytes && now - this.#blockedAt >= readingMs) this.#dropStalled(now);
    let room = this.#limitBytes * burstFactor - this.#queued;
    while (room >= 0 && this.#waiting.length > 0) {
      const { bytes, resume } = this.#waiting.shift()!;
      room -= bytes;
      resume();
    }
  }

  #dropStalled(now: number): void {
    const stalled = [...this.#readers].filter(({ stalledSince }) => now - stalledSince >= readingMs)
      .sort((a, b) => a.stalledSince - b.stalledSince);
    for (const reader of stalled) {
      if (this.#queued <= this.#limitBytes) return;
      this.#queued -= reader.queued();
      reader.drop();
    }
  }
}
