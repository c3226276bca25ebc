/** Which nodes and groups are near each other. */
import type { GroupId, NodeId } from "../../core/ids.ts";
import type { Topology } from "../../core/topology.ts";

interface Regions {
  readonly ofNodes: ReadonlyMap<NodeId, string>;
  /** The groups whose acceptors and replicas are all in one region. */
  readonly regional: ReadonlySet<GroupId>;
}

const known = new WeakMap<Topology, Regions>();

export function areApart(topology: Topology, one: NodeId, other: NodeId): boolean {
  const { ofNodes } = regionsOf(topology);
  return ofNodes.get(one) !== ofNodes.get(other);
}

/** Each replica of such a group learns from its log almost as soon as from another group. */
export function isRegional(topology: Topology, group: GroupId): boolean {
  return regionsOf(topology).regional.has(group);
}

function regionsOf(topology: Topology): Regions {
  let regions = known.get(topology);
  if (regions === undefined) {
    const ofNodes = new Map(topology.nodes.map(({ id, region }) => [id, region]));
    const groups = topology.groups.filter(({ acceptors, learners }) =>
      new Set([...acceptors, ...learners].map((node) => ofNodes.get(node))).size === 1
    );
    known.set(topology, regions = { ofNodes, regional: new Set(groups.map(({ id }) => id)) });
  }
  return regions;
}
