/**
 * One outgoing stream, reopened whenever it breaks. Frames queue while it connects or is under backpressure,
 * and are written together at the end of a tick. During back-off they are dropped. Nothing is resumed after a
 * break: the protocol retransmits what it needs.
 */
import type { Millis } from "../../../../core/ids.ts";
import type { OutgoingStream, Runtime } from "../../../runtime.ts";
import { Backoff } from "../backoff.ts";
import type { StreamInitiator } from "./handshake.ts";
import { headerNames } from "../requests.ts";
import { DelayLine } from "../delay_line.ts";
import { Queue } from "../queue.ts";
import { recordBytesMax, type Sealer } from "./records.ts";

const connectMs = 5_000;
const empty: Uint8Array = new Uint8Array(0);

export interface LaneEvents {
  onOpen(): void;
  /** `wasOpen`: the stream broke after it had been open. */
  /** `status`: that of the response, if there was one. */
  onBroken(reason: string, wasOpen: boolean, status?: number): void;
}

export interface LaneCounts {
  sent: number;
  sentBytes: number;
  dropped: number;
  reconnects: number;
}

export class OutgoingLane {
  readonly #runtime: Runtime;
  readonly #caller: StreamInitiator;
  readonly #events: LaneEvents;
  readonly #counts: LaneCounts;
  readonly #queue: Queue;
  /** Simulated latency: frames wait here first, in order. */
  readonly #delayLine: DelayLine<Uint8Array> | null;
  #farBytes = 0;
  readonly #backoff: Backoff;

  #state: "waiting" | "connecting" | "open" | "closed" = "waiting";
  #stream: OutgoingStream | null = null;
  #sealer: Sealer | null = null;
  /** Bytes that have been taken from the queue and not been sealed yet. */
  #taken: Uint8Array = empty;
  #full = false;
  #flushing = false;
  #openSince: Millis | null = null;
  /** The number of the latest attempt. Events of older ones are ignored. */
  #attempt = 0;
  #cancelAlarm: () => void = nothing;

