/**
 * Path MTU discovery: DPLPMTUD (RFC 8899). 1200 bytes work on every path; padded probes test larger sizes. If
 * only large packets are lost (a black hole), the search restarts at 1200.
 */
import type { Millis } from "../../../../core/ids.ts";

export const basePacketBytes = 1_200;
/** Any packet may be lost by chance. A size that is lost this many times in a row exceeds the MTU. */
const triesMax = 3;
/** The search ends when the limit is known to within this many bytes. */
export const exactBytes = 32;
/** Paths change, so longer packets are tried again after this time. */
const raiseMs = 600_000;
const blackHoleLosses = 6;
const afterBlackHoleMs = 10_000;

export class Mtu {
  /** The largest packet known to arrive. */
  bytes: number = basePacketBytes;
  /** When to probe next; Infinity while a probe is in flight. */
  probeAt: Millis;
  /** The smallest packet found to exceed the MTU since the path last changed; null if there is none. */
  stuckBytes: number | null = null;
  #max: number;
  /** The upper bound of the current search, exclusive. */
  #tooLong: number;
  #probe = 0;
  #tries = 0;
  #longLosses = 0;
  #longAcked = -1;

  constructor(max: number, now: Millis) {
    this.#max = Math.max(basePacketBytes, max);
    this.#tooLong = this.#max + 1;
    this.probeAt = this.#max > basePacketBytes ? now : Infinity;
  }

  /** Size of the probe to send now. */
  get probeBytes(): number {
    if (this.#probe > 0) return this.#probe;
    // The maximum size usually works, so it is tried first.
    return this.#tooLong > this.#max ? this.#max : Math.ceil((this.bytes + this.#tooLong) / 2);
  }

  probed(bytes: number): void {
    this.#probe = bytes;
    this.probeAt = Infinity;
  }

  probeAcked(bytes: number, now: Millis): void {
    if (bytes !== this.#probe) return;
    this.bytes = Math.max(this.bytes, bytes);
    // The path MTU has grown.
    if (this.stuckBytes !== null && this.stuckBytes <= bytes) {
      this.stuckBytes = this.#tooLong > this.#max ? null : this.#tooLong;
    }
    this.#next(now);
  }

  probeLost(bytes: number, now: Millis): void {
    if (bytes !== this.#probe) return;
    this.#tries += 1;
    this.probeAt = now;
    if (this.#tries < triesMax) return;
    this.#tooLong = bytes;
    // A later search restarts at the maximum size, whose loss must not loosen the known bound.
    this.stuckBytes = Math.min(bytes, this.stuckBytes ?? bytes);
    this.#next(now);
  }

  #next(now: Millis): void {
    this.#probe = 0;
    this.#tries = 0;
    if (this.bytes + exactBytes < this.#tooLong) {
      this.probeAt = now;
      return;
    }
    this.#tooLong = this.#max + 1;
    this.probeAt = this.bytes === this.#max ? Infinity : now + raiseMs;
  }

  acked(bytes: number, number: number): void {
    if (bytes <= basePacketBytes || number < this.#longAcked) return;
    this.#longAcked = number;
    this.#longLosses = 0;
  }

  /** True if the path has become a black hole for long packets (RFC 8899 section 4.3). */
  lost(bytes: number, number: number, now: Millis): boolean {
    if (bytes <= basePacketBytes || this.bytes === basePacketBytes) return false;
    // A later large packet arrived, so this one was dropped by a full queue, which often drops many in a row.
    if (number < this.#longAcked) return false;
    this.#longLosses += 1;
    return this.#longLosses >= blackHoleLosses && this.reset(now + afterBlackHoleMs);
  }

  /** Repeated probe timeouts may be due to the packet size. True if the size has been reduced. */
  unanswered(probes: number, now: Millis): boolean {
    return probes >= triesMax && this.bytes > basePacketBytes && this.reset(now + afterBlackHoleMs);
  }

  /** The peer has migrated to an address that allows packets up to `max`. */
  moved(max: number, now: Millis): void {
    this.#max = Math.max(basePacketBytes, max);
    this.reset(now);
  }

  reset(probeAt: Millis): true {
    this.bytes = basePacketBytes;
    this.stuckBytes = null;
    this.#tooLong = this.#max + 1;
    this.#probe = 0;
    this.#tries = 0;
    this.#longLosses = 0;
    this.probeAt = this.#max > basePacketBytes ? probeAt : Infinity;
    return true;
  }
}
