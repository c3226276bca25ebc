/** Which node runs a region's balancer. It must be in the region, because the usage reports have keys. */
import type { NodeId } from "../../../../core/ids.ts";
import type { Topology } from "../../../../core/topology.ts";
import type { NodeView } from "../../../../core/view.ts";
import type { RegionPolicy } from "../../document/policy.ts";

/** The first shard's coordinator, or its first voter at home while another region coordinates. 0 if there is none. */
export function balancerNode(
  { nodes }: Topology,
  { name, group }: Pick<RegionPolicy, "name" | "group">,
  view: NodeView,
): NodeId {
  const first = view.groups.find((one) => one.group === group);
  if (first === undefined || first.coordinator === 0) return 0;
  const isHome = (node: NodeId): boolean => nodes.some(({ id, region }) => id === node && region === name);
  return [first.coordinator, ...first.acceptors].find(isHome) ?? 0;
}
