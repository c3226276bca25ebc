/** Chooses the position at which an adapter's separate reads are one linearizable read. */
import { CarillonError } from "../../../core/errors.ts";
import type { KvReadOptions, Version } from "../../../services/api.ts";
import { binaryBytes } from "../../../services/memory/bytes.ts";
import type { Service } from "../../access/service.ts";

export type Store = Pick<Service, "kv" | "linearizablePosition">;

/** Binary strings; `to` is exclusive. */
export interface Keys {
  readonly from: string;
  readonly to: string;
}

/** Null if `candidate`, the latest position of the reads, will do. */
export async function positionFor(
  store: Store,
  ranges: readonly Keys[],
  candidate: Version,
  options: KvReadOptions,
): Promise<Version | null> {
  try {
    return await store.linearizablePosition(ranges, { ...options, candidate });
  } catch (error) {
    if (!(error instanceof CarillonError) || error.code !== "disk-full") throw error;
    // This node has fallen behind. A count can be forwarded, but also involves the keys between the ranges.
    const bounds = ranges.flatMap(({ from, to }) => [from, to]).sort().map((bound) => binaryBytes(bound));
    return (await store.kv.count({ ...options, start: bounds[0]!, end: bounds.at(-1)! })).position;
  }
}
