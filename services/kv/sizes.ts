/** The size of each key range, from this node's replicas. It reads no values, and few entries of a large range. */
import { groupName } from "../../core/topology.ts";
import type { Context } from "../call/context.ts";
import { partitionsOf } from "../call/partitions.ts";
import type { KeyRange } from "../machines/keys.ts";
import type { KvMachine } from "../machines/kv/machine.ts";
import { groupedBy } from "../memory/grouped.ts";

export interface RangeSize extends KeyRange {
  readonly group: string;
  /** Null if this node has no current replica. */
  readonly size: Size | null;
}

interface Size {
  readonly keys: number;
  /** Of keys, content types and values. */
  readonly bytes: number;
}

/** Of one group, shared by its ranges. Walking more would stall the node. */
const measuredKeysMax = 20_000;

/** In the order of their keys. */
export function rangeSizes({ orderer: { topology }, replicas, peers }: Context): RangeSize[] {
  const ranges = partitionsOf(topology).within("", null, false);
  const sizes = new Map<KeyRange, Size>();
  for (const [group, owned] of groupedBy(ranges, ({ group }) => group)) {
    const hosted = replicas.kvs.get(group);
    if (hosted === undefined || hosted.replica.withheld !== null || !peers.serves(group)) continue;
    sizesIn(hosted.machine, owned).forEach((size, at) => sizes.set(owned[at]!, size));
  }
  return ranges.map((range) => ({
    ...range,
    group: groupName(topology, range.group),
    size: sizes.get(range) ?? null,
  }));
}

/** Large ranges share the bytes that the small ones leave, in the proportion that their first entries suggest. */
function sizesIn(machine: KvMachine, ranges: readonly KeyRange[]): Size[] {
  const limit = Math.ceil(measuredKeysMax / ranges.length);
  const sizes = ranges.map((range): Size => {
    const keys = machine.count(range);
    const first = machine.sizes(range, limit);
    const bytes = first.reduce((sum, [key, bytes]) => sum + key.length + bytes, 0);
    return { keys, bytes: keys <= limit ? bytes : Math.round(bytes * keys / first.length) };
  });
  const whole = machine.stats();
  const sum = (some: readonly Size[], name: keyof Size): number =>
    some.reduce((sum, one) => sum + one[name], 0);
  // During a move, the replica also has keys that its group does not own.
  if (sum(sizes, "keys") !== whole.entries) return sizes;
  const large = sizes.filter(({ keys }) => keys > limit);
  const scale = 1 + (whole.bytes - sum(sizes, "bytes")) / sum(large, "bytes");
  return sizes.map((size) =>
    large.includes(size) ? { ...size, bytes: Math.round(size.bytes * scale) } : size
  );
}
