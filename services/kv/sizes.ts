/** The size of key ranges in one replica. It reads no values, and few entries of a large range. */
import type { KeyRange } from "../machines/keys.ts";
import type { KvMachine } from "../machines/kv/machine.ts";

export interface Size {
  readonly keys: number;
  /** Of keys, content types and values. */
  readonly bytes: number;
}

/** Of one group, shared by its ranges. Walking more would stall the node. */
const measuredKeysMax = 20_000;

/** Large ranges share the bytes that the small ones leave, in the proportion that their first entries suggest. */
export function sizesIn(machine: KvMachine, ranges: readonly KeyRange[]): Size[] {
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
  return sizes.map((size) => size.keys > limit ? { ...size, bytes: Math.round(size.bytes * scale) } : size);
}
