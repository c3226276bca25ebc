/**
 * Finds out whether a path throttles UDP alone. A backlog cannot tell, because a bottleneck for all traffic causes one
 * too. So payloads are sent over both drivers for a while, which delays none of them, and HTTP/2 takes over only if it
 * has clearly carried more.
 */
import type { Millis } from "../../../core/ids.ts";

/** A backlog of this duration starts a trial. */
const backlogMs = 1_000;
/** Includes opening a lane, and TCP's slow start. */
const trialMs = 4_000;
/** How long the result of a trial applies. */
const resultMs = 30_000;
/** HTTP/2 counts this much as sent before any of it has arrived. */
const bufferedBytes = 1 << 20;

export interface TrialSample {
  readonly hasUdpBacklog: boolean;
  /** All that each driver has sent so far, without retransmissions. */
  readonly udpBytes: number;
  readonly http2Bytes: () => number;
}

export class Trial {
  /** Which drivers carry payloads. */
  drivers: "udp" | "both" | "h2" = "udp";
  /** Nothing changes before this time. */
  #until: Millis;
  #udpBytes = 0;
  #http2Bytes = 0;

  constructor(now: Millis) {
    this.#until = now + backlogMs;
  }

  /** Call a few times a second. */
  check({ hasUdpBacklog, udpBytes, http2Bytes }: TrialSample, now: Millis): void {
    // After HTTP/2 has won, new payloads must not queue behind the old ones.
    if (this.drivers === "h2" && hasUdpBacklog) return;
    if (this.drivers === "udp" && !hasUdpBacklog) {
      this.#until = Math.max(this.#until, now + backlogMs);
    }
    if (now < this.#until) return;
    if (this.drivers === "udp") {
      [this.#udpBytes, this.#http2Bytes] = [udpBytes, http2Bytes()];
      this.#enter("both", now + trialMs);
    } else if (this.drivers === "both") {
      const hasWon = http2Bytes() - this.#http2Bytes - bufferedBytes > 1.5 * (udpBytes - this.#udpBytes);
      this.#enter(hasWon ? "h2" : "udp", now + resultMs);
    } else this.#enter("udp", now + backlogMs);
  }

  #enter(drivers: Trial["drivers"], until: Millis): void {
    this.drivers = drivers;
    this.#until = until;
  }
}
