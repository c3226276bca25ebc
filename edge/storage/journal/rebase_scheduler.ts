/**
 * Schedules a rebase, which starts a new segment. If that segment did not exist yet, every write would block while
 * it is zero-filled. The rest of the current segment, also zero-filled, is wasted. A rebase therefore waits until
 * the next segment exists and a busy journal has nearly filled the current one.
 */
import type { Millis } from "../../../core/ids.ts";
import type { Clock } from "../../runtime.ts";
import type { Pipeline } from "./pipeline.ts";
import type { Segments } from "./segments.ts";

const nearlyFull = 7 / 8;
const pollMs: Millis = 20;
/** A journal that takes longer than this to fill a segment has enough time to preallocate another. */
const waitMsMax: Millis = 2_000;

export class RebaseScheduler {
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

  /** Calls `rebase` at the next suitable moment. Ignored while an earlier call is pending. */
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
      // No file may be created in a closed directory. A journal that has advanced two segments is waiting for new
      // ones anyway.
      if (this.#isClosed || offset === 0 || segment > first + 1) return;
      const now = this.#clock.now().mono;
      const isIdle = offset === before;
      before = offset;
      if (isIdle || now >= until || offset >= nearlyFull * this.#segments.capacity(segment)) {
        await this.#segments.made(segment + 1);
        if (this.#pipeline.end.segment === segment) return;
      } else await new Promise<void>((resolve) => this.#clock.wakeAt(now + pollMs, resolve));
    }
  }
}
