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

type Owner = Pick<GroupSpec, "id" | "keys">;

/** The group of each log of the region's shards, by name. */
export type LogHomes = ReadonlyMap<string, GroupId>;

export interface PlannedLogMove {
  readonly selection: LogSelection;
  readonly source: GroupId;
  readonly target: GroupId;
}

/** The shard to which each log belongs by its name. The others are absent, and stay where they are. */
export function shardsByName({ pinned = [] }: Rules, shards: readonly Owner[], homes: LogHomes): LogHomes {
  const queues = new Map([...homes.keys()].map((name) => [defaultFailures(name), name]));
  const owners = new Map<string, GroupId>();
  for (const [name, home] of homes) {
    const queue = queues.get(name);
    const key = queue !== undefined && homes.get(queue) === home ? queue : name;
    const owner = isPlacedLikeKey(key) && rangeAt(pinned, key) === undefined
      ? ownerOf(shards, key)
      : undefined;
    if (owner !== undefined) owners.set(name, owner.id);
  }
  return owners;
}

/** Moves that take every stray log to its shard, and no other log. Few prefixes cover many logs. */
export function planLogMoves(rules: Rules, shards: readonly Owner[], homes: LogHomes): PlannedLogMove[] {
  const owners = shardsByName(rules, shards, homes);
  return shards.flatMap(({ id: source }) => {
    const names = [...homes.keys()].filter((name) => homes.get(name) === source).sort();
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
