/**
 * What congestion has taught the sender, as limits on top of the path model. The long-term bound is the flight
 * at which the last probe overflowed the bottleneck. The short-term bounds yield to other flows between two
 * probes.
 */
import type { Round } from "./path_model.ts";

/** The most that one round cuts a bound to. It is CUBIC's factor, so that both yield alike. */
export const beta = 0.7;
/** Between probes, this share of the long-term bound is left for other flows to grow into. */
const headroom = 0.15;

export class Bounds {
  longTermBytes = Infinity;
  shortTermBytes = Infinity;
  shortTermBytesPerMs = Infinity;
  /** By how many packets the long-term bound rises in the current round of a probe. */
  #stepPackets = 1;

  flightBytesMax(isCruising: boolean): number {
    return Math.min(this.shortTermBytes, this.longTermBytes * (isCruising ? 1 - headroom : 1));
  }

  /** A probe has met congestion with this much in flight. */
  overflowed(flightBytes: number, bdpBytes: number): void {
    this.longTermBytes = Math.max(flightBytes, beta * bdpBytes);
  }

  /**
   * After a congested round: falls to what the path has delivered in it, but not by more than `beta`. A
   * bottleneck without a queue gives other flows nowhere to grow, so it `needsRoom` below that.
   */
  yieldTo(round: Round, bytesPerMs: number, windowBytes: number, needsRoom: boolean): void {
    const share = needsRoom ? 1 - headroom : 1;
    this.shortTermBytesPerMs = Math.max(share * Math.min(round.bytesPerMs, bytesPerMs), beta * bytesPerMs);
    this.shortTermBytes = Math.max(round.flightBytes, beta * windowBytes);
  }

  beginProbe(): void {
    this.shortTermBytes = this.shortTermBytesPerMs = Infinity;
    this.#stepPackets = 1;
  }

  /** Slowly at first, since the bound is probably still right, and twice as fast in each further round. */
  raise(packetBytes: number): void {
    this.longTermBytes += this.#stepPackets * packetBytes;
    this.#stepPackets *= 2;
  }

  copy(): Bounds {
    return Object.assign(new Bounds(), this);
  }
}
