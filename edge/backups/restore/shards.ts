/** What a restore does with shards. Their number follows from the nodes, so a region may have others than its backup. */
import { normalized, rangeAt } from "../../../core/key_ranges.ts";
import type { RegionUpdate } from "../../admin/api.ts";
import type { RegionConfig } from "../../cluster/document/config_view.ts";
import { type Sharding, shardingOf } from "../../cluster/regions/flags.ts";
import { regionOfGroup, shardNames } from "../../cluster/regions/owner.ts";
import { nodesPerShard } from "../../cluster/document/policy.ts";
import { unitOf } from "../../cluster/regions/together.ts";
import type { Layout } from "../file/layout.ts";

type Policy = NonNullable<RegionConfig["policy"]>;

/** The shard of `now` for the data of a saved one. They are dealt out in turn, because one shard may not hold all. */
export function shardFor(saved: RegionConfig, group: string, now: RegionConfig): string | undefined {
  const shards = shardNames(now).filter((name) => name !== now.policy!.emptying);
  return shards[shardNames(saved).indexOf(group) % shards.length];
}

/** The options of a move to `group` after which the balancer may move the data again. */
export function unpinned(now: Layout, group: string): { readonly pin?: false } {
  return regionOfGroup(now, group)?.policy?.shards === undefined ? {} : { pin: false };
}

/**
 * The saved settings for shards and repair that `has` lacks. What the backup does not set stays as the operator has
 * chosen it for this cluster. `nodes`: the region's, which limit a fixed number of shards.
 */
export function shardingUpdate(saved: Policy, has: Partial<Policy>, nodes: number = Infinity): RegionUpdate {
  const [wanted, present] = [shardingOf(saved), shardingOf(has)];
  const isFixed = typeof saved.shards === "number";
  const most = Math.max(1, Math.floor(nodes / nodesPerShard));
  const possible = {
    ...wanted,
    ...isFixed && { shards: Math.min(Number(saved.shards), most) },
    // Only `auto` takes spares.
    ...isFixed && has.spares !== undefined && { spares: 0 },
  };
  return Object.fromEntries(
    Object.entries(possible).filter(([field, value]) =>
      JSON.stringify(value) !== JSON.stringify(present[field as keyof Sharding])
    ),
  );
}

/** Returns the shard that has the keys with which a log must stay; undefined if `group` is not of their region, or there are none. */
export function shardsOfLogs(layout: Layout): (name: string, group: string) => string | undefined {
  const keys = new Map(layout.groups.map(({ name, keys }) => [name, normalized(keys)]));
  return (name, group) => {
    const region = regionOfGroup(layout, group);
    if (region?.policy?.together === undefined || unitOf(region.policy, name) === null) return undefined;
    return shardNames(region).find((shard) => rangeAt(keys.get(shard) ?? [], name) !== undefined);
  };
}
