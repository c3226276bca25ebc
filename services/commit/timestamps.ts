/** The timestamps that an entry node proposes: within its lanes, and each only once. */
import type { Stamp } from "../../core/ids.ts";
import type { Lanes } from "../../core/lanes.ts";

interface Range {
  readonly first: Stamp;
  readonly last: Stamp;
}

export class Timestamps {
  /** The ranges that have been taken and lie ahead, in ascending order. */
  readonly #taken: Range[] = [];
  /** Timestamps up to here are not taken any more. */
  #floor: Stamp = 0;

  /**
   * Takes `count` consecutive timestamps from `earliest` on and after `clock`, and returns the first. A timestamp identifies
   * an attempt in all groups, so none is taken twice. They need not increase: a distant group delays no command of others.
   */
  take(lanes: Lanes, count: number, earliest: Stamp, clock: Stamp): Stamp {
    this.#floor = Math.max(this.#floor, clock);
    while (this.#taken.length > 0 && this.#taken[0]!.last <= this.#floor) this.#taken.shift();
    let first = fit(lanes, count, Math.max(earliest, this.#floor + 1));
    let index = 0;
    for (const range of this.#taken) {
      if (range.first >= first + count) break;
      if (range.last >= first) first = fit(lanes, count, range.last + 1);
      index++;
    }
    this.#taken.splice(index, 0, { first, last: first + count - 1 });
    return first;
  }
}

/** The first timestamp from `earliest` on that has room for `count` in a lane. */
function fit({ width, offset, period }: Lanes, count: number, earliest: Stamp): Stamp {
  const used = (earliest + period - offset) % period;
  return used + count <= width ? earliest : earliest - used + period;
}
