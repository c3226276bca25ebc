/**
 * CUBIC (RFC 9438): a loss shrinks the window to 70 %. It then grows back to its old size on a cubic curve of
 * the time since the loss, whatever the round trip, and never more slowly than Reno's would. HyStart++ ends
 * slow start before anything is lost.
 */
import type { Millis } from "../../../../core/ids.ts";
import { type Acked, type Congestion, initialWindowBytes } from "./congestion.ts";
import { HyStart } from "./hystart.ts";

const c = 0.4;
const beta = 0.7;
/** The additive increase that matches Reno's average rate, given the smaller decrease (section 4.3). */
const renoAlpha = (3 * (1 - beta)) / (1 + beta);

export class Cubic implements Congestion {
  windowBytes: number;
  recoveringSince: Millis = -Infinity;
  #packetBytes: number;
  #threshold = Infinity;
  #hystart: HyStart = new HyStart();
  /** The window at the last loss, and how long the curve takes to come back to it. */
  #wMax = 0;
  #kSeconds = 0;
  /** When the curve began; null until the first acknowledgement after a loss. */
  #epochAt: Millis | null = null;
  /** The window that Reno would have. */
  #wReno = 0;
  #priorWindow = 0;
  #lastAckAt: Millis = 0;
  /** The state before the last loss, for `undo`. */
  #before: {
    readonly window: number;
    readonly threshold: number;
    readonly wMax: number;
    readonly priorWindow: number;
  } | null = null;

  constructor(packetBytes: number) {
    this.#packetBytes = packetBytes;
    this.windowBytes = initialWindowBytes(packetBytes);
  }

  get slowStart(): boolean {
    return this.windowBytes < this.#threshold;
  }

  sent(number: number): void {
    this.#hystart.sent(number);
  }

  acked(ack: Acked, now: Millis): void {
    const idleMs = now - this.#lastAckAt;
    this.#lastAckAt = now;
    if (ack.limited) {
      // Application-limited time does not advance the curve (section 5.8).
      if (this.#epochAt !== null) this.#epochAt += idleMs;
      return;
    }
    if (this.slowStart) {
      this.windowBytes += this.#hystart.growth(ack.bytes, ack.largest, ack.latestMs);
      if (this.#hystart.done) this.#threshold = this.windowBytes;
      return;
    }
    this.#avoid(ack, now);
  }

  #avoid(ack: Acked, now: Millis): void {
    const segment = this.#packetBytes;
    const window = this.windowBytes;
    if (this.#epochAt === null) {
      this.#epochAt = now;
      this.#wReno = window;
      if (this.#wMax <= window) {
        this.#wMax = window;
        this.#kSeconds = 0;
      } else {
        this.#kSeconds = Math.cbrt((this.#wMax - window) / segment / c);
      }
    }
    const seconds = (now - this.#epochAt) / 1_000;
    const alpha = this.#wReno >= this.#priorWindow ? 1 : renoAlpha;
    this.#wReno += (alpha * segment * ack.bytes) / window;
    if (this.#curve(seconds) < this.#wReno) {
      this.windowBytes = Math.max(window, this.#wReno);
      return;
    }
    const target = Math.min(Math.max(this.#curve(seconds + ack.smoothedMs / 1_000), window), 1.5 * window);
    this.windowBytes += ((target - window) / window) * ack.bytes;
  }

  #curve(seconds: number): number {
    return c * (seconds - this.#kSeconds) ** 3 * this.#packetBytes + this.#wMax;
  }

  lost(sentAt: Millis, now: Millis): void {
    if (sentAt <= this.recoveringSince) return;
    this.recoveringSince = now;
    this.#before = {
      window: this.windowBytes,
      threshold: this.#threshold,
      wMax: this.#wMax,
      priorWindow: this.#priorWindow,
    };
    this.#priorWindow = this.windowBytes;
    // A loss below the previous maximum releases bandwidth to other flows (fast convergence, section 4.7).
    this.#wMax = this.windowBytes < this.#wMax ? (this.windowBytes * (1 + beta)) / 2 : this.windowBytes;
    this.windowBytes = Math.max(this.windowBytes * beta, this.#leastBytes);
    this.#threshold = this.windowBytes;
    this.#epochAt = null;
  }

  /** Restores the window from before the last loss, and begins a new curve there (section 4.9). */
  undo(): void {
    const before = this.#before;
    if (before === null) return;
    this.windowBytes = Math.max(this.windowBytes, before.window);
    this.#threshold = before.threshold;
    this.#wMax = before.wMax;
    this.#priorWindow = before.priorWindow;
    this.#epochAt = null;
    this.#before = null;
  }

  collapse(): void {
    this.#before = null;
    this.windowBytes = this.#leastBytes;
    this.#epochAt = null;
    this.recoveringSince = -Infinity;
    this.#hystart = new HyStart();
  }

  resize(packetBytes: number): void {
    this.#packetBytes = packetBytes;
    this.windowBytes = Math.max(this.windowBytes, this.#leastBytes);
  }

  get #leastBytes(): number {
    return 2 * this.#packetBytes;
  }
}