  constructor(
    runtime: Runtime,
    caller: StreamInitiator,
    options: { readonly queueBytesMax: number; readonly delayMs: Millis; readonly counts: LaneCounts },
    events: LaneEvents,
  ) {
    this.#runtime = runtime;
    this.#caller = caller;
    this.#events = events;
    this.#counts = options.counts;
    this.#queue = new Queue(options.queueBytesMax);
    this.#delayLine = options.delayMs === 0
      ? null
      : new DelayLine(runtime.clock, options.delayMs, (frames) => this.#arrived(frames));
    this.#backoff = new Backoff(() => runtime.entropy());
    this.#connect(null);
  }

  get openSince(): Millis | null {
    return this.#openSince;
  }

  get queuedBytes(): number {
    return this.#queue.bytes + this.#farBytes;
  }

  push(frame: Uint8Array): void {
    if (this.#state === "waiting" || this.#state === "closed") {
      this.#counts.dropped++;
    } else if (this.#delayLine === null) {
      this.#enqueue(frame);
    } else if (this.#farBytes + frame.byteLength > this.#queue.bytesMax) {
      this.#counts.dropped++;
    } else {
      this.#farBytes += frame.byteLength;
      this.#delayLine.push(frame);
    }
  }

  /** Connects without waiting for the back-off, because the peer is known to be up. */
  hurry(): void {
    if (this.#state === "waiting") this.#connect(null);
  }

  /** Abandons this connection and opens a new one. */
  renew(reason: string): void {
    if (this.#state === "connecting" || this.#state === "open") this.#broken(reason);
  }

  /** Call when keys have changed. Abandons the connection if one of its keys is no longer valid. */
  review(): void {
    if (!this.#caller.hasValidKeys) this.renew("a key of this connection is no longer listed");
  }

  close(): void {
    this.#end();
    this.#state = "closed";
  }

  #enqueue(frame: Uint8Array): void {
    if (!this.#queue.push(frame)) {
      this.#counts.dropped++;
    } else if (!this.#flushing && !this.#full && this.#state === "open") {
      this.#flushing = true;
      // Flushing after the current tick batches everything that the tick sends into one write.
      queueMicrotask(() => this.#flush());
    }
  }

  #flush(): void {
    this.#flushing = false;
    while (this.#state === "open" && !this.#full) {
      if (this.#taken.byteLength === 0) {
        const next = this.#queue.take();
        if (next === null) return;
        this.#counts.sent += next.frames;
        this.#counts.sentBytes += next.bytes.byteLength;
        this.#taken = next.bytes;
      }
      const part = this.#taken.subarray(0, recordBytesMax);
      this.#taken = this.#taken.subarray(part.byteLength);
      this.#write(part);
    }
  }

  #write(plain: Uint8Array): void {
    this.#full = !this.#stream!.write(this.#sealer!.seal(plain));
  }

  #connect(nonce: string | null): void {
    this.#cancelAlarm();
    this.#state = "connecting";
    const attempt = ++this.#attempt;
    const current = (): boolean => attempt === this.#attempt;
    const headers = this.#caller.headers(nonce);
    if (headers === null) return this.#broken("no key is known for it");
    let answered: number | undefined;
    let challenge: string | null = null;
    this.#stream = this.#runtime.openStream(this.#caller.url, headers, {
      onAnswer: (status, header) => {
        if (!current()) return;
        answered = status;
        if (status === 401 && nonce === null) challenge = header(headerNames.nonce);
        if (status === 200) this.#sealer = this.#caller.accept(header);
        if (status === 403) this.#caller.refused();
      },
      onOpen: () => {
        if (!current()) return;
        if (this.#sealer === null) this.#broken("the responder could not be authenticated as that node");
        else this.#opened();
      },
      onDrain: () => {
        if (!current()) return;
        this.#full = false;
        this.#flush();
      },
      onClose: (reason) => {
        if (!current()) return;
        if (challenge !== null && this.#state === "connecting") this.#connect(challenge);
        else this.#broken(reason, answered);
      },
    });
    this.#cancelAlarm = this.#runtime.clock.wakeAt(
      this.#now() + connectMs,
      () => this.#broken(`no response within ${connectMs} ms`),
    );
  }

  #opened(): void {
    this.#cancelAlarm();
    this.#state = "open";
    this.#full = false;
    this.#openSince = this.#now();
    this.#events.onOpen();
    // The peer waits for a first record, even if there is nothing to send yet.
    this.#write(empty);
    this.#flush();
  }

  #broken(reason: string, status?: number): void {
    const wasOpen = this.#state === "open";
    const lastedMs = this.#openSince === null ? 0 : this.#now() - this.#openSince;
    this.#end();
    this.#state = "waiting";
    if (wasOpen) this.#counts.reconnects++;
    this.#cancelAlarm = this.#runtime.clock.wakeAt(
      this.#now() + this.#backoff.waitMs(lastedMs),
      () => this.#connect(null),
    );
    this.#events.onBroken(reason, wasOpen, status);
  }

  /** Ends the current attempt or connection, and drops the frames that waited for it. */
  #end(): void {
    this.#attempt++;
    this.#cancelAlarm();
    this.#stream?.close();
    this.#stream = null;
    this.#sealer = null;
    this.#taken = empty;
    this.#openSince = null;
    this.#counts.dropped += this.#queue.clear() + (this.#delayLine?.clear() ?? 0);
    this.#farBytes = 0;
  }

  #arrived(frames: readonly Uint8Array[]): void {
    for (const frame of frames) {
      this.#farBytes -= frame.byteLength;
      this.#enqueue(frame);
    }
  }

  #now(): Millis {
    return this.#runtime.clock.now().mono;
  }
}

function nothing(): void {}
