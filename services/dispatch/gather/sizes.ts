/** The size of each key range, from the replicas that serve on this node. */
import { groupName } from "../../../core/topology.ts";
import type { Context } from "../../call/context.ts";
import { partitionsOf } from "../../call/partitions.ts";
import type { KeyRange } from "../../machines/keys.ts";
import { type Size, sizesIn } from "../../kv/sizes.ts";

export interface RangeSize extends KeyRange {
  readonly group: string;
  /** Null if this node has no current replica. */
  readonly size: Size | null;
}

/** In the order of their keys. */
export function rangeSizes({ orderer: { topology }, replicas, peers }: Context): RangeSize[] {
  const ranges = partitionsOf(topology).within("", null, false);
  const sizes = new Map<KeyRange, Size>();
  for (const [group, owned] of Map.groupBy(ranges, ({ group }) => group)) {
    const hosted = replicas.kvs.get(group);
    if (hosted?.replica.trust !== "valid" || !peers.serves(group)) continue;
    sizesIn(hosted.machine, owned).forEach((size, at) => sizes.set(owned[at]!, size));
  }
  return ranges.map((range) => ({
    ...range,
    group: groupName(topology, range.group),
    size: sizes.get(range) ?? null,
  }));
}
