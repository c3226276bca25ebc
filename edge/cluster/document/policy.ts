/** A region's placement policy: what its group must survive, where its data is stored, and where reads are local. */
import type { GroupId } from "../../../core/ids.ts";
import type { GroupSpec, KeyRange, Topology } from "../../../core/topology.ts";

/** The failure after which a region's group still accepts writes. */
export type Survive = "node" | "region";

/** The regions whose nodes have replicas, besides the home region and the acceptors. */
export type Replicas = "home" | "all" | readonly string[];

/** The regions in which every replica holds a read lease, and so serves linearizable reads by itself. */
export type LocalReads = "none" | "home" | "all";

export interface RegionPolicy {
  /** The home region, or the name of `globalPolicy`. */
  readonly name: string;
  /** Its only group, or its first shard, which has the region's name and its multicast. */
  readonly group: GroupId;
  readonly survive: Survive;
  readonly replicas: Replicas;
  /** Absent for `none`. With `all`, `replicas` is `all` too. */
  readonly localReads?: Exclude<LocalReads, "none">;
  /** Round trips to the nearest other regions, as the group's coordinator has measured them. */
  readonly roundTrips?: readonly RoundTrip[];
  /** The region's keys are moving to this group. When they have, the policy and its group are removed. */
  readonly successor?: GroupId;
  /**
   * The number of groups that it should have, each with three replicas at home; `auto` is one for every three nodes.
   * Without it, one group has a replica on every node at home.
   */
  readonly shards?: "auto" | number;
  /** The nodes that `auto` holds back. */
  readonly spares?: number;
  /** The shards after the first, oldest first. */
  readonly moreGroups?: readonly GroupId[];
  /** The one of `moreGroups` that is being emptied, and is then removed. */
  readonly emptying?: GroupId;
  /** Present once a job has begun to empty it. */
  readonly attempt?: Attempt;
  /** Prefixes, in which `*` stands for one segment. No automatic move cuts the keys and logs of a match. */
  readonly together?: readonly string[];
  /** The ranges that an operator has moved to a named shard, sorted and merged. The balancer leaves them there. */
  readonly pinned?: readonly KeyRange[];
  /** How long a member may be silent until it is replaced. See `replaceAfterMsOf`. */
  readonly replaceAfterMs?: number | "never";
  /** Stops the balancer. Repairs continue, and so does emptying a shard. */
  readonly balance?: false;
}

export interface Attempt {
  /** The latest job that takes all that is left. Absent before the first, and once an operator has asked for another. */
  readonly job?: number;
  /** The shards that were chosen for the data. All but the last had no room for any of it. */
  readonly targets: readonly GroupId[];
  /** The number of key ranges that the shard had before the first such job. */
  readonly ranges?: number;
}

export interface RoundTrip {
  readonly region: string;
  readonly ms: number;
}

export interface RegionalTopology extends Topology {
  /** The field stays once there has been a region. */
  readonly regions?: readonly RegionPolicy[];
}

export const defaultPolicy = { survive: "node", replicas: "home" } as const;

/** The replicas of a shard in its home region. */
export const nodesPerShard = 3;
const defaultReplaceAfterMs = 10 * 60_000;

/** The policy of global data. It has no home, so its name is none that a region would have. */
export const globalPolicy = {
  name: "+global",
  survive: "region",
  replicas: "all",
  localReads: "all",
} as const;
export const globalGroup = "global";

export function isGlobal({ name }: Pick<RegionPolicy, "name">): boolean {
  return name === globalPolicy.name;
}

/** What messages call the data of a policy. */
export function titleOf(policy: Pick<RegionPolicy, "name">): string {
  return isGlobal(policy) ? "global data" : `region ${policy.name}`;
}

/** A quorum outlasts any one region only if the acceptors are in this many. */
export const regionsToSurvive = 3;

export function policyOf({ regions }: RegionalTopology, group: GroupId): RegionPolicy | undefined {
  return regions?.find((policy) => policy.group === group || policy.moreGroups?.includes(group));
}

/** All groups of the policy, the first shard first. */
export function shardsOf(policy: Pick<RegionPolicy, "group" | "moreGroups">): readonly GroupId[] {
  return [policy.group, ...policy.moreGroups ?? []];
}

/** `nodes`: how many the region has. */
export function shardsWanted(
  { shards = 1, spares = 0 }: Pick<RegionPolicy, "shards" | "spares">,
  nodes: number,
): number {
  return shards === "auto" ? Math.max(1, Math.floor((nodes - spares) / nodesPerShard)) : shards;
}

/** The shards that may get keys and logs, the first shard first: all but those that are being emptied or removed. */
export function openShards({ groups }: Topology, policy: RegionPolicy): GroupSpec[] {
  return shardsOf(policy).map((id) => groups.find((group) => group.id === id)!)
    .filter(({ id, closed }) => id !== policy.emptying && closed === undefined);
}

export function withoutShard(policy: RegionPolicy, id: GroupId): RegionPolicy {
  const { moreGroups = [], ...rest } = policy;
  const left = moreGroups.filter((one) => one !== id);
  return left.length === 0 ? rest : { ...rest, moreGroups: left };
}

/** For groups that are replaced under other ids. */
export function withGroupsMapped(policy: RegionPolicy, mapped: (id: GroupId) => GroupId): RegionPolicy {
  return {
    ...policy,
    group: mapped(policy.group),
    ...policy.moreGroups && { moreGroups: policy.moreGroups.map(mapped) },
    ...policy.emptying !== undefined && { emptying: mapped(policy.emptying) },
    ...policy.attempt && { attempt: { ...policy.attempt, targets: policy.attempt.targets.map(mapped) } },
    ...policy.successor !== undefined && { successor: mapped(policy.successor) },
  };
}

/** Replaces the policy with the same name. */
export function withPolicyReplaced<T extends RegionalTopology>(topology: T, policy: RegionPolicy): T {
  return { ...topology, regions: topology.regions!.map((one) => one.name === policy.name ? policy : one) };
}

/** Whether the policy asks for replicas in this region. */
export function isListed(
  { name, replicas }: Pick<RegionPolicy, "name" | "replicas">,
  region: string,
): boolean {
  return region === name || replicas === "all" || replicas !== "home" && replicas.includes(region);
}

/** The cluster chooses the regions that vote with one that must survive its loss. */
export function mayStoreIn(
  policy: Pick<RegionPolicy, "name" | "survive" | "replicas">,
  region: string,
): boolean {
  return policy.survive === "region" || isListed(policy, region);
}

/** Null if silent members are not replaced, which is the default for a region without shards. */
export function replaceAfterMsOf(policy: Pick<RegionPolicy, "shards" | "replaceAfterMs">): number | null {
  const { shards, replaceAfterMs = shards === undefined ? "never" : defaultReplaceAfterMs } = policy;
  return replaceAfterMs === "never" ? null : replaceAfterMs;
}

export function defaultPrefix(region: string): string {
  return `${region}/`;
}
