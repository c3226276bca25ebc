/** Which region a group belongs to, in the configuration as clients and backups have it. */
import { count } from "../../util/units.ts";
import type { ClusterConfig, RegionConfig } from "../document/config_view.ts";
import { shardsWanted } from "../document/policy.ts";
import { groupCalled } from "./view.ts";

/** The groups of the region's policy, the first shard first. None without a policy. */
export function shardNames({ policy, groups }: Pick<RegionConfig, "policy" | "groups">): readonly string[] {
  return policy === null ? [] : policy.shards === undefined ? [policy.group] : groups;
}

/** The region whose policy places this group. */
export function regionOfGroup(
  config: Pick<ClusterConfig, "regions"> | undefined,
  group: string,
): RegionConfig | undefined {
  return config?.regions?.find((region) => shardNames(region).includes(group));
}

/** Whether a policy chooses the group's roles: that of a region, or that of global data. */
export function isPlaced(config: Pick<ClusterConfig, "regions" | "global">, group: string): boolean {
  return config.global?.group === group || regionOfGroup(config, group) !== undefined;
}

/** Whether they are one group, or shards of one region. */
export function areSiblings(config: Pick<ClusterConfig, "regions">, one: string, other: string): boolean {
  const region = regionOfGroup(config, one);
  return one === other || region !== undefined && shardNames(region).includes(other);
}

/** The region's nodes that replicate this shard. */
export function homeReplicas(
  { groups }: Pick<ClusterConfig, "groups">,
  { nodes }: Pick<RegionConfig, "nodes">,
  shard: string,
): readonly string[] {
  return groups.find(({ name }) => name === shard)?.learners.filter((node) => nodes.includes(node)) ?? [];
}

/** The groups to which a move to `name` may go: any shard for a region that has shards, and its first for `REGION.1`. */
export function targetsCalled(
  config: Pick<ClusterConfig, "groups" | "regions">,
  name: string,
): readonly string[] {
  const sharded = config.regions?.filter(({ policy }) => policy?.shards !== undefined) ?? [];
  const group = groupCalled(config, name);
  const region = sharded.find((one) => one.name === name && one.policy!.group === group);
  if (region !== undefined) return shardNames(region);
  const isGroup = config.groups.some((one) => one.name === group);
  return [isGroup ? group : sharded.find((one) => `${one.name}.1` === name)?.policy?.group ?? group];
}

/** A node that has been replaced stays a member without a role, but it is no spare while it is unreachable. */
export function sparesOf(
  { spareNodes = [] }: RegionConfig,
  isReachable: (node: string) => boolean,
): { readonly spares: readonly string[]; readonly unreachable: readonly string[] } {
  return {
    spares: spareNodes.filter(isReachable),
    unreachable: spareNodes.filter((node) => !isReachable(node)),
  };
}

/** Such as `2 shards and 1 spare (fra-7)`. */
export function shardsText(region: RegionConfig, isReachable: (node: string) => boolean): string {
  const { spares, unreachable } = sparesOf(region, isReachable);
  const listed = (nodes: readonly string[], noun: string): string =>
    `${count(nodes.length, noun)} (${nodes.join(", ")})`;
  const shards = count(shardNames(region).length, "shard");
  const ready = spares.length === 0 ? "no spare" : listed(spares, "spare");
  return unreachable.length === 0
    ? `${shards} and ${ready}`
    : `${shards}, ${ready}, and ${listed(unreachable, "unreachable node")} without a shard`;
}

/** Whether `--balance off` would stop anything. It does not stop the removal of a shard or of the region. */
export function isBalancing({ nodes }: Pick<ClusterConfig, "nodes">, region: RegionConfig): boolean {
  const { shards, balance, emptying, state } = region.policy ?? {};
  if (shards === undefined || balance === false || emptying !== undefined || state === "leaving") {
    return false;
  }
  const staying = nodes.filter((node) => node.region === region.name && node.state !== "leaving");
  const { length } = shardNames(region);
  // A shard that has been emptied is listed until every node has acknowledged its removal.
  return length > 1 && length <= shardsWanted({ shards }, staying.length);
}
