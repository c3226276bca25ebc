/** Findings about shards and hosts: capacity that is not used, and replicas that could fail together. */
import type { ClusterStatus } from "../../../services/api.ts";
import type { BalanceReport, ClusterConfig, GroupConfig, RegionConfig } from "../../admin/api.ts";
import { quoted } from "../../cluster/document/refusals.ts";
import { homeReplicas, regionOfGroup, shardNames, shardsText } from "../../cluster/regions/owner.ts";
import { nodesPerShard, shardsWanted } from "../../cluster/document/policy.ts";
import { count } from "../../util/units.ts";
import { type Finding, fine, warning } from "./findings.ts";
import { failingTogether } from "../../cluster/document/survival.ts";
import { configuredSurvival, idsIn } from "../../cluster/regions/view.ts";

type Status = Pick<ClusterStatus, "nodes">;

export function shardFindings(
  cluster: ClusterConfig,
  status: Status,
  reports: readonly BalanceReport[],
): Finding[] {
  const regions = (cluster.regions ?? []).filter(({ policy }) => policy?.state !== "leaving");
  return [
    ...regions.flatMap((region) => {
      if (region.policy?.shards === undefined) return ofUnsharded(cluster, region);
      const missing = missingShards(cluster, region);
      const findings = [
        ...ofLent(cluster, region),
        ...missing === null ? [] : [warning(`region ${region.name}`, missing.text, missing.remedy)],
        ...ofBalancer(region, reports.find((report) => report.region === region.name)),
      ];
      const text = `${region.name} has ${shardsText(region, connectedIn(status))}`;
      return findings.length > 0 ? findings : [fine("shards", text)];
    }),
    ...cluster.groups.concat(cluster.configurationGroup ?? []).flatMap((group) => ofHosts(cluster, group)),
  ];
}

/** Why the region cannot get all the shards that it wants, even with all its nodes up; null if it can. */
export function missingShards(
  cluster: ClusterConfig,
  region: RegionConfig,
): { readonly text: string; readonly remedy: string } | null {
  const nodes = cluster.nodes.filter((node) => node.region === region.name && node.state !== "leaving");
  const wanted = shardsWanted(region.policy ?? {}, nodes.length);
  if (wanted <= shardNames(region).length) return null;
  const hosts = [...Map.groupBy(nodes, ({ name, host = name }) => host).values()];
  // A host can give each shard one node. That of an invited node is unknown, so it counts as one of its own.
  const usable = hosts.reduce((sum, { length }) => sum + Math.min(length, wanted), 0);
  if (usable >= wanted * nodesPerShard) return null;
  const invite = `carillon nodes invite NODE --region ${quoted(region.name)}`;
  const wish = `cannot have ${wanted} shards: each needs ${nodesPerShard} nodes of its own`;
  if (usable === nodes.length) {
    return { text: `${wish}, and it has ${nodes.length}`, remedy: `add nodes: ${invite}` };
  }
  const fullest = hosts.reduce((a, b) => b.length > a.length ? b : a);
  return {
    text: `${wish} on different hosts, and ${fullest.length} of its ${count(nodes.length, "node")} are on ${
      fullest[0]!.host ?? fullest[0]!.name
    }`,
    remedy: `correct node.host and restart them, or add nodes on other hosts: ${invite} --host HOST`,
  };
}

/** Suggests shards for a region whose only group is on all its nodes. One that was split by hand gets no advice. */
function ofUnsharded(cluster: ClusterConfig, region: RegionConfig): Finding[] {
  const { name, policy, groups: [group, ...others] } = region;
  const members = cluster.nodes.filter((node) => node.region === name && node.state === "member");
  if (group === undefined || members.length <= nodesPerShard || cluster.merge !== "ts") return [];
  const replicas = homeReplicas(cluster, region, group);
  const isElsewhere = policy === null && region.storedIn.length > 1;
  if (others.length > 0 || isElsewhere || members.some((node) => !replicas.includes(node.name))) return [];
  const words = policy === null ? `add ${quoted(name)} --group ${quoted(group)}` : `set ${quoted(name)}`;
  // Nothing is wrong: shards change what some calls mean, so the operator chooses.
  return [{
    ...fine(
      "shards",
      `${name} has none, so its ${members.length} nodes carry no more load than ${nodesPerShard}`,
    ),
    remedy:
      `to use them all, read docs/operating/sizing.md, and run: carillon regions ${words} --shards auto`,
  }];
}

function connectedIn({ nodes }: Status): (node: string) => boolean {
  return (node) => nodes.some(({ name, connected }) => name === node && connected);
}

function ofLent(cluster: ClusterConfig, region: RegionConfig): Finding[] {
  return region.nodes.flatMap((node) => {
    const shards = shardNames(region).filter((shard) =>
      shard !== region.policy!.emptying && homeReplicas(cluster, region, shard).includes(node)
    );
    return shards.length < 2 ? [] : [warning(
      `node ${node}`,
      `serves the shards ${shards.join(" and ")}, because ${region.name} had no spare for a missing node`,
      `start that node, or add one: carillon nodes invite NODE --region ${quoted(region.name)}`,
    )];
  });
}

function ofBalancer({ name }: RegionConfig, report: BalanceReport | undefined): Finding[] {
  if (report?.state !== "stuck") return [];
  return [
    warning(
      `region ${name}`,
      `cannot be balanced: ${report.description}`,
      "see what is busy: carillon keys top",
    ),
  ];
}

/** A node without a `host` is alone on one. */
function ofHosts(cluster: ClusterConfig, { name, acceptors, q1, q2 }: GroupConfig): Finding[] {
  const region = regionOfGroup(cluster, name);
  const hosts = failingTogether(cluster, "hosts", idsIn(cluster, acceptors));
  // Five votes on three hosts still survive any of them.
  if (configuredSurvival(cluster, { acceptors, q1, q2 }).hosts > 0) return [];
  return hosts.filter(({ length }) => length > 1 && length === hosts[0]!.length).map((sharing) =>
    warning(
      `group ${name}`,
      `has ${sharing.map((node) => node.name).join(" and ")} on one host, ${
        sharing[0]!.host ?? sharing[0]!.name
      }, so they would fail together`,
      region === undefined && name !== cluster.configurationGroup?.name && name !== cluster.global?.group
        ? `choose nodes on different hosts: carillon groups set --help`
        : `add a node on another host: carillon nodes invite NODE --region ${
          quoted(sharing[0]!.region)
        } --host HOST`,
    )
  );
}
