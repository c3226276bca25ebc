/**
 * Tracks received packets and schedules acknowledgements: immediately on a gap, on reordering or on request
 * (RFC 9000 section 13.2.1), otherwise after ten packets or 5 ms, since each ACK costs both sides a packet.
 * The ACK for a datagram-only packet is piggybacked on the next outgoing packet: datagrams are never
 * retransmitted, and separate ACKs would double the traffic between idle nodes. A sender may also allow a longer delay
 * for single packets: see `Recovery.patienceMs`.
 */
import type { Millis } from "../../../../core/ids.ts";
import { ackRangesMax, type Asks } from "./frames.ts";
import { Ranges } from "./ranges.ts";

export const ackDelayMsMax = 5;
export const packetsPerAckMax = 10;
/** The longest delay that a sender can allow. */
export const patienceMsMax = 50;
/** Maximum ACK delay for datagram-only packets. Even idle nodes send something sooner. */
export const datagramAckDelayMsMax = 500;
/** The first packets are acknowledged sooner, so that the peer's small congestion window grows. */
const earlyPackets = 100;
const packetsPerEarlyAck = 2;

export class Acks {
  readonly ranges: Ranges = new Ranges();
  /** When an ACK must be sent; Infinity if none is pending. */
  dueAt: Millis = Infinity;
  /** A packet has arrived since the last ACK, so a new ACK is worth piggybacking. */
  fresh = false;
  #largest = -1;
  #largestAt: Millis = 0;
  #waiting = 0;
  #early = 0;

  get largest(): number {
    return this.#largest;
  }

  /** `hurried`: the peer requests an immediate ACK. `patienceMs`: it allows this delay. */
  received(number: number, asks: Asks, hurried: boolean, now: Millis, patienceMs: Millis = 0): void {
    const next = number === this.#largest + 1;
    this.ranges.add(number, number + 1);
    if (this.ranges.count > ackRangesMax) this.#dropRange();
    if (number > this.#largest) {
      this.#largest = number;
      this.#largestAt = now;
    }
    this.fresh = true;
    if (asks === "nothing") return;
    this.#waiting += 1;
    if (this.#early < earlyPackets) this.#early += 1;
    const enough = this.#waiting >= (this.#early < earlyPackets ? packetsPerEarlyAck : packetsPerAckMax);
    const delayMs = asks === "soon" ? Math.max(ackDelayMsMax, patienceMs) : datagramAckDelayMsMax;
    this.dueAt = !next || enough || hurried ? now : Math.min(this.dueAt, now + delayMs);
  }

  /** The ACK delay: how long the newest packet has waited. */
  delayMs(now: Millis): Millis {
    return now - this.#largestAt;
  }

  sent(): void {
    this.dueAt = Infinity;
    this.fresh = false;
    this.#waiting = 0;
  }

  /**
   * The peer has received our ACK of everything up to `largest`, so later ACKs omit it (RFC 9000 section
   * 13.2.4).
   */
  confirmed(largest: number): void {
    this.ranges.remove(0, Math.min(largest, this.#largest));
  }

  /**
   * If our ACKs have been lost, the peer retransmits the dropped packets before any that we lack. So this drops the
   * shortest range, but none of the newer half, which few ACKs have reported.
   */
  #dropRange(): void {
    const { starts, ends } = this.ranges;
    let shortest = 0;
    for (let at = 1; at < ackRangesMax / 2; at += 1) {
      if (ends[at]! - starts[at]! < ends[shortest]! - starts[shortest]!) shortest = at;
    }
    this.ranges.remove(starts[shortest]!, ends[shortest]!);
  }
}
