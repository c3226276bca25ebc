/**
 * Sends small pieces of the control and ordering lanes a second time, shortly after the first, on lossy paths
 * with a long RTT. A lost packet then delays its stream by milliseconds instead of an RTT. This simplest form
 * of forward error correction suffices, because such traffic is small and latency-sensitive. Larger pieces are
 * protected by parity, which needs fewer bytes, but would repair sparse traffic too late (tests/wire/stalls.ts).
 */
import type { Millis } from "../../../../core/ids.ts";
import { isBulk } from "./lanes.ts";
import { ParitySender } from "./parity.ts";
import type { Piece } from "./send_stream.ts";

/** Losses come in bursts, so the copy is delayed by this much. */
const againMs = 3;
/**
 * Copies are piggybacked on the next packet, since more packets cause more losses. After this fraction of an
 * RTT they get their own packet.
 */
const piggybackRtts = 1 / 8;

export class Redundancy {
  /** Whether the path's loss and RTT justify redundancy. */
  on = false;
  readonly parity: ParitySender = new ParitySender();
  /** When the pieces get a packet of their own; Infinity if there are none. */
  dueAt: Millis = Infinity;
  /** When the pieces may be piggybacked on another packet. */
  #piggybackAt: Millis = Infinity;
  #pieces: Piece[] = [];

  /**
   * Records the pieces of a sent packet. Above half a packet they are not copied, which would halve the
   * throughput. Retransmissions are not protected at all: they may be due to congestion.
   */
  sent(
    pieces: readonly Piece[],
    packetBytes: number,
    withParity: boolean,
    roundTripMs: Millis,
    now: Millis,
  ): void {
    if (!this.on) return;
    const fresh = pieces.filter(({ stream, isNew }) => isNew && !isBulk(stream.id));
    const bytes = fresh.reduce((sum, { start, end }) => sum + end - start, 0);
    const isCopied = bytes <= packetBytes / 2;
    if (withParity) { for (const piece of fresh) this.parity.sent(piece, isCopied, roundTripMs, now); }
    if (bytes === 0 || !isCopied) return;
    if (this.#pieces.length === 0) {
      this.#piggybackAt = now + againMs;
      this.dueAt = now + Math.max(againMs, roundTripMs * piggybackRtts);
    }
    this.#pieces.push(...fresh);
  }

  /** The pieces to send again now, each only once. `leaves`: a packet is about to leave anyway. */
  take(leaves: boolean, now: Millis): readonly Piece[] {
    if (now < (leaves ? this.#piggybackAt : this.dueAt)) return none;
    const pieces = this.#pieces;
    this.#pieces = [];
    this.dueAt = Infinity;
    this.#piggybackAt = Infinity;
    return pieces;
  }
}

const none: readonly never[] = [];
