/**
 * A cluster in regions that each have one group of their name. Only a region's own nodes have a role in its group, so no
 * node has all groups. The group owns the keys from `region/` up to the next region's, and the first owns all before. Nodes
 * are named `eu1`, `eu2` and so on.
 */
import { parseTopology, type TopologyInput } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { withArbiters } from "./arbiter.ts";
import { Cluster, type ClusterOptions } from "./cluster.ts";
import { atLevel } from "./held.ts";
import { until } from "./until.ts";

type Groups = NonNullable<TopologyInput["groups"]>;

export interface RegionalOptions extends ClusterOptions {
  /** The number of nodes in each region. Default: one each in ap, eu and us. A group needs three to survive a failure. */
  readonly regions?: Readonly<Record<string, number>>;
  /** Adds the node `all`, in a region of its own, which replicates every group and votes in none. */
  readonly hasWitness?: boolean;
  /** Changes the groups. */
  readonly groups?: (groups: Groups) => Groups;
  readonly topology?: Pick<TopologyInput, "merge">;
  /** See `withArbiters`. */
  readonly hasArbiters?: boolean;
  /** The command level. Below the current one, the upgrade is held. */
  readonly level?: number;
}

/** Resolves when all nodes have `settled`. */
export async function startRegional(options: RegionalOptions = {}): Promise<Cluster> {
  const {
    regions: sizes = { ap: 1, eu: 1, us: 1 },
    hasWitness = false,
    groups: changed,
    topology,
    hasArbiters,
    level = currentLevel,
    ...rest
  } = options;
  const regions = Object.keys(sizes).sort();
  const namesIn = (region: string): string[] =>
    Array.from({ length: sizes[region]! }, (_, at) => region + (at + 1));
  const witness = hasWitness ? ["all"] : [];
  const nodes = [
    ...regions.flatMap((region) => namesIn(region).map((name) => ({ name, region }))),
    ...witness.map((name) => ({ name, region: name })),
  ];
  const groups = regions.map((name, at) => ({
    name,
    acceptors: namesIn(name),
    learners: [...namesIn(name), ...witness],
    proposers: [...namesIn(name), ...witness],
    keys: [{
      from: at === 0 ? "" : `${name}/`,
      to: at + 1 < regions.length ? `${regions[at + 1]}/` : null,
    }],
  }));
  const founding = withMeta(parseTopology({ ...topology, nodes, groups: changed?.(groups) ?? groups }));
  const cluster = await Cluster.start(hasArbiters ? withArbiters(founding) : founding, {
    ...atLevel(level),
    ...rest,
  });
  try {
    await Promise.all(cluster.names.map((name) => settled(cluster, name, level)));
  } catch (error) {
    await cluster[Symbol.asyncDispose]();
    throw error;
  }
  return cluster;
}

/** Resolves when the node is ready, knows that all nodes have the command level, and can look up logs. */
export async function settled(cluster: Cluster, name: string, level: number = currentLevel): Promise<void> {
  const node = cluster.node(name);
  await cluster.ready(name);
  await until(
    `${name} knows that all nodes are upgraded`,
    async () => (await node.status()).commandLevel === level,
  );
  await node.logs();
}
