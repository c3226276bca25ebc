/**
 * The multi-group batches that wait at a coordinator for their proposed timestamps (see core/multi_group.ts). The group's
 * reported clock stays below these, so a batch that has arrived in time is kept, however late it is proposed.
 */
import type { GroupClock } from "../clock.ts";
import type { Batch } from "../entry.ts";
import type { Micros, Stamp } from "../ids.ts";
import { type MultiGroupHeader, readMultiGroup, tickMicros } from "../multi_group.ts";

export interface Scheduled extends MultiGroupHeader {
  readonly batch: Batch;
}

/** A batch that is further ahead than this would wait too long, so the clock is advanced instead. */
const farMicros: Micros = 1_000_000;

export class Schedule {
  readonly #clock: GroupClock;
  /** Earliest first. */
  #waiting: Scheduled[] = [];

  constructor(clock: GroupClock) {
    this.#clock = clock;
  }

  add(batch: Batch): void {
    const added = { batch, ...readMultiGroup(batch.bytes)! };
    this.#waiting.splice(this.#waiting.findLastIndex(({ at }) => at <= added.at) + 1, 0, added);
    this.holdClock(true);
  }

  clear(): void {
    this.#waiting = [];
    this.holdClock(false);
  }

  /** A coordinator that cannot propose must let its clock run, because merges with other groups wait for it. */
  holdClock(holds: boolean): void {
    this.#clock.scheduled = holds ? this.#waiting[0]?.at ?? Infinity : Infinity;
  }

  /**
   * The timestamp up to which batches are proposed together next: the last one in the tick of the first. A missed batch does
   * not wait for others, since its proposer waits for the news. Infinity if there is no batch.
   */
  get nextUpTo(): Stamp {
    let upTo = this.#waiting[0]?.at ?? Infinity;
    if (upTo === Infinity || upTo < this.#clock.free) return upTo;
    const tickEnd = upTo - upTo % tickMicros + tickMicros;
    for (const { at } of this.#waiting) {
      if (at >= tickEnd) break;
      upTo = at;
    }
    return upTo;
  }

  /** How long it is until `nextUpTo`. Zero or less if it is due. */
  get waitMicros(): Micros {
    const wait = this.nextUpTo - this.#clock.ahead;
    return wait >= farMicros && wait !== Infinity ? 0 : wait;
  }

  /** Removes the next batch to propose, if there is one with a timestamp up to `upTo`. */
  take(upTo: Stamp): Scheduled | null {
    const first = this.#waiting[0];
    if (first === undefined || first.at > upTo) return null;
    // A missed batch takes the next free timestamps, unless another batch has asked for one of them.
    const { free } = this.#clock;
    const rival = this.#waiting.findIndex(({ at }) => at >= free && at < free + first.batch.count);
    const [taken] = this.#waiting.splice(Math.max(rival, 0), 1);
    this.holdClock(true);
    return taken!;
  }
}
