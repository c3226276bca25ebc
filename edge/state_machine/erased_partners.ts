/**
 * Finds the records in the command log by which `erase` reports that it has deleted another partition. A missing log
 * does not prove that, because the log may yet be restored.
 */
import { erasedId } from "../formats/erased_partition.ts";
import type { CommandReader } from "./commands.ts";

export class ErasedPartners {
  readonly #reader: CommandReader;
  /** For each erased partition, the ranges of offsets whose commands get no further value from it. */
  readonly #ranges = new Map<string, { readonly first: number; readonly end: number }[]>();

  constructor(reader: CommandReader) {
    this.#reader = reader;
  }

  /**
   * Whether the command at `offset` gets no further value from `partition`, according to the reports collected so far.
   */
  has(partition: string, offset: number): boolean {
    return this.#ranges.get(partition)?.some(({ first, end }) => first <= offset && offset < end) ?? false;
  }

  /** Moves the reports that the reader has read into `#ranges`. */
  collect(): void {
    const { exchangesAhead } = this.#reader;
    for (const [at, { of, from, round, until = 0 }] of exchangesAhead) {
      if (of !== erasedId) continue;
      exchangesAhead.delete(at);
      const ranges = this.#ranges.get(from) ?? [];
      ranges.push({ first: 0, end: Math.min(round, at) }, { first: round + 1, end: Math.min(until, at) });
      this.#ranges.set(from, ranges);
    }
  }
}
