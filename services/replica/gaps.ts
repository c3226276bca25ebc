/**
 * The intervals between two consecutive commands of a group in which the coordinator changed. No command is ever
 * ordered there, so a position inside one comes from a different history.
 */
import { comparePositions, type Position } from "../../core/position.ts";

/** Beyond this many gaps, two older ones are joined. The commands between them then count as unknown, which is safe. */
const gapsMax = 1_024;
/** The newest gaps are never joined, since readers are likely to resume between them. */
const exactGaps = 512;

export interface Gap {
  /** The last command before the change. */
  readonly before: Position;
  /** The first command after it. */
  readonly after: Position;
}

/** The gaps in the order of one group. */
export class Gaps {
  /** Ascending. */
  #gaps: Gap[] = [];

  get all(): readonly Gap[] {
    return this.#gaps;
  }

  replace(gaps: readonly Gap[]): void {
    this.#gaps = [...gaps];
  }

  /** Nothing was ordered between `before` and `after`. Gaps are added in ascending order. */
  add(before: Position, after: Position): void {
    if (this.#gaps.length >= gapsMax) this.#joinNearest();
    this.#gaps.push({ before, after });
  }

  /** Whether gaps around this position may have been evicted, as in the checkpoints of releases up to 0.4.0. */
  hasForgotten(position: Position): boolean {
    return this.#gaps.length >= gapsMax && comparePositions(position, this.#gaps[0]!.before) <= 0;
  }

  /** Whether the position lies in a gap. */
  has(position: Position): boolean {
    for (let index = this.#gaps.length - 1; index >= 0; index--) {
      const { before, after } = this.#gaps[index]!;
      if (comparePositions(position, after) >= 0) return false;
      if (comparePositions(position, before) > 0) return true;
    }
    return false;
  }

  /** Gives up the shortest term of a coordinator, so a crash loop does not displace the long ones. */
  #joinNearest(): void {
    const gaps = this.#gaps;
    const termAfter = (index: number): number => gaps[index + 1]!.before.major - gaps[index]!.after.major;
    let shortest = 0;
    for (let index = 1; index + 1 < gaps.length - exactGaps; index++) {
      if (termAfter(index) < termAfter(shortest)) shortest = index;
    }
    gaps.splice(shortest, 2, { before: gaps[shortest]!.before, after: gaps[shortest + 1]!.after });
  }
}
