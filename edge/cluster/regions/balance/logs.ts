/**
 * Lets logs follow the keys of their names between the shards of a region. It compares the catalog with the ranges, so
 * it also finishes what the balancer began on another node.
 *
 * Announcing the logs with the move of the keys would miss those that are created meanwhile, because a range is no prefix.
 */
import type { GroupId } from "../../../../core/ids.ts";
import { covers, ownerOf, rangeAt } from "../../../../core/key_ranges.ts";
import type { GroupSpec } from "../../../../core/topology.ts";
import { defaultFailures } from "../../../../services/log/names.ts";
import { isPlacedLikeKey } from "../../../../services/log/placement.ts";
import type { LogSelection } from "../../../../services/log/selection.ts";
import { prefixRange } from "../../document/prefixes.ts";
import type { Rules } from "./pieces.ts";
import { logsPerStep } from "../../../../services/call/pacing/stepwise.ts";

const failuresSuffix = defaultFailures("");
const selectionsAtOnce = 32;

type Owner = Pick<GroupSpec, "id" | "keys">;

/** The group of each log of the region's shards, by name. */
export type LogHomes = ReadonlyMap<string, GroupId>;

/** Moves that can run together. Those between other pairs could compete for a dead-letter log. */
export interface LogBatch {
  readonly selections: readonly LogSelection[];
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

/**
 * Moves that take every stray log to its shard, and no other log. Few prefixes cover many logs, but tenants that have a
 * range each need one each. So a batch is computed only when it is needed. Yields null between short steps.
 */
export function* planLogMoves(
  rules: Rules,
  shards: readonly Owner[],
  homes: LogHomes,
): Generator<LogBatch | null, void> {
  // Most logs are where they belong, which takes one search to see.
  const sources = new Set<GroupId>();
  let visited = 0;
  for (const [name, home] of homes) {
    if (++visited % logsPerStep === 0) yield null;
    if (sources.has(home)) continue;
    const isHome = !name.endsWith(failuresSuffix) &&
      rangeAt(shards.find(({ id }) => id === home)!.keys, name);
    if (!isHome && (shardByName(rules, shards, homes, name) ?? home) !== home) sources.add(home);
  }
  for (const source of sources) {
    const [names, owners]: [string[], (GroupId | undefined)[]] = [[], []];
    for (const [name, home] of homes) {
      if (++visited % logsPerStep === 0) yield null;
      if (home !== source) continue;
      // The catalog lists them in order, except for dead-letter logs.
      const at = names.findLastIndex((other) => other < name) + 1;
      names.splice(at, 0, name);
      owners.splice(at, 0, shardByName(rules, shards, homes, name));
    }
    for (const target of shards.filter(({ id }) => id !== source)) {
      let selections: LogSelection[] = [];
      for (const selection of selectionsOf(names, (at) => owners[at] === target.id, target)) {
        if (selections.push(selection) < selectionsAtOnce) continue;
        yield { selections, source, target: target.id };
        selections = [];
      }
      if (selections.length > 0) yield { selections, source, target: target.id };
    }
  }
}

/** `names`: all logs of the source, sorted. A selection includes the dead-letter logs of its queues. */
function* selectionsOf(
  names: readonly string[],
  moves: (at: number) => boolean,
  { keys }: Owner,
): Generator<LogSelection> {
  for (let first = 0, end = 1; first < names.length; first = end++) {
    if (!moves(first)) continue;
    while (moves(end)) end++;
    // A log without a slash may be created meanwhile, and must stay.
    const isSafe = (prefix: string): boolean =>
      isPlacedLikeKey(prefix) && !names[first - 1]?.startsWith(prefix) && !names[end]?.startsWith(prefix) &&
      covers(keys, prefixRange(prefix));
    const included = new Set<string>();
    let prefix: string | undefined;
    for (const name of names.slice(first, end)) {
      if (prefix !== undefined && name.startsWith(prefix) || included.has(name)) continue;
      included.add(defaultFailures(name));
      prefix = Array.from(name, (_, at) => name.slice(0, at + 1)).find(isSafe);
      yield prefix === undefined ? { name } : { prefix };
    }
  }
}
