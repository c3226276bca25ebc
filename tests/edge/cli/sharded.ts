/** Configurations of clusters whose regions have all their shards. */
import type { ClusterConfig } from "../../../edge/admin/api.ts";
import { configOf } from "../../../edge/cluster/status/config_of.ts";
import { prefixRange } from "../../../edge/cluster/document/prefixes.ts";
import type { RegionInput } from "../../../edge/cluster/regions/input.ts";
import { hasShardStep, stepIfUp } from "../../../edge/cluster/changes/regions/shards.ts";
import { founded } from "../cluster/regional.ts";

/** `last`: by group, one of the adjacent prefixes `x`, `y` and `z`, which it has taken from the first region's first shard. */
export function sharded(
  counts: Readonly<Record<string, number>>,
  policy: Omit<RegionInput, "name"> = {},
  last: Readonly<Record<string, string>> = {},
): ClusterConfig {
  let document = founded(counts, {
    regions: Object.keys(counts).map((name) => ({ name, shards: "auto", ...policy })),
  });
  const due = () => document.regions!.find((policy) => hasShardStep(document, policy));
  while (due() !== undefined) document = stepIfUp(document, due()!, []);
  const config = configOf(document);
  const taken = Object.values(last).sort().map(prefixRange);
  const groups = config.groups.map((group, index) => {
    if (last[group.name] !== undefined) return { ...group, keys: [prefixRange(last[group.name]!)] };
    if (index > 0 || taken.length === 0) return group;
    const [before, after] = [{ ...group.keys.at(-1)!, to: taken[0]!.from }, {
      from: taken.at(-1)!.to!,
      to: null,
    }];
    return { ...group, keys: [...group.keys.slice(0, -1), before, after] };
  });
  return { ...config, groups, pending: [], pendingReasons: [] };
}
