/** The interface of a congestion controller. The default is `cubic.ts`; tests may supply another. */
import type { Millis } from "../../../../core/ids.ts";

export interface Congestion {
  /**
   * The congestion window: bytes that may be in flight. It does not grow while the sender is
   * application-limited.
   */
  readonly windowBytes: number;
  readonly slowStart: boolean;
  /**
   * The start of the recovery period. Packets sent up to this time neither shrink nor grow the window (RFC
   * 9002 section 7.3.2).
   */
  readonly recoveringSince: Millis;
  sent(number: number): void;
  acked(ack: Acked, now: Millis): void;
  /** A packet sent at `sentAt` was lost. */
  lost(sentAt: Millis, now: Millis): void;
  /** The last loss event was spurious: its packets were only reordered. */
  undo(): void;
  /** Persistent congestion: all knowledge of the path is outdated (RFC 9002 section 7.6). */
  collapse(): void;
  /** The size of packets has changed. */
  resize(packetBytes: number): void;
}

/** What one ACK frame has newly acknowledged. */
export interface Acked {
  readonly bytes: number;
  readonly largest: number;
  /** The latest and the smoothed RTT. */
  readonly latestMs: Millis;
  readonly smoothedMs: Millis;
  /** The sender was application-limited: too little was in flight to fill the window. */
  readonly limited: boolean;
}

/** RFC 9002 section 7.2. */
export function initialWindowBytes(packetBytes: number): number {
  return Math.min(10 * packetBytes, Math.max(14_720, 2 * packetBytes));
}
