/** Turns the status of a node into its report for the diagnosis of a loss. */
import type { ClusterStatus } from "../../services/api.ts";
import { fewRanges } from "../cluster/document/range_lists.ts";
import type { NodeReport } from "../cluster/recovery/evidence.ts";

export function reportOf(status: ClusterStatus): NodeReport {
  const { node, nodes, clusterId = "" } = status;
  const groups = status.groups.concat(status.configurationGroup ?? []);
  const namesWith = (field: "connected" | "otherCluster" | "refusal"): string[] =>
    nodes.filter((one) => one[field]).map(({ name }) => name);
  return {
    node,
    reaches: namesWith("connected"),
    groups: groups.map(({ id, coordinator }) => ({ id, coordinator })),
    hasLog: groups.some(({ decided }) => decided > 0),
    isEmpty: status.notReadyReasons.some(({ kind }) => kind === "unconfirmed"),
    isRemoved: status.notReadyReasons.some(({ kind }) => kind === "removed"),
    clusterId,
    ofOtherCluster: namesWith("otherCluster"),
    ofOtherRelease: namesWith("refusal"),
  };
}

export async function relayedReport(...asking: Parameters<typeof relayedStatus>): Promise<NodeReport | null> {
  return await relayedStatus(...asking).then((status) => status && reportOf(status)).catch(() => null);
}

/** Has the node behind `send` ask a peer over their link. Null if that fails. */
export async function relayedStatus(
  send: (request: Request) => Response | Promise<Response>,
  node: string,
  timeoutMs: number,
  token?: string,
  ranges: "few" | "all" = "few",
): Promise<ClusterStatus | null> {
  const headers = {
    ...ranges === "few" && fewRanges,
    "carillon-timeout": `${timeoutMs}ms`,
    ...token !== undefined && { authorization: `Bearer ${token}` },
  };
  try {
    const response = await send(
      new Request(`http://localhost/v1/cluster?${new URLSearchParams({ node })}`, { headers }),
    );
    const status = await response.json() as ClusterStatus;
    return response.ok && status.node === node ? status : null;
  } catch {
    // Also for a body that breaks off, or is a proxy's page.
    return null;
  }
}
