/**
 * Tells congestion from random loss. Random loss is steady, and continues when the sender slows down, so its
 * ratio can be learned. A round trip is congested if it loses more than chance explains at that ratio, as at a
 * policer or a shallow buffer, or if it loses anything while a queue stands.
 *
 * The draft has a fixed threshold of 2 % instead, which a path with 2 % random loss exceeds every other round.
 */

/** What a new path is assumed to lose, and how many packets that assumption is worth. */
const initialRatio = 0.02;
const initialPackets = 100;
/** No more than this counts as random, however long it lasts. */
const ratioMax = 0.05;
const memoryPackets = 4_000;
/** Fewer packets than this say little about a ratio, so small rounds are judged together. */
const samplePacketsMin = 300;
/** Loss that outlasts this many rounds of backing off is not the sender's doing. */
const reactionRounds = 3;
/** Chance exceeds the mean by this many standard deviations and packets about once in 10 000 samples. */
const deviations = 4;
const sparePackets = 2;
/** Random losses come in bursts too, so a loss that directly follows another counts for less. */
const burstWeight = 1 / 4;

export class LossSignal {
  /** Whether the current round is congested. */
  isCongested = false;
  /** How many rounds in a row were, before the current one. */
  congestedRounds = 0;
  #randomRatio = initialRatio;
  #seenPackets = initialPackets;
  /** The sample: its weighted losses, and the packets delivered in its completed rounds. */
  #losses = 0;
  #packets = 0;
  #lastLost = -Infinity;

  /** `flightPackets`: about how many packets the current round has. */
  lost(number: number, flightPackets: number, hasQueue: boolean): void {
    this.#losses += number === this.#lastLost + 1 ? burstWeight : 1;
    this.#lastLost = number;
    // Independent losses have a Poisson distribution, whose variance equals its mean.
    const mean = this.#randomRatio * (this.#packets + flightPackets);
    if (hasQueue || this.#losses > mean + deviations * Math.sqrt(mean) + sparePackets) {
      this.isCongested = true;
    }
  }

  endRound(deliveredPackets: number): void {
    this.#packets += deliveredPackets;
    this.congestedRounds = this.isCongested ? this.congestedRounds + 1 : 0;
    if (!this.isCongested && this.#packets < samplePacketsMin) return;
    if (!this.isCongested || this.congestedRounds > reactionRounds) this.#learn();
    this.forgetSample();
  }

  forgetSample(): void {
    this.#losses = this.#packets = 0;
    this.isCongested = false;
  }

  #learn(): void {
    const packets = this.#seenPackets + this.#packets + this.#losses;
    this.#randomRatio = Math.min((this.#randomRatio * this.#seenPackets + this.#losses) / packets, ratioMax);
    this.#seenPackets = Math.min(packets, memoryPackets);
  }
}
