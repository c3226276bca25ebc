/**
 * The frames that wait for a channel. Those of one tick are written together. A frame can be withdrawn until it is
 * written, which proves that the peer never saw it.
 */
import type { Stamp } from "../../../core/ids.ts";
import type { Clock } from "../../runtime.ts";
import { joined } from "../../util/text.ts";
import type { Channel } from "../link/channel.ts";
import { stampFrame } from "./frames.ts";

const writeBytesMax = 64 << 10;
/** Above this, response bodies wait. */
const highWaterBytes = 128 << 10;

export interface Queued {
  /** Null once the frame has been written or withdrawn. */
  frame: Uint8Array | null;
}

export class Outbox {
  readonly #channel: Channel;
  readonly #clock: Clock;
  /** In order of arrival. */
  readonly #queued = new Set<Queued>();
  readonly #waiting: (() => void)[] = [];
  readonly #latest: () => Stamp;
  #sentStamp: Stamp = 0;
  #bytes = 0;
  #isBlocked = false;
  #isScheduled = false;
  #isClosed = false;

  /** `latest`: see `SessionOrder`. The peer receives it before any frame that may depend on it. */
  constructor(channel: Channel, clock: Clock, latest: () => Stamp = () => 0) {
    this.#latest = latest;
    this.#channel = channel;
    this.#clock = clock;
  }

  get isFull(): boolean {
    return !this.#isClosed && this.#bytes >= highWaterBytes;
  }

  push(frame: Uint8Array): Queued {
    const queued = { frame };
    this.#queued.add(queued);
    this.#bytes += frame.byteLength;
    this.#schedule();
    return queued;
  }

  /** False if the frame has been written. */
  withdraw(queued: Queued): boolean {
    if (queued.frame === null) return false;
    this.#queued.delete(queued);
    this.#bytes -= queued.frame.byteLength;
    queued.frame = null;
    return true;
  }

  /** Resolves when there is room again, or the channel has closed. Call only while `isFull`. */
  room(): Promise<void> {
    return new Promise((resolve) => this.#waiting.push(resolve));
  }

  drained(): void {
    if (!this.#isBlocked) return;
    this.#isBlocked = false;
    this.#schedule();
  }

  close(): void {
    this.#isClosed = true;
    this.#wake();
  }

  #schedule(): void {
    if (this.#isScheduled || this.#isBlocked) return;
    this.#isScheduled = true;
    this.#clock.soon(() => this.#flush());
  }

  #flush(): void {
    this.#isScheduled = false;
    while (this.#queued.size > 0 && !this.#isBlocked && !this.#isClosed) {
      this.#isBlocked = !this.#channel.write(this.#take());
    }
    if (!this.isFull) this.#wake();
  }

  #take(): Uint8Array {
    const frames: Uint8Array[] = [];
    let bytes = 0;
    for (const queued of this.#queued) {
      bytes += queued.frame!.byteLength;
      if (frames.length > 0 && bytes > writeBytesMax) break;
      frames.push(queued.frame!);
      this.withdraw(queued);
    }
    const stamp = this.#latest();
    if (stamp > this.#sentStamp) frames.unshift(stampFrame(this.#sentStamp = stamp));
    return frames.length === 1 ? frames[0]! : joined(frames);
  }

  #wake(): void {
    for (const resolve of this.#waiting.splice(0)) resolve();
  }
}
