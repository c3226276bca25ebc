/**
 * Lets logs follow the keys of their names between the shards of a region. It compares the catalog with the ranges, so
 * it also finishes what an earlier coordinator began.
 */
import type { GroupId } from "../../../../core/ids.ts";
import { covers, ownerOf, rangeAt } from "../../../../core/key_ranges.ts";
import type { GroupSpec } from "../../../../core/topology.ts";
import { defaultFailures } from "../../../../services/log/names.ts";
import { isPlacedLikeKey } from "../../../../services/log/placement.ts";
import type { LogSelection } from "../../../../services/log/selection.ts";
import { prefixRange } from "../../prefixes.ts";
import type { Rules } from "./pieces.ts";

const failuresSuffix = defaultFailures("");

type Owner = Pick<GroupSpec, "id" | "keys">;

/** The group of each log of the region's shards, by name. */
export type LogHomes = ReadonlyMap<string, GroupId>;

export interface PlannedLogMove {
  readonly selection: LogSelection;
  readonly source: GroupId;
  readonly target: GroupId;
}

/** The shard to which a log belongs by its name; undefined if it stays where it is. */
export function shardByName(
  { pinned = [] }: Rules,
  shards: readonly Owner[],
  homes: LogHomes,
  name: string,
): GroupId | undefined {
  const queue = name.endsWith(failuresSuffix) ? name.slice(0, -failuresSuffix.length) : name;
  const key = homes.get(queue) === homes.get(name) ? queue : name;
  const follows = homes.has(name) && isPlacedLikeKey(key) && rangeAt(pinned, key) === undefined;
  return follows ? ownerOf(shards, key)?.id : undefined;
}

/** Moves that take every stray log to its shard, and no other log. Few prefixes cover many logs. */
export function planLogMoves(rules: Rules, shards: readonly Owner[], homes: LogHomes): PlannedLogMove[] {
  // Most logs are where they belong, which takes one search to see.
  const sources = new Set<GroupId>();
  for (const [name, home] of homes) {
    if (sources.has(home)) continue;
    const isHome = !name.endsWith(failuresSuffix) &&
      rangeAt(shards.find(({ id }) => id === home)!.keys, name);
    if (!isHome && (shardByName(rules, shards, homes, name) ?? home) !== home) sources.add(home);
  }
  return [...sources].flatMap((source) => {
    const names = [...homes.keys()].filter((name) => homes.get(name) === source).sort();
    const owners = new Map(names.map((name) => [name, shardByName(rules, shards, homes, name)]));
    const moves: PlannedLogMove[] = [];
    for (let first = 0, end = 1; first < names.length; first = end++) {
      const target = owners.get(names[first]!);
      while (end < names.length && owners.get(names[end]!) === target) end++;
      if (target === undefined || target === source) continue;
      const { keys } = shards.find(({ id }) => id === target)!;
      const isSafe = (prefix: string): boolean =>
        !names[first - 1]?.startsWith(prefix) && !names[end]?.startsWith(prefix) &&
        covers(keys, prefixRange(prefix));
      for (const selection of selectionsOf(names.slice(first, end), isSafe)) {
        moves.push({ selection, source, target });
      }
    }
    return moves;
  });
}

/** `names` are sorted. A selection includes the dead-letter logs of its queues. */
function selectionsOf(names: readonly string[], isSafe: (prefix: string) => boolean): LogSelection[] {
  const selections: LogSelection[] = [];
  const included = new Set(names.map(defaultFailures));
  let prefix: string | undefined;
  for (const name of names) {
    if (prefix !== undefined && name.startsWith(prefix)) continue;
    if (included.has(name) && defaultFailures(name) !== name) continue;
    // A log without a slash may be created meanwhile, and must stay.
    prefix = Array.from(name, (_, at) => name.slice(0, at + 1)).filter(isPlacedLikeKey).find(isSafe);
    selections.push(prefix === undefined ? { name } : { prefix });
  }
  return selections;
}
