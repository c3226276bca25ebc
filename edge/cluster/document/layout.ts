/** The groups, key ranges and replicas that a data directory has run with, until its cluster has stored a configuration. */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import type { GroupSpec, KeyRange, Topology } from "../../../core/topology.ts";
import { withMeta } from "./document.ts";
import type { RegionalTopology } from "./policy.ts";

export interface Owner {
  readonly id: GroupId;
  readonly name: string;
  readonly keys: readonly KeyRange[];
}

/** The groups are in the file's order, and omit those that span others. */
export interface Layout {
  readonly nodes: readonly NodeId[];
  readonly groups: readonly (Owner & { readonly learners: readonly NodeId[]; readonly isSpanned?: true })[];
}

export function layoutOf({ nodes, groups }: Topology): Layout {
  const spanned = new Set(groups.flatMap(({ spans }) => spans));
  return {
    nodes: nodes.map(({ id }) => id),
    groups: groups.filter(({ spans }) => spans.length === 0)
      .map(({ id, name, keys, learners }) => ({
        id,
        name,
        keys,
        learners,
        ...spanned.has(id) && { isSpanned: true as const },
      })),
  };
}

/**
 * Undoes the edits of a file since `layout` was recorded. Null if the file lacks a node or a group that this needs.
 * `isAdded`: whether a spanning group is new.
 */
export function withLayout(
  file: RegionalTopology,
  layout: Layout,
  isAdded: (group: GroupSpec) => boolean,
): RegionalTopology | null {
  const recorded = new Map(layout.groups.map((group) => [group.id, group]));
  const kept = file.groups.filter((group) =>
    group.spans.length === 0
      ? recorded.has(group.id)
      : !isAdded(group) && group.spans.every((id) => recorded.has(id))
  );
  // A standalone node has founded no cluster yet, so a file may give it its first peers.
  const grows = layout.nodes.length === 1 && kept.length === file.groups.length;
  const nodes = file.nodes.filter(({ id }) => grows || layout.nodes.includes(id));
  const isListed = (node: NodeId): boolean => nodes.some(({ id }) => id === node);
  if (!layout.nodes.every(isListed) || !kept.every(({ acceptors }) => acceptors.every(isListed))) return null;
  const groups = kept.map((group): GroupSpec => {
    const { keys, learners: before } = recorded.get(group.id) ?? group;
    const added = group.learners.filter((id) => !layout.nodes.includes(id));
    const learners = [...new Set([...before, ...added])].filter(isListed);
    const members = [...new Set([...group.members.filter(isListed), ...learners])];
    return { ...group, keys, learners, proposers: group.proposers.filter(isListed), members };
  });
  const regions = file.regions?.filter(({ group }) => recorded.has(group));
  const topology = withFirstGroup({ ...file, nodes, groups, ...regions && { regions } }, layout.groups);
  const now = layoutOf(topology).groups;
  const isSame = layout.groups.every(({ id, isSpanned }) =>
    now.some((group) => group.id === id && group.isSpanned === isSpanned)
  );
  if (!isSame) return null;
  const isWhole = nodes.length === file.nodes.length && kept.length === file.groups.length;
  return isWhole || file.meta === undefined ? topology : withMeta(topology);
}

/** The first group has the catalog of logs, so it stays the first, wherever the file lists it. */
export function withFirstGroup<T extends Topology>(file: T, before: readonly Owner[]): T {
  const first = file.groups.find(({ id }) => id === before[0]?.id);
  if (first === undefined || first === file.groups.find(({ spans }) => spans.length === 0)) return file;
  return { ...file, groups: [first, ...file.groups.filter((group) => group !== first)] };
}
