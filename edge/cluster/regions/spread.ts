/** Divides the keys of a shard that is being emptied among those that stay, so that these end about equally full. */
import type { GroupId } from "../../../core/ids.ts";
import { withoutRange } from "../../../core/key_ranges.ts";
import type { GroupSpec, KeyRange } from "../../../core/topology.ts";
import { Pieces, type Point, type Rules, weightOf } from "./balance/pieces.ts";

/** A sample of each shard's keys, whose weights add up to their number. Shards that have not responded are absent. */
export type Contents = ReadonlyMap<GroupId, readonly Point[]>;

export interface Spread {
  readonly parts: readonly (KeyRange & { readonly target: GroupSpec })[];
  /** It takes whatever is left after the parts, including the pinned keys and all logs. */
  readonly rest: GroupSpec;
}

/** A shallower cut may miss an even share by this part of it. */
const tolerance = 0.04;

/** Null without samples of the source and of two targets. */
export function planSpread(
  rules: Rules,
  source: GroupSpec,
  staying: readonly GroupSpec[],
  contents: Contents,
): Spread | null {
  const points = contents.get(source.id);
  const targets = staying.filter(({ id }) => contents.has(id))
    .map((target) => ({ target, weight: weightOf(contents.get(target.id)!) }))
    .sort((a, b) => a.weight - b.weight);
  if (points === undefined || targets.length < 2) return null;
  // The weight at which all targets below it would end.
  let level = Infinity;
  for (let count = 1; count <= targets.length && targets[count - 1]!.weight < level; count++) {
    level = (weightOf(points) + weightOf(targets.slice(0, count))) / count;
  }
  let { keys } = source;
  const parts = targets.slice(1).flatMap(({ target, weight }) => {
    const wanted = level - weight;
    if (wanted <= tolerance * level) return [];
    // Only a piece that comes closer to the level than none.
    const piece = new Pieces(rules, keys, [points]).best(
      ([moved]) => Math.abs(moved! - wanted) < wanted ? Math.abs(moved! - wanted) : Infinity,
      tolerance * level,
    );
    if (piece === null) return [];
    const range = { from: piece.from, to: piece.to };
    keys = withoutRange(keys, range);
    return { ...range, target };
  });
  return { parts, rest: targets[0]!.target };
}
