/** Describes what the roles of groups mean for each region: the cost of writes and reads, and the failures that it survives. */
import { normalized } from "../../../core/key_ranges.ts";
import type {
  ClusterConfig,
  GlobalConfig,
  GroupConfig,
  NodeConfig,
  RegionConfig,
} from "../document/config_view.ts";
import { distanceMs, roundTripMs } from "./distances.ts";
import { isGlobal, type RegionPolicy, shardsOf } from "../document/policy.ts";
import { type Survival, survivalOf } from "../document/survival.ts";

type Cluster = Pick<ClusterConfig, "nodes" | "groups">;

export interface Layout extends Pick<RegionConfig, "storedIn" | "localIn"> {
  /** The region of the preferred coordinator. */
  readonly home: string;
  readonly write: NonNullable<RegionConfig["write"]>;
  readonly survives: NonNullable<RegionConfig["survives"]>;
}

/** `policies` supply measured round trips. */
export function layoutOf(
  { nodes }: Pick<Cluster, "nodes">,
  group: GroupConfig,
  policies: readonly RegionPolicy[] = [],
): Layout {
  const { acceptors, learners, q2, leaseHolders = [] } = group;
  const regionsOf = (names: readonly string[]): string[] =>
    names.flatMap((name) => nodes.find((node) => node.name === name)?.region ?? []);
  const voters = regionsOf(acceptors);
  const home = voters[0] ?? "";
  const from = policies.find(({ name }) => name === home) ?? { name: home };
  const distance = (region: string): number => region === home ? -1 : distanceMs(from, region);
  const nearest = (regions: readonly string[]): string[] =>
    regions.toSorted((a, b) => distance(a) - distance(b));
  const localIn = [...new Set(regionsOf(leaseHolders))];
  // A write waits for a quorum, and for every holder.
  const region = nearest([nearest(voters)[q2 - 1] ?? home, ...localIn]).at(-1)!;
  const stores = regionsOf(learners);
  const survival = configuredSurvival({ nodes }, group);
  return {
    home,
    write: { region, roundTripMs: roundTripMs(from, region) },
    survives: { nodes: Math.max(0, survival.nodes), region: survival.regions > 0 },
    storedIn: [...new Set([...voters, ...stores])],
    ...localIn.length > 0 && { localIn },
  };
}

/** What the group survives with all nodes up. */
export function configuredSurvival(
  cluster: Pick<Cluster, "nodes">,
  { acceptors, learners = [], q1, q2 }: Pick<GroupConfig, "acceptors" | "q1" | "q2"> & Partial<GroupConfig>,
): Survival {
  return survivalOf(cluster, {
    acceptors: idsIn(cluster, acceptors),
    learners: idsIn(cluster, learners),
    q1,
    q2,
  });
}

export function idsIn({ nodes }: Pick<Cluster, "nodes">, names: readonly string[]): number[] {
  return nodes.filter(({ name }) => names.includes(name)).map(({ id }) => id);
}

/** Undefined if no data is global. */
export function globalConfig(cluster: Cluster, policies: readonly RegionPolicy[]): GlobalConfig | undefined {
  const policy = policies.find(isGlobal);
  const group = cluster.groups.find(({ id }) => id === policy?.group);
  if (group === undefined) return undefined;
  const state = policy!.successor === undefined ? "active" : "leaving";
  return { group: group.name, state, keys: group.keys, ...layoutOf(cluster, group, policies) };
}

/** Every region that has a policy or a node. */
export function regionConfigs(cluster: Cluster, stored: readonly RegionPolicy[]): RegionConfig[] {
  const { nodes, groups } = cluster;
  const policies = stored.filter((policy) => !isGlobal(policy));
  const global = stored.find(isGlobal)?.group;
  const placed = groups.filter(({ id, spans }) => spans.length === 0 && id !== global).map((group) => {
    const layout = layoutOf(cluster, group, policies);
    return {
      group,
      layout,
      home: policies.find((one) => shardsOf(one).includes(group.id))?.name ?? layout.home,
    };
  });
  const names = new Set([...policies.map(({ name }) => name), ...nodes.map(({ region }) => region)]);
  return [...names].map((name): RegionConfig => {
    const policy = policies.find((one) => one.name === name);
    const all = placed.filter(({ home }) => home === name);
    // Another group that happens to be coordinated here says nothing about the region's own.
    const own = policy === undefined
      ? all
      : shardsOf(policy).flatMap((id) => all.filter(({ group }) => group.id === id));
    const layouts = own.map(({ layout }) => layout);
    const owned = own.length === 1 ? own[0]!.group.keys : own.flatMap(({ group }) => group.keys);
    const emptying = groups.find(({ id }) => id === policy?.emptying)?.name;
    const isSpare = (node: NodeConfig): boolean =>
      node.region === name && ["member", "drained"].includes(node.state) &&
      own.every(({ group }) => ![...group.acceptors, ...group.learners].includes(node.name));
    const localIn = layouts[0]?.localIn?.filter((region) =>
      layouts.every((one) => one.localIn?.includes(region))
    );
    const cost = ({ write }: Layout): number => write.region === name ? -1 : write.roundTripMs ?? Infinity;
    return {
      name,
      nodes: nodes.filter(({ region }) => region === name).map((node) => node.name),
      policy: policy === undefined ? null : {
        group: own[0]!.group.name,
        survive: policy.survive,
        replicas: policy.replicas,
        ...policy.localReads && { localReads: policy.localReads },
        ...policy.shards && { shards: policy.shards },
        ...policy.spares && { spares: policy.spares },
        ...policy.together && { together: policy.together },
        ...policy.replaceAfterMs && { replaceAfterMs: policy.replaceAfterMs },
        ...policy.balance === false && { balance: false },
        ...emptying && { emptying },
        state: policy.successor === undefined ? "active" : "leaving",
      },
      groups: own.map(({ group }) => group.name),
      ...policy?.shards && { spareNodes: nodes.filter(isSpare).map((node) => node.name) },
      keys: policy?.moreGroups === undefined ? owned : normalized(owned),
      write: layouts.length === 0 ? null : layouts.reduce((a, b) => cost(b) > cost(a) ? b : a).write,
      survives: layouts.length === 0 ? null : {
        nodes: Math.min(...layouts.map(({ survives }) => survives.nodes)),
        region: layouts.every(({ survives }) => survives.region),
      },
      storedIn: [...new Set(layouts.flatMap(({ storedIn }) => storedIn))],
      ...localIn?.length && { localIn },
    };
  });
}

/** The group that `name` stands for: itself, or that of the region with this name. */
export function groupCalled(
  { groups, regions = [] }: Pick<ClusterConfig, "groups" | "regions">,
  name: string,
): string {
  if (groups.some((group) => group.name === name)) return name;
  return regions.find((region) => region.name === name)?.policy?.group ?? name;
}
