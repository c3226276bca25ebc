/** The header `Server-Timing`. */
import type { PhaseTimer } from "../../../services/phases.ts";

/** Up to this many hundredths of a millisecond. Building the text costs more than all the measuring. */
const cachedMax = 2_048;

/** One metric of the header, to a hundredth of a millisecond. */
class Metric {
  readonly #head: string;
  readonly #texts = Array.from<string | undefined>({ length: cachedMax });

  constructor(head: string) {
    this.#head = head;
  }

  text(ms: number): string {
    const hundredths = Math.round(ms * 100);
    if (hundredths >= cachedMax) return this.#head + hundredths / 100;
    // Unlike `+`, `join` returns a flat string, which the runtime copies faster.
    return this.#texts[hundredths] ??= [this.#head, hundredths / 100].join("");
  }

  /** A phase that took no time is left out. */
  after(before: string, ms: number): string {
    return ms < 0.005 ? before : before + this.text(ms);
  }
}

const total = new Metric("total;dur=");
const admission = new Metric(", admission;dur=");
const forwarding = new Metric(", forwarding;dur=");
const consensus = new Metric(", consensus;dur=");
const conflict = new Metric(", conflict;dur=");
const storage = new Metric(", storage;dur=");

/** `total` comes first, where it was before there were phases. */
export function serverTiming(totalMs: number, timer: PhaseTimer): string {
  let text = admission.after(total.text(totalMs), timer.admission);
  text = forwarding.after(text, timer.forwarding);
  text = consensus.after(text, timer.consensus);
  text = conflict.after(text, timer.conflict);
  return storage.after(text, timer.storage);
}
