/**
 * Shares a full queue with TCP. The path model cannot: flows that keep a queue full each measure the rate that
 * they already have, and their loss is so steady that it passes for random. TCP slows down for every such loss,
 * until it has nothing left.
 *
 * The RTT tells the two apart. A queue drops packets only while the RTT is at its peak, whereas random loss
 * strikes at any RTT. While losses keep coming at the peak, the flight is bounded as TCP's is: by multiplicative
 * decrease and additive increase.
 */
import type { Millis } from "../../../../../core/ids.ts";
import { beta } from "./bounds.ts";

/** A queue counts as full above the first share of its peak. Below the second, a loss is taken for random. */
const fullLevel = 0.75;
const roomyLevel = 0.5;
/** Jitter may put a few random losses at the peak, but hardly this many with none at a low RTT between them. */
const overflowsMin = 8;
/** Per round. With twice as much, as in CUBIC (RFC 9438 section 4.3), links crowd TCP at a shallow buffer. */
const increasePackets = 1 / 4;
/** After this many rounds without a decrease, the path model takes over again. It finds free capacity sooner. */
const boundRoundsMax = 32;

export class FairShare {
  flightBytesMax = Infinity;
  /** Loss events at a full queue since the last loss that was clearly random. */
  overflows = 0;
  decreasedAt: Millis = -Infinity;
  roundsSinceDecrease = 0;

  /** Call once per loss event: jitter can hold the RTT at its peak for many losses in a row. */
  observe(queueLevel: number, hasProbed: boolean): void {
    // A probe overflows the queue even if the link has it to itself.
    if (queueLevel > fullLevel && !hasProbed) this.overflows += 1;
    if (queueLevel >= roomyLevel) return;
    this.overflows = 0;
    this.flightBytesMax = Infinity;
  }

  /** The bound falls at most once per round trip. */
  lost(queueLevel: number, sentAt: Millis, flightBytes: number, now: Millis): void {
    if (queueLevel <= fullLevel || this.overflows < overflowsMin || sentAt <= this.decreasedAt) return;
    this.flightBytesMax = beta * flightBytes;
    this.decreasedAt = now;
    this.roundsSinceDecrease = 0;
  }

  endRound(packetBytes: number): void {
    this.roundsSinceDecrease += 1;
    this.flightBytesMax += increasePackets * packetBytes;
    if (this.roundsSinceDecrease > boundRoundsMax) this.flightBytesMax = Infinity;
  }

  copy(): FairShare {
    return Object.assign(new FairShare(), this);
  }
}
