/** Two nodes with one group each, so that a move crosses the network. `fra` begins with all keys but `iad`'s. */
import { parseTopology, type TopologyInput } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { currentLevel } from "../../../services/call/levels/command_levels.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { until } from "../../harness/until.ts";

export const [fra, iad] = [1, 2] as const;

type Keys = NonNullable<NonNullable<TopologyInput["groups"]>[number]["keys"]>;

export async function twoSites(
  options: ClusterOptions = {},
  iadKeys: Keys = [{ from: "z" }],
  level: number = currentLevel,
): Promise<Cluster> {
  const names = ["fra", "iad"];
  const groups = names.map((name, at) => ({
    name,
    acceptors: [name],
    learners: [name],
    keys: at === 0 ? [{ to: "z" }] : iadKeys,
  }));
  const cluster = await Cluster.start(
    withMeta(parseTopology({ nodes: names.map((name) => ({ name })), groups })),
    options,
  );
  await cluster.ready();
  await until(
    "both nodes know the command level",
    () => names.every((name) => cluster.at(name).commandLevel() >= level),
  );
  return cluster;
}

/** Moves the keys and logs with a prefix, as an operator would. */
export function move(cluster: Cluster, group: string, prefix: string): ReturnType<Cluster["carillon"]> {
  return cluster.carillon(fra, ["keys", "move", group, "--prefix", prefix]);
}
