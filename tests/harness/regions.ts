/**
 * Real processes in several regions, with the demo's distances. Each region has `nodesEach` nodes and one group of its name,
 * which owns the keys `region/…`. No group spans others, and every node has replicas of all groups, unless `isSparse`.
 */
import { roundTripMs } from "../../edge/cli/demo/distances.ts";
import { type Carillon, open } from "../../mod.ts";
import { type ClusterOptions, RealCluster, type RealNode } from "./real_cluster.ts";
import { until } from "./until.ts";

export class Regions implements AsyncDisposable {
  readonly names: readonly string[];
  readonly cluster: RealCluster;
  readonly isSparse: boolean;
  readonly #clients: Carillon[] = [];

  private constructor(names: readonly string[], cluster: RealCluster, isSparse: boolean) {
    this.isSparse = isSparse;
    this.names = names;
    this.cluster = cluster;
  }

  /** `names`: in alphabetical order. */
  static async start(
    names: readonly string[],
    { isSparse = false, nodesEach = 3, keysOf, ...options }:
      & Pick<ClusterOptions, "command" | "delays" | "middlebox" | "parent">
      & {
        isSparse?: boolean;
        nodesEach?: number;
        /** Other keys for each group, in TOML. */
        keysOf?: (name: string) => string;
      },
  ): Promise<Regions> {
    const groups = names.map((name, index) => {
      const acceptors = Array.from({ length: nodesEach }, (_, place) => `n${index * nodesEach + place + 1}`);
      const to = index + 1 < names.length ? `, to = "${names[index + 1]}/"` : "";
      const keys = keysOf?.(name) ?? `{ from = "${index === 0 ? "" : `${name}/`}"${to} }`;
      const learners = isSparse ? `\nlearners = ${JSON.stringify(acceptors)}` : "";
      return `[groups.${name}]\nacceptors = ${JSON.stringify(acceptors)}${learners}\nkeys = ${keys}`;
    });
    const cluster = await RealCluster.start({
      ...options,
      nodes: names.length * nodesEach,
      regions: names.flatMap((name) => Array<string>(nodesEach).fill(name)),
      delays: options.delays ?? new Map(pairsOf(names).map(([a, b]) => [`${a}-${b}`, roundTripMs(a, b) / 2])),
      groups,
    });
    const regions = new Regions(names, cluster, isSparse);
    try {
      // Readiness does not include this group, whose election across regions ends last.
      for (const node of cluster.nodes) {
        const client = await regions.client([node]);
        await until(
          `${node.name} knows the coordinator of the configuration group`,
          async () => (await client.status()).configurationGroup?.coordinator !== null,
          30_000,
        );
      }
    } catch (error) {
      await regions[Symbol.asyncDispose]();
      throw error;
    }
    return regions;
  }

  nodesOf(region: string): readonly RealNode[] {
    const nodesEach = this.cluster.nodes.length / this.names.length;
    const first = this.names.indexOf(region) * nodesEach;
    return this.cluster.nodes.slice(first, first + nodesEach);
  }

  /** A client that uses the first of these nodes, and fails over to the others. It is closed with the cluster. */
  async client(nodes: readonly RealNode[]): Promise<Carillon> {
    const client = await open(nodes.map(({ url }) => url), { nearest: false });
    this.#clients.push(client);
    return client;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.allSettled(this.#clients.map((client) => client.close()));
    await this.cluster[Symbol.asyncDispose]();
  }
}

export function pairsOf(names: readonly string[]): (readonly [string, string])[] {
  return names.flatMap((a, index) => names.slice(index + 1).map((b) => [a, b] as const));
}

/** Stops a node as an operator does, and waits until it is ready again. `command`: another build than before. */
export async function restart(node: RealNode, command?: readonly string[]): Promise<void> {
  node.signal("SIGTERM");
  const code = await node.exited();
  if (code !== 0) {
    throw new Error(`Cannot restart ${node.name}: it exited with ${code}. Its output:\n${node.output}`);
  }
  node.start(command);
  await node.ready();
}
