/** The finding that the nodes do not all belong to one cluster. */
import { type Finding, type Report, wrong } from "./findings.ts";

export function clusterFindings(reports: readonly Pick<Report, "status">[]): Finding[] {
  const statuses = reports.flatMap(({ status }) => status ?? []);
  // A node's own report comes last, and so replaces what its peers remember.
  const ids = new Map([
    ...statuses.flatMap(({ nodes }) => nodes.map(({ name, otherCluster }) => [name, otherCluster] as const)),
    ...statuses.map(({ node, clusterId }) => [node, clusterId] as const),
  ].filter(([, id]) => id !== undefined));
  const clusters = [...new Set(ids.values())].map((id) =>
    `${[...ids.keys()].filter((name) => ids.get(name) === id).join(", ")} to ${id}`
  );
  if (clusters.length < 2) return [];
  return [
    wrong(
      "cluster",
      `the nodes belong to different clusters, and refuse each other: ${clusters.join("; ")}`,
      "delete nothing; check their volumes and cluster.id, then see docs/operating/manual-recovery.md#if-the-empty-nodes-were-started-first",
    ),
  ];
}
