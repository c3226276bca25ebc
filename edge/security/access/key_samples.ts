/**
 * A sample of the keys that clients write through this node, from which `doctor` finds keys that belong in another
 * region. It is kept in memory only, so that no key reaches a disk outside its region.
 */
import { Prng } from "../../../core/prng.ts";
import type { Millis } from "../../../core/ids.ts";
import type { WriteSample } from "../../admin/usage.ts";
import type { Need } from "./needs.ts";

const writeSamplesMax = 1_024;
const writeSampleMs = 10 * 60_000;
const sampledKeyBytesMax = 128;
/** The bounds of the mean number of writes for each sample. */
const gapMin = 4;
const gapMax = 1_024;

export class WriteSamples {
  /** Whether the cluster has several regions. */
  readonly isWanted: () => boolean;
  readonly #now: () => Millis;
  readonly #random = new Prng(1);
  /** Oldest first. */
  #samples: (WriteSample & { readonly at: Millis })[] = [];
  #gap = gapMin;
  #untilNext = gapMin;

  constructor(now: () => Millis, isWanted: () => boolean) {
    this.#now = now;
    this.isWanted = isWanted;
  }

  /** Counts a write. Most calls only decrement a number. */
  note(needs: readonly Need[]): void {
    if (--this.#untilNext > 0) return;
    if (!this.isWanted()) {
      this.#untilNext = gapMax;
      return;
    }
    const ranges = needs.filter((need) => need.resource === "keys");
    const range = ranges[this.#random.below(ranges.length)];
    this.#expire();
    if (range !== undefined) {
      this.#samples.push({
        key: range.from.slice(0, sampledKeyBytesMax),
        writes: this.#gap,
        at: this.#now(),
      });
    }
    if (this.#samples.length >= writeSamplesMax) {
      // Every other sample stands for its neighbour as well, so the totals stay the same.
      this.#samples = this.#samples.flatMap((sample, index, all) =>
        index % 2 === 0 ? [] : [{ ...sample, writes: sample.writes + all[index - 1]!.writes }]
      );
      this.#gap = Math.min(2 * this.#gap, gapMax);
    } else if (this.#samples.length < writeSamplesMax / 4) this.#gap = Math.max(this.#gap / 2, gapMin);
    // A fixed gap could always hit the same step of a client's loop.
    this.#untilNext = 1 + this.#random.below(2 * this.#gap - 1);
  }

  recent(): readonly WriteSample[] {
    this.#expire();
    return this.#samples;
  }

  #expire(): void {
    const since = this.#now() - writeSampleMs;
    const kept = this.#samples.findIndex(({ at }) => at >= since);
    if (kept !== 0) this.#samples.splice(0, kept === -1 ? Infinity : kept);
  }
}
