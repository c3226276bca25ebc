/**
 * HyStart++ (RFC 9406): slow start ends when the RTT rises, which shows a queue filling before it overflows.
 * The rise may be jitter, so the window first grows at a quarter of the rate for five rounds (conservative
 * slow start).
 */
import type { Millis } from "../../../../core/ids.ts";

const thresholdMsMin = 4;
const thresholdMsMax = 16;
const thresholdDivisor = 8;
const samplesPerRound = 8;
const conservativeDivisor = 4;
const conservativeRounds = 5;

export class HyStart {
  /** Slow start is over. */
  done = false;
  /** The round ends when this packet is acknowledged: the first that was sent in it. */
  #roundEnd = 0;
  #newest = -1;
  #lastMinMs: Millis = Infinity;
  #minMs: Millis = Infinity;
  #samples = 0;
  /** The minimum RTT of the round that began conservative slow start; null outside of it. */
  #baselineMs: Millis | null = null;
  #conservativeRounds = 0;

  sent(number: number): void {
    this.#newest = number;
  }

  /** Returns by how much the window grows. */
  growth(bytes: number, largest: number, rttMs: Millis): number {
    this.#minMs = Math.min(this.#minMs, rttMs);
    this.#samples += 1;
    const conservative = this.#baselineMs !== null;
    if (this.#samples >= samplesPerRound) this.#judge();
    if (largest >= this.#roundEnd) this.#nextRound();
    return conservative ? bytes / conservativeDivisor : bytes;
  }

  #judge(): void {
    if (this.#baselineMs !== null) {
      // The RTT rise was spurious: slow start resumes.
      if (this.#minMs < this.#baselineMs) this.#baselineMs = null;
      return;
    }
    if (this.#lastMinMs === Infinity) return;
    const threshold = Math.max(thresholdMsMin, Math.min(this.#lastMinMs / thresholdDivisor, thresholdMsMax));
    if (this.#minMs >= this.#lastMinMs + threshold) {
      this.#baselineMs = this.#minMs;
      this.#conservativeRounds = 0;
    }
  }

  #nextRound(): void {
    this.#roundEnd = this.#newest + 1;
    this.#lastMinMs = this.#minMs;
    this.#minMs = Infinity;
    this.#samples = 0;
    if (this.#baselineMs === null) return;
    this.#conservativeRounds += 1;
    if (this.#conservativeRounds > conservativeRounds) this.done = true;
  }
}
