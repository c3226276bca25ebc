/**
 * Finds the records in the command log by which `erase` reports that it has deleted another partition. A missing log
 * does not prove that, because the log may yet be restored.
 */
import { erasedId } from "../formats/erased_partition.ts";
import type { CommandReader } from "./commands.ts";

export class ErasedPartners {
  readonly #reader: CommandReader;
  /** For each erased partition, the offset before which commands get no further value from it. */
  readonly #before = new Map<string, number>();

  constructor(reader: CommandReader) {
    this.#reader = reader;
  }

  /**
   * Whether the command at `offset` gets no further value from `partition`, according to the reports collected so far.
   */
  has(partition: string, offset: number): boolean {
    return offset < (this.#before.get(partition) ?? 0);
  }

  /** Moves the reports that the reader has read into `#before`. */
  collect(): void {
    const { exchangesAhead } = this.#reader;
    for (const [at, { of, from, round }] of exchangesAhead) {
      if (of !== erasedId) continue;
      exchangesAhead.delete(at);
      this.#before.set(from, Math.max(Math.min(round, at), this.#before.get(from) ?? 0));
    }
  }
}
