/** Turns the stored configuration into the form that `GET /v1/config` reports. */
import type { NodeId } from "../../../core/ids.ts";
import type { GroupSpec } from "../../../core/topology.ts";
import { restoringOf } from "../../../services/call/restore/restoring.ts";
import { unixMillis } from "../../runtime.ts";
import type { ClusterConfig, GroupConfig } from "../document/config_view.ts";
import type { ClusterDocument } from "../document/document.ts";
import { learnersOf } from "../changes/learners.ts";
import { isInvited } from "../document/refusals.ts";
import { globalConfig, regionConfigs } from "../regions/view.ts";

export function configOf(
  document: ClusterDocument,
): Omit<ClusterConfig, "moves" | "pending" | "pendingReasons"> {
  const { version, cluster, order, skipRate, skipIntervalMs, nodes, groups } = document;
  const nodeNames = new Map(nodes.map(({ id, name }) => [id, name]));
  const groupNames = new Map(groups.map(({ id, name }) => [id, name]));
  const named = (ids: readonly NodeId[]): string[] => ids.map((id) => nodeNames.get(id) ?? String(id));
  const groupConfig = (group: GroupSpec): GroupConfig => ({
    name: group.name,
    id: group.id,
    acceptors: named(group.acceptors),
    learners: named(learnersOf(group)),
    proposers: named(group.proposers),
    ring: named(group.members),
    q1: group.q1,
    q2: group.q2,
    shape: group.shape,
    leadMs: group.leadMicros / 1_000,
    spans: group.spans.map((id) => groupNames.get(id) ?? String(id)),
    keys: group.keys,
    ...group.restoring && { restoring: group.restoring },
    ...group.leaseHolders && { leaseHolders: named(group.leaseHolders) },
  });
  const config: Omit<ClusterConfig, "moves" | "pending" | "pendingReasons"> = {
    version,
    cluster,
    ...order,
    ...(order.merge === "rr" ? { skipRate, skipIntervalMs } : {}),
    nodes: nodes.map((node) => ({
      name: node.name,
      id: node.id,
      region: node.region,
      ...node.zone !== undefined && { zone: node.zone },
      ...node.host !== undefined && { host: node.host },
      link: node.link,
      http: node.http,
      keys: node.keys,
      state: node.isLeaving ? "leaving" : isInvited(node) ? "invited" : node.isDrained ? "drained" : "member",
    })),
    groups: groups.map(groupConfig),
    ...document.lostGroups && {
      lostGroups: document.lostGroups.map(({ name, id, until, isRestored }) => ({
        name,
        id,
        ...until !== undefined && { untilMs: unixMillis(until) },
        ...isRestored && { isRestored },
      })),
    },
    ...restoringOf(document),
    ...document.restoredFrom && { restoredFrom: document.restoredFrom },
    ...document.failedMoves && { failedMoves: document.failedMoves },
    // A cluster has no configuration group if a data group uses its id.
    ...document.meta !== undefined && { configurationGroup: { ...groupConfig(document.meta), keys: [] } },
  };
  const { regions = [] } = document;
  const global = globalConfig(config, regions);
  return { ...config, regions: regionConfigs(config, regions), ...global && { global } };
}
