/** Finds the records by which `erase` reports that another partition is gone. A missing log is no such evidence: it may be restored. */
import { erasedId } from "../formats/erased_partition.ts";
import type { CommandReader } from "./commands.ts";

export class ErasedPartners {
  readonly #reader: CommandReader;
  /** By partition: the commands before this offset get no further value from it. */
  readonly #before = new Map<string, number>();

  constructor(reader: CommandReader) {
    this.#reader = reader;
  }

  /** As far as `collect` has seen. */
  has(partition: string, offset: number): boolean {
    return offset < (this.#before.get(partition) ?? 0);
  }

  /** Takes the reports that the reader has come across. */
  collect(): void {
    const { exchangesAhead } = this.#reader;
    for (const [at, { of, from, round }] of exchangesAhead) {
      if (of !== erasedId) continue;
      exchangesAhead.delete(at);
      this.#before.set(from, Math.max(Math.min(round, at), this.#before.get(from) ?? 0));
    }
  }
}
