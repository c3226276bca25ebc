/** Real-time order for things whose level only rises: a register's version, a log's length, the life of a key. */
import type { Millis } from "../../../core/ids.ts";

/** What a read must show: all that anybody had seen by then. */
export interface Horizon {
  readonly at: Millis;
  /** Orders what happens at the same time. */
  readonly rises: number;
}

interface Rise extends Horizon {
  readonly level: string;
  readonly who: string;
}

/** Levels compare as text, and begin at "". */
export class Levels {
  readonly #seen = new Map<string, Rise[]>();
  #rises = 0;

  horizon(at: Millis): Horizon {
    return { at, rises: this.#rises };
  }

  /** Returns whether nobody had seen this level. */
  raise(name: string, level: string, who: string, at: Millis): boolean {
    const seen = this.#seen.get(name) ?? [];
    if (level <= (seen.at(-1)?.level ?? "")) return false;
    seen.push({ level, who, at, rises: ++this.#rises });
    this.#seen.set(name, seen);
    return true;
  }

  due(name: string, { at, rises }: Horizon): Rise | undefined {
    return this.#seen.get(name)?.findLast((rise) => rise.at <= at && rise.rises <= rises);
  }
}

export function numberLevel(count: number): string {
  return count === 0 ? "" : String(count).padStart(6, "0");
}
