/**
 * Removes an empty group in two phases. The group is first closed to new logs; then one node checks the catalog again and
 * deletes it (controllers/group_remover.ts). Its id is never reused, because journals still refer to it.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { nextGroupOf } from "../../../core/topology.ts";
import { isFirst } from "../../../services/replica/replicas.ts";
import type { Change } from "../document/change.ts";
import {
  type ClusterDocument,
  type ClusterNode,
  isMoving,
  movesOf,
  withGroupReplaced,
} from "../document/document.ts";
import { keysCommand } from "./keys.ts";
import { mergedBy } from "./learners.ts";
import { isInvited, quote, refuse } from "../document/refusals.ts";
import { withoutShard } from "../document/policy.ts";

/** Removing a group that does not exist is not an error. `logs`: the group's logs, as far as they are known. */
export function removeGroup(name: string, logs: readonly string[] = []): Change {
  return (document) => {
    const { groups } = document;
    const group = groups.find((one) => one.name === name);
    if (group === undefined || group.closed !== undefined) return document;
    const why = mergedBy(document, group);
    if (why !== null) {
      refuse(`group ${quote(name)} cannot be removed, because ${why}, and logs depend on both`, "groups ls");
    }
    if (group === groups.find(({ spans }) => spans.length === 0)) {
      refuse(`group ${quote(name)} is the first group, which cannot be removed`, "groups ls");
    }
    if (movesOf(document).some(({ source, target }) => group.id === source || group.id === target)) {
      refuse(
        `keys are moving from or to group ${quote(name)}; retry when that move is complete`,
        "keys ls",
        { kind: "move-in-progress", subject: name },
      );
    }
    if (isMoving(document, group.id)) {
      refuse(`logs are moving from or to group ${quote(name)}; retry when that move is complete`, "keys ls", {
        kind: "move-in-progress",
        subject: name,
      });
    }
    const [range] = group.keys;
    const other = groups.find((one) => one !== group && one.spans.length === 0)!;
    if (range !== undefined) {
      refuse(
        `group ${quote(name)} has keys, which have to move first`,
        keysCommand("move", other.name, range),
        { kind: "not-empty", subject: name },
      );
    }
    if (logs.length > 0) {
      refuse(
        `group ${quote(name)} has the log ${quote(logs[0]!)}${
          logs.length === 1 ? "" : ` and ${logs.length - 1} more`
        }, which ${logs.length === 1 ? "has" : "have"} to move first`,
        `log move ${other.name} --source ${name}`,
        { kind: "not-empty", subject: name, facts: { logs: logs.length } },
      );
    }
    return withGroupReplaced(document, { ...group, closed: [] });
  };
}

/** Records that a node creates no more logs in the group. */
export function closeGroup(id: GroupId, node: NodeId): Change {
  return (document) => {
    const group = document.groups.find((one) => one.id === id);
    if (group?.closed === undefined || group.closed.includes(node)) return document;
    return withGroupReplaced(document, { ...group, closed: [...group.closed, node] });
  };
}

/**
 * Returns the nodes that may still create logs in a group that is being removed. `closed`: those that have stopped.
 */
export function unacknowledgedBy(
  { nodes }: ClusterDocument,
  closed: readonly NodeId[],
): readonly ClusterNode[] {
  return nodes.filter((node) => !closed.includes(node.id) && !isInvited(node));
}

/** Completes the removal, or reopens the group if a log was created in it concurrently. */
export function endRemoval(id: GroupId, isEmpty: boolean): Change {
  return (document) => {
    const group = document.groups.find((one) => one.id === id);
    if (group?.closed === undefined) return document;
    if (!isEmpty) {
      const { closed: _, ...rest } = group;
      return withGroupReplaced(document, rest);
    }
    return withoutGroup(document, id);
  };
}

export function withoutGroup(document: ClusterDocument, id: GroupId): ClusterDocument {
  const { firstGroups = document.groups.filter(isFirst).length } = document;
  return {
    ...document,
    firstGroups,
    nextGroup: nextGroupOf(document),
    groups: document.groups.filter((group) => group.id !== id),
    ...document.regions && { regions: document.regions.map((policy) => withoutShard(policy, id)) },
  };
}
