/**
 * Adapts the loss thresholds to the path's reordering, using packets that were declared lost but arrived (RFC
 * 9002 section 6.1.1, RFC 8985 section 6.2). Otherwise reordering would look like loss.
 */
import type { Millis } from "../../../../core/ids.ts";
import type { AckFrame } from "./frames.ts";

const packetsMin = 3;
const packetsMax = 256;
const tripsMin = 9 / 8;
const tripsMax = 2;
/** How many lost packets are remembered, to detect spurious losses. */
const remembered = 256;

export class Reordering {
  /** The packet threshold: a packet is lost when one sent this many later has been acknowledged. */
  packets: number = packetsMin;
  /** The time threshold, in RTTs since the packet was sent. */
  trips: number = tripsMin;
  readonly #lost = new Map<number, { readonly sentAt: Millis; readonly event: number }>();
  #newest = -1;
  /** Counts loss events, each of which congestion control can undo. */
  #event = 0;
  /** Packets of the newest loss event that are still unacknowledged. */
  #real = 0;

  /** `first`: this loss begins a new event. */
  lost(number: number, sentAt: Millis, first: boolean): void {
    if (first) {
      this.#event += 1;
      this.#real = 0;
    }
    this.#real += 1;
    this.#newest = Math.max(this.#newest, number);
    this.#lost.set(number, { sentAt, event: this.#event });
    if (this.#lost.size > remembered) this.#lost.delete(this.#lost.keys().next().value!);
  }

  /** True if the last loss event has turned out to be spurious. `tripMs`: the RTT used for loss detection. */
  acknowledged(frame: AckFrame, largestBefore: number, tripMs: Millis, now: Millis): boolean {
    // Ranges descend, so the last one is the lowest. Most acknowledgements are only about packets that were
    // sent long after any loss.
    if (this.#lost.size === 0 || this.#newest < frame.ranges[frame.ranges.length - 2]!) return false;
    let undone = false;
    for (const [number, { sentAt, event }] of this.#lost) {
      if (!covers(frame.ranges, number)) continue;
      this.#lost.delete(number);
      this.packets = Math.min(packetsMax, Math.max(this.packets, largestBefore - number + 1));
      this.trips = Math.min(tripsMax, Math.max(this.trips, (now - sentAt) / Math.max(tripMs, 1)));
      if (event !== this.#event) continue;
      this.#real -= 1;
      undone ||= this.#real === 0;
    }
    return undone;
  }
}

function covers(ranges: readonly number[], number: number): boolean {
  for (let at = 0; at < ranges.length; at += 2) {
    if (number > ranges[at + 1]!) return false;
    if (number >= ranges[at]!) return true;
  }
  return false;
}
