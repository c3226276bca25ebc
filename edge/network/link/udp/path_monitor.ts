/** Samples a connection's statistics a few times a second, to estimate loss and detect a silent peer. */
import type { Millis } from "../../../../core/ids.ts";
import type { ConnectionStats } from "./connection.ts";

/**
 * The peer is silent if this many packets go unanswered for this long. One is normal: an exchange ends with
 * an ACK, which gets no response.
 */
const unansweredMin = 3;
const silentMs = 1_000;
const silentRtts = 3;
/** Loss is averaged over about this many packets. */
const memoryPackets = 2_000;
/** Heavy loss shows in few packets, and lets few be sent. */
const shortMemoryPackets = 50;
/** A backlog is at least this large, and takes this much longer to send than two round trips. */
const backlogBytes = 64 << 10;
const backlogMs = 100;

export class PathMonitor {
  silent = false;
  /** The last time at which no more than one packet was unanswered. */
  lastSeenAt: Millis;
  /** Null before the first RTT sample. */
  rttMs: Millis | null = null;
  /** The minimum RTT, which is that of the idle path. Infinity before the first sample. */
  rttMinMs: Millis = Infinity;
  mtuBytes = 0;
  /** The recent packet loss ratio. */
  lossRatio = 0;
  /** The same over far fewer packets. */
  latestLossRatio = 0;
  /** All bytes sent so far, without retransmissions. */
  carriedBytes = 0;
  /** Whether data waits for the path. */
  hasBacklog = false;
  #sampledAt: Millis;
  #received = 0;
  #sentAtLastReceive = 0;
  #sent = 0;
  #lost = 0;

  constructor(now: Millis) {
    this.lastSeenAt = this.#sampledAt = now;
  }

  sample(stats: ConnectionStats, now: Millis): void {
    const { receivedPackets, sentPackets, lostPackets, rttMs, rttMinMs, mtuBytes } = stats;
    const carriedBytes = stats.sentBytes - stats.retransmittedBytes;
    const bytesPerMs = (carriedBytes - this.carriedBytes) / (now - this.#sampledAt);
    this.hasBacklog = stats.queuedBytes > Math.max(backlogBytes, bytesPerMs * (2 * rttMinMs + backlogMs));
    [this.carriedBytes, this.#sampledAt] = [carriedBytes, now];
    this.rttMinMs = rttMinMs;
    this.mtuBytes = mtuBytes;
    if (rttMinMs !== Infinity) this.rttMs = rttMs;
    const sent = sentPackets - this.#sent;
    if (sent > 0) {
      const ratio = Math.min(1, (lostPackets - this.#lost) / sent);
      this.lossRatio += (ratio - this.lossRatio) * (sent / (sent + memoryPackets));
      this.latestLossRatio += (ratio - this.latestLossRatio) * (sent / (sent + shortMemoryPackets));
    }
    [this.#sent, this.#lost] = [sentPackets, lostPackets];
    if (receivedPackets !== this.#received) {
      this.#received = receivedPackets;
      this.#sentAtLastReceive = sentPackets;
    }
    const unanswered = sentPackets - this.#sentAtLastReceive;
    if (unanswered <= 1) this.lastSeenAt = now;
    this.silent = unanswered >= unansweredMin &&
      now - this.lastSeenAt >= Math.max(silentMs, silentRtts * (this.rttMs ?? 0));
  }
}
