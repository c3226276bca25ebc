/**
 * Remembers whether one group has kept the proposed timestamp of each unvoted command in its log (see tracker.ts). Other
 * groups need that to decide the command, however far they lag, so it outlives the entry as part of the snapshot metadata.
 * Nothing proposes such commands any more, so this stops growing once the old journals have drained.
 */
import type { Batch } from "../../entry.ts";
import type { Instance, Origin } from "../../ids.ts";
import type { SeenBatches } from "../../snapshot_metadata.ts";

/** Added to an origin, they give one that no proposer has. Earlier releases thus never look up its row. */
const keptOffset = 2 ** 50;
const missedOffset = 2 ** 51;

export class Copies {
  /** By origin plus offset, then by sequence: the instance of the copy, or 0 if snapshot metadata has covered it. */
  readonly #instances = new Map<Origin, Map<number, Instance>>();

  /** Takes its rows from `rows`, and ignores the others. */
  constructor(rows: readonly SeenBatches[] = []) {
    for (const { origin, ahead } of rows.filter(isRowOfCopies)) {
      this.#instances.set(origin, new Map(ahead.map((sequence) => [sequence, 0])));
    }
  }

  add({ origin, sequence }: Batch, instance: Instance, isKept: boolean): void {
    if (this.isKept(origin, sequence) !== null) return;
    const key = origin + (isKept ? keptOffset : missedOffset);
    this.#instances.set(key, (this.#instances.get(key) ?? new Map()).set(sequence, instance));
  }

  /** Null if the group has not logged the batch, or if an earlier release wrote the metadata that covers it. */
  isKept(origin: Origin, sequence: number): boolean | null {
    if (this.#instances.get(origin + keptOffset)?.has(sequence)) return true;
    return this.#instances.get(origin + missedOffset)?.has(sequence) ? false : null;
  }

  /** The copies that precede this instance. */
  rowsBefore(end: Instance): SeenBatches[] {
    return Array.from(this.#instances, ([origin, instances]) => {
      const ahead = [...instances.keys()].filter((sequence) => instances.get(sequence)! < end);
      return { origin, upTo: 0, ahead: ahead.sort((a, b) => a - b) };
    }).filter(({ ahead }) => ahead.length > 0);
  }
}

export function isRowOfCopies({ origin }: SeenBatches): boolean {
  return origin >= keptOffset;
}
