/** A mock cluster of 30 regions with three nodes each, in which a node replicates only the group of its region. */
import type { ClusterConfig, GroupConfig } from "../../edge/cluster/document/config_view.ts";
import { parseCluster } from "../../edge/cluster/regions/input.ts";
import { regionConfigs } from "../../edge/cluster/regions/view.ts";
import { FakeCluster } from "./fake.ts";

export const regions: readonly string[] =
  "fra iad sin syd gru nrt lhr cdg ams arn waw mad ord dfw den sea sjc lax yyz mia bog scl eze jnb dxb bom hkg icn akl hel"
    .split(" ");

export class LargeCluster extends FakeCluster {
  config: ClusterConfig;

  constructor() {
    super([]);
    const topology = parseCluster({
      nodes: regions.flatMap((region) => [1, 2, 3].map((at) => ({ name: `${region}-${at}`, region }))),
      regions: regions.map((name) => ({ name, survive: name === "lhr" ? "region" : "node" })),
    });
    const names = (ids: readonly number[]): string[] => ids.map((id) => topology.nodes[id - 1]!.name);
    const nodes = topology.nodes.map(({ id, name, region }) => {
      return {
        id,
        name,
        region,
        link: `${name}:4101`,
        http: `http://${name}:4100`,
        keys: [],
        state: "member" as const,
      };
    });
    const groups = topology.groups.map(({ leaseHolders: _, ...group }): GroupConfig => ({
      ...group,
      acceptors: names(group.acceptors),
      learners: names(group.learners),
      proposers: [],
      ring: [],
      leadMs: 0,
      spans: [],
    }));
    const placed = regionConfigs({ nodes, groups }, topology.regions!);
    this.config = {
      version: 1,
      cluster: "shop",
      merge: "ts",
      nodes,
      groups,
      regions: placed,
      moves: [],
      pending: [],
      pendingReasons: [],
    };
    const [template] = this.status.groups;
    this.status = {
      ...this.status,
      node: "fra-1",
      nodes: nodes.map((node) => ({ ...node, connected: true, rttMs: null })),
      groups: groups.map(({ id, name, acceptors, keys }) => {
        return { ...template!, id, name, acceptors, keys, coordinator: acceptors[0]!, roles: [] };
      }),
    };
    this.answers.set("/v1/config", () => Response.json(this.config));
    this.answers.set("/v1/unmet", () => Response.json({ unmet: [], omitted: 0, unasked: [] }));
    this.answers.set("/metrics", (query) => new Response(metricsOf(query.get("node")!)));
  }

  /** Makes nodes unreachable. */
  lose(...names: readonly string[]): void {
    const nodes = this.status.nodes.map((node) => ({ ...node, connected: !names.includes(node.name) }));
    this.status = { ...this.status, nodes };
  }
}

/** A hundred commands a second, and links within the region. */
function metricsOf(node: string): string {
  const region = node.slice(0, 3);
  return [
    `carillon_apply_commands_total{group="${region}",merges="${region}"} ${
      Math.round(performance.now() / 10)
    }`,
    ...[1, 2, 3].map((at) => `${region}-${at}`).filter((peer) => peer !== node).flatMap((peer) => [
      `carillon_link_connected{peer="${peer}"} 1`,
      `carillon_link_rtt_seconds{peer="${peer}",transport="udp"} 0.0004`,
    ]),
  ].join("\n");
}
