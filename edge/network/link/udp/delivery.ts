/**
 * Delivery rate estimation (draft-ietf-ccwg-bbr). Each packet remembers how much had been delivered when it
 * left. Its ACK then shows how much the path has delivered during its flight, and in what time.
 */
import type { Millis } from "../../../../core/ids.ts";

/** The state of delivery when a packet left. Packets that leave between two ACKs share one. */
export interface Departure {
  readonly deliveredBytes: number;
  readonly deliveredAt: Millis;
  /** When the newest delivered packet had been sent. */
  readonly deliveredSentAt: Millis;
  readonly isAppLimited: boolean;
}

/** What happened between the departure of a packet and its acknowledgement or loss. */
export interface Flight {
  /** Bytes delivered before it, in the whole connection. */
  readonly priorBytes: number;
  /** Bytes delivered during it, which is how many the path held at once. */
  readonly bytes: number;
  readonly tookMs: Millis;
  /** The sender had run out of data, so the path may be faster than this flight shows. */
  readonly isAppLimited: boolean;
}

export class Delivery {
  #bytes = 0;
  #at: Millis = 0;
  #sentAt: Millis = 0;
  /** The sender counts as application-limited until more than this has been delivered. */
  #appLimitedUntilBytes = 0;
  #departure: Departure | null = null;

  depart(inFlightBytes: number, now: Millis): Departure {
    if (inFlightBytes === 0 && now !== this.#at) {
      // The pause before this packet says nothing about the path.
      this.#at = this.#sentAt = now;
      this.#departure = null;
    }
    return this.#departure ??= {
      deliveredBytes: this.#bytes,
      deliveredAt: this.#at,
      deliveredSentAt: this.#sentAt,
      isAppLimited: this.#bytes <= this.#appLimitedUntilBytes,
    };
  }

  /** The window has room, but there is nothing to send. That gap is in the path until all before it has left. */
  ranDry(inFlightBytes: number): void {
    this.#appLimitedUntilBytes = this.#bytes + inFlightBytes;
    if (this.#departure?.isAppLimited === false) this.#departure = null;
  }

  /** `sentAt`: of the newest packet among these bytes. */
  acked(bytes: number, sentAt: Millis, now: Millis): void {
    this.#bytes += bytes;
    this.#at = now;
    this.#sentAt = Math.max(this.#sentAt, sentAt);
    this.#departure = null;
  }

  flight(departure: Departure, sentAt: Millis, now: Millis): Flight {
    return {
      priorBytes: departure.deliveredBytes,
      bytes: this.#bytes - departure.deliveredBytes,
      // ACKs may arrive in a bunch, but the path cannot have delivered faster than we sent.
      tookMs: Math.max(now - departure.deliveredAt, sentAt - departure.deliveredSentAt),
      isAppLimited: departure.isAppLimited,
    };
  }
}
