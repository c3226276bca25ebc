/**
 * Limits the moves that a node drives to about a fifth of a core while clients are busy (docs/design/placement.md).
 *
 * The CPU time is estimated from keys and bytes, because it is spent on several nodes, in ticks that also serve clients. A slow
 * machine therefore gives more than a fifth. Only the first pass and the cleanup are paced, since later passes must outrun the
 * writers.
 */
import type { Millis } from "../../../core/ids.ts";

/** The CPU time of moving data, at the node that does the most. */
const keyMs = 0.004;
const byteMs = 0.000_01;
const shareOfCore = 1 / 5;
/** Clients are busy if they cause this many commands and waiting calls. */
const busyPerMs = 1;
const sampleMs: Millis = 100;

export interface MovePacerOptions {
  readonly mono: () => Millis;
  readonly after: (ms: number, callback: () => void) => () => void;
  /** The number of commands applied and calls begun at this node, without those of moves. */
  readonly work: () => number;
}

export class MovePacer {
  readonly #options: MovePacerOptions;
  #sample: { readonly at: Millis; readonly work: number; readonly isBusy: boolean };
  /** When the CPU time that moves have been granted is paid off. */
  #freeAt: Millis = 0;

  constructor(options: MovePacerOptions) {
    this.#options = options;
    this.#sample = { at: options.mono(), work: 0, isBusy: false };
  }

  /** Whether clients have kept this node busy since about the last call. */
  get isBusy(): boolean {
    const [at, before] = [this.#options.mono(), this.#sample];
    if (at - before.at < sampleMs) return before.isBusy;
    const work = this.#options.work();
    this.#sample = { at, work, isBusy: work - before.work >= busyPerMs * (at - before.at) };
    return this.#sample.isBusy;
  }

  /** Resolves when this much may be moved. `isTargetBusy`: `isBusy` holds at a node that receives it. */
  async admit(keys: number, bytes: number, isTargetBusy: boolean = false): Promise<void> {
    if (!this.isBusy && !isTargetBusy) return;
    const { mono, after } = this.#options;
    const now = mono();
    const waitMs = Math.max(0, this.#freeAt - now);
    this.#freeAt = now + waitMs + (keys * keyMs + bytes * byteMs) / shareOfCore;
    if (waitMs >= 1) await new Promise<void>((resolve) => after(waitMs, resolve));
  }
}
