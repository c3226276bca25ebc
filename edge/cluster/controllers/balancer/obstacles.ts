/** Rule 4: when the balancer must start nothing. */
import { groupName, type GroupSpec } from "../../../../core/topology.ts";
import type { NodeView } from "../../../../core/view.ts";
import { type ClusterDocument, isMoving } from "../../document/document.ts";
import { forcedGroups } from "../../recovery/recovery.ts";
import type { RegionPolicy } from "../../document/policy.ts";
import { isRepairing } from "../../changes/regions/repair.ts";
import { groupsOfShards } from "../../changes/regions/roles.ts";
import { awaitsRestore } from "../../changes/regions/shards.ts";
import type { BalanceReport } from "../../regions/balance/report.ts";
import { uncheckedAmong } from "../../document/unchecked.ts";

export type Verdict = Pick<BalanceReport, "state" | "description">;

/** Null if there is none. */
export function obstacleTo(
  document: ClusterDocument,
  policy: RegionPolicy,
  view: NodeView,
): Verdict | null {
  const { name, balance, emptying, successor } = policy;
  const groups = groupsOfShards(document, policy);
  const until = (what: string): Verdict => ({ state: "waiting", description: `No keys move until ${what}` });
  if (balance === false) {
    return {
      state: "off",
      description: `Balancing is off; turn it on with: carillon regions set ${name} --balance on`,
    };
  }
  if (groups.length < 2) return { state: "balanced", description: "The region has one shard" };
  if (document.order.merge !== "ts") {
    return { state: "stuck", description: 'Keys can move only with cluster.merge = "ts"' };
  }
  if (successor !== undefined) return { state: "moving", description: "The region is being removed" };
  const leaving = groups.find(({ id, closed }) => id === emptying || closed !== undefined);
  if (leaving !== undefined) return until(`shard ${leaving.name} has been emptied and removed`);
  if (groups.some(({ id }) => isMoving(document, id))) return movingVerdict(document, groups);
  if (awaitsRestore(document, policy)) {
    return until("the region is restored, or opened without that; try: carillon doctor");
  }
  // The table of rules would refuse the move. This tells the operator why none starts.
  if (forcedGroups(document, view).length > 0) return until("the recovery is complete");
  if (uncheckedAmong(document, groups.map(({ id }) => id)) !== undefined) {
    return until("a check has passed after the recovery; try: carillon recover --repair");
  }
  if (isRepairing(document, policy, view)) return until("the replicas of all shards are in place");
  const drained = document.nodes.find((node) => node.region === name && (node.isDrained || node.isLeaving));
  if (drained !== undefined) {
    return until(`node ${drained.name} ${drained.isLeaving ? "has left" : "is no longer drained"}`);
  }
  return null;
}

function movingVerdict(document: ClusterDocument, groups: readonly GroupSpec[]): Verdict {
  const isShard = (group: number | undefined): boolean => groups.some(({ id }) => id === group);
  const keys = document.openMoves?.find(({ source, target }) => isShard(source) && isShard(target));
  const move = keys ?? document.logMoves?.find(({ source, target }) => isShard(source) && isShard(target));
  if (move === undefined) {
    return {
      state: "waiting",
      description: "No keys move between shards until the region's other moves end",
    };
  }
  const [from, to] = [move.source, move.target].map((id) => groupName(document, id));
  return { state: "moving", description: `${keys ? "Keys" : "Logs"} are moving from shard ${from} to ${to}` };
}
