/**
 * Finds the moment for a rebase, which begins a new segment. If that segment had yet to be made, every write would wait until
 * it is filled with zeros. And what is left of the present one is never used, although it has been filled too. So a rebase
 * waits until the next segment is there, and a busy journal has nearly come to it.
 */
import type { Millis } from "../../core/ids.ts";
import type { Clock } from "../runtime.ts";
import type { Pipeline } from "./pipeline.ts";
import type { Segments } from "./segments.ts";

const nearlyFull = 7 / 8;
const lookMs: Millis = 20;
/** A journal that takes longer to fill its segment has time to make another one. */
const waitMsMax: Millis = 2_000;

export class RebaseTime {
  readonly #clock: Clock;
  readonly #segments: Segments;
  readonly #pipeline: Pipeline;
  #isWaiting = false;
  #isClosed = false;

  constructor(clock: Clock, segments: Segments, pipeline: Pipeline) {
    this.#clock = clock;
    this.#segments = segments;
    this.#pipeline = pipeline;
  }

  /** Calls `rebase` at such a moment. While an earlier call waits, this does nothing. */
  ask(rebase: () => void): void {
    if (this.#isWaiting) return;
    this.#isWaiting = true;
    void this.#wait().then(() => {
      this.#isWaiting = false;
      if (!this.#isClosed) rebase();
    });
  }

  close(): void {
    this.#isClosed = true;
  }

  async #wait(): Promise<void> {
    const until = this.#clock.now().mono + waitMsMax;
    const first = this.#pipeline.end.segment;
    for (let before = -1;;) {
      const { segment, offset } = this.#pipeline.end;
      // Nothing may be made in a directory that has been closed. And a journal that passes two segments meanwhile waits
      // for new ones anyway.
      if (this.#isClosed || offset === 0 || segment > first + 1) return;
      const now = this.#clock.now().mono;
      const isIdle = offset === before;
      before = offset;
      if (isIdle || now >= until || offset >= nearlyFull * this.#segments.capacity(segment)) {
        await this.#segments.made(segment + 1);
        if (this.#pipeline.end.segment === segment) return;
      } else await new Promise<void>((resolve) => this.#clock.wakeAt(now + lookMs, resolve));
    }
  }
}
