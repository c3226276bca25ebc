/** Which groups a node may have on its disk, so that an erasure need not wait for nodes that never had its data. */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { hasRole } from "../../../core/topology.ts";
import type { ClusterDocument } from "./document.ts";

/** By node, the groups that it has left. */
export type FormerRoles = Readonly<Record<NodeId, readonly GroupId[]>>;

/** Stands for all removed groups, which nobody can ask what they had. */
const removed: GroupId = 0;

/** Notes the roles that a change ends. The record is complete only if it begins with the first change. */
export function withFormerRoles(
  before: ClusterDocument,
  next: ClusterDocument,
): ClusterDocument {
  const known = before.formerRoles ?? (before.version === 0 ? {} : undefined);
  if (next === before || known === undefined) return next;
  const groups = new Map(next.groups.map((group) => [group.id, group]));
  const changed = before.groups.filter((group) => group !== groups.get(group.id));
  const formerRoles: Record<NodeId, readonly GroupId[]> = {};
  for (const { id: node } of next.nodes) {
    const had = [
      ...known[node] ?? [],
      ...changed.filter((group) => hasRole(group, node)).map(({ id }) => id),
    ];
    const left = had.flatMap((id) =>
      !groups.has(id) ? [removed] : hasRole(groups.get(id)!, node) ? [] : [id]
    );
    if (left.length > 0) formerRoles[node] = [...new Set(left)];
  }
  return { ...next, formerRoles };
}

export function joinedRoles(one: FormerRoles, other: FormerRoles): FormerRoles {
  const nodes = Object.keys({ ...one, ...other }).map(Number);
  return Object.fromEntries(
    nodes.map((node) => [node, [...new Set([...one[node] ?? [], ...other[node] ?? []])]]),
  );
}

/**
 * False only if the node never had a role in these groups, in one that spans them, or in one whose past is unknown. `edited`: the
 * roles that edits of the files have ended.
 */
export function mayStore(
  document: ClusterDocument,
  node: NodeId,
  groups: readonly GroupId[],
  edited: FormerRoles = {},
): boolean {
  const { formerRoles, version, meta } = document;
  if (formerRoles === undefined && version > 0 || meta?.forcedEpoch !== undefined) return true;
  const former = [...formerRoles?.[node] ?? [], ...edited[node] ?? []];
  return former.includes(removed) ||
    document.groups.some((group) =>
      (hasRole(group, node) || former.includes(group.id)) &&
      (group.forcedEpoch !== undefined || [group.id, ...group.spans].some((id) => groups.includes(id)))
    );
}
