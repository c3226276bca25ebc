/** Weighs tenants, and plans the moves that join those which are in several shards. It is pure (docs/design/scaling.md#tenants). */
import { overlapsAny } from "../../../../core/key_ranges.ts";
import { prefixRange } from "../../document/prefixes.ts";
import { overlap } from "../../document/ranges.ts";
import type { PlacedPrefixes } from "../placed.ts";
import { type Point, weightOf } from "./pieces.ts";
import {
  type Load,
  type PlannedMove,
  receiving,
  roomShareMax,
  type Shard,
  spaceOf,
  windowsNeeded,
} from "./planner.ts";

/** The pressure that a placed prefix would cause in a shard of its own. */
export interface TenantPressure {
  /** In every one of enough windows, and in the worst. */
  readonly sustained: number;
  readonly peak: number;
}

export interface JoinPlan {
  readonly moves: readonly PlannedMove[];
  /** The prefixes for which no shard has room. */
  readonly tooLarge: readonly string[];
}

const movesMax = 16;

/** Omits the prefixes that have no sample. */
export function tenantPressures(
  placed: PlacedPrefixes,
  shards: readonly Shard[],
  windows: readonly Load[],
): Map<string, TenantPressure> {
  const byPrefix = (points: readonly Point[]): Map<string, number> => {
    const sums = new Map<string, number>();
    for (const { key, weight } of points) {
      for (const prefix of placed(key)) sums.set(prefix, (sums.get(prefix) ?? 0) + weight);
    }
    return sums;
  };
  const space = byPrefix(shards.flatMap(({ contents, index, disk }) => {
    const each = Math.max(index.keyBytes / index.bytesMax, disk.keyBytes / disk.bytesMax) /
      (weightOf(contents) || 1);
    return contents.map(({ key, weight }) => ({ key, weight: weight * each }));
  }));
  const cpu = windows.map(({ points }) => byPrefix(points));
  return new Map(
    [space, ...cpu].flatMap((sums) => [...sums.keys()]).map((prefix) => {
      const [held, loads] = [space.get(prefix) ?? 0, cpu.map((sums) => sums.get(prefix) ?? 0)];
      const least = windows.length < windowsNeeded ? 0 : Math.min(...loads);
      return [prefix, { sustained: Math.max(held, least), peak: Math.max(held, ...loads) }];
    }),
  );
}

/** Each goes to the shard that has most of it, among those with room for the rest. */
export function planJoins(prefixes: readonly string[], given: readonly Shard[]): JoinPlan {
  const shards = new Map(given.map((shard) => [shard.id, shard]));
  const moves: PlannedMove[] = [];
  const tooLarge: string[] = [];
  for (const prefix of prefixes) {
    const range = prefixRange(prefix);
    if (moves.length >= movesMax || moves.some((move) => overlap(move, range))) continue;
    const parts = [...shards.values()].map((shard) => ({
      shard,
      weight: weightOf(shard.contents.filter(({ key }) => key.startsWith(prefix))),
      isHolder: overlapsAny(shard.keys, range),
    })).sort((a, b) => b.weight - a.weight || Number(b.isHolder) - Number(a.isHolder));
    const sourcesFor = ({ id }: Shard): typeof parts =>
      parts.filter(({ shard, isHolder }) => isHolder && shard.id !== id);
    const target = parts.map(({ shard }) =>
      sourcesFor(shard).reduce(
        (filled, { shard, weight }) => receiving(filled, shard, weight / (weightOf(shard.contents) || 1)),
        shard,
      )
    ).find((filled) => spaceOf(filled) < roomShareMax);
    if (target === undefined) tooLarge.push(prefix);
    else {
      shards.set(target.id, target);
      moves.push(
        ...sourcesFor(target).map(({ shard }) => ({ ...range, source: shard.id, target: target.id })),
      );
    }
  }
  return { moves, tooLarge };
}
