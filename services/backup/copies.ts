/**
 * While keys move, both groups store them. So does a group that has missed their move, until it is repaired. This decides
 * which entries a backup omits as copies.
 */
import type { GroupId } from "../../core/ids.ts";
import { overlapping, overlapsAny } from "../../core/key_ranges.ts";
import type { Partitions } from "../call/partitions.ts";
import type { KeyRange } from "../machines/keys.ts";
import type { KvMachine } from "../machines/kv/machine.ts";
import { type MovingKeys, without } from "../machines/kv/moves.ts";

/** The entries of a moving range that a group stores at the backup position. */
export interface MovingEntries extends MovingKeys {
  readonly entries: number;
  readonly bytes: number;
}

export const sampledKeys = 4_096;

/** The number of entries is exact. The size of a large range is extrapolated from its first keys, so that not all are visited. */
export function sizeIn(machine: KvMachine, range: KeyRange): Pick<MovingEntries, "entries" | "bytes"> {
  const entries = machine.count(range);
  if (entries <= sampledKeys) return machine.measure(range);
  const sampled = machine.sizes(range, sampledKeys).reduce((sum, [key, size]) => sum + key.length + size, 0);
  return { entries, bytes: Math.round(sampled / sampledKeys * entries) };
}

export function movingIn(machine: KvMachine): readonly MovingEntries[] {
  return machine.moves.moving.map((keys) => ({ ...keys, ...sizeIn(machine, keys) }));
}

/** The entries that the group treats as its own, and `partitions` assign to another. They may just have arrived. */
export function unassignedIn(
  machine: KvMachine,
  group: GroupId,
  partitions: Partitions,
): readonly MovingEntries[] {
  const moving = sortedRanges(machine.moves.moving);
  return partitions.within("", null, false)
    .filter((range) => range.group !== group && sizeIn(machine, range).entries > 0)
    .flatMap(({ from, to }) =>
      overlapping(moving, { from, to }).reduce<KeyRange[]>(
        (left, one) => left.flatMap((range) => without(range, one)),
        [{ from, to }],
      )
    )
    .map((range) => ({ ...range, isComing: false, ...sizeIn(machine, range) }))
    .filter(({ entries }) => entries > 0);
}

/**
 * Whether other groups own the whole range at the backup position: they did before it, by `partitions`, and have not handed
 * it over. `movingOf` returns sorted ranges, or undefined for a group that cannot confirm this.
 */
export function isOwnedElsewhere(
  range: KeyRange,
  partitions: Partitions,
  movingOf: (group: GroupId) => readonly KeyRange[] | undefined,
): boolean {
  const owned = partitions.within(range.from, range.to, false)
    .filter((part) => !overlapsAny(movingOf(part.group) ?? [part], part));
  return owned.reduce((left, part) => left.flatMap((one) => without(one, part)), [range]).length === 0;
}

/**
 * Returns the ranges of `moving` that are copies. `all` has the ranges of every group. Keys belong to the
 * source until the target owns them.
 */
export function copiesAmong(
  moving: readonly MovingEntries[],
  all: readonly MovingEntries[],
): readonly MovingEntries[] {
  const idOf = ({ from, to, number }: MovingEntries): string => JSON.stringify([number, from, to]);
  const coming = new Set(all.filter(({ isComing }) => isComing).map(idOf));
  return moving.filter((range) => range.isComing || !coming.has(idOf(range)));
}

/** For a search in ranges that do not overlap. A group remembers one for each tenant that has left it. */
export function sortedRanges<T extends KeyRange>(ranges: readonly T[]): readonly T[] {
  return ranges.filter(({ from, to }) => from !== to).sort((a, b) => a.from < b.from ? -1 : 1);
}
