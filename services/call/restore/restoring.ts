/** What the configuration says about data that is closed for a restore. restore_gate.ts enforces it. */
import type { GroupId } from "../../../core/ids.ts";
import type { GroupSpec, Topology } from "../../../core/topology.ts";
import type { ClusterStatus } from "../../api.ts";

/** The backup for which the group is closed; undefined if it is open. */
export function awaitedBackup(topology: Topology, group: GroupSpec): string | undefined {
  return topology.restoring ?? group.restoring;
}

/**
 * For a lost group, the closed one in its place. Until that opens, the catalog keeps the lost logs, so that no application
 * finds them absent or creates them elsewhere.
 */
export function closedSuccessor({ lostGroups, groups }: Topology, lost: GroupId): GroupSpec | undefined {
  const name = lostGroups?.find(({ id }) => id === lost)?.name;
  return name === undefined
    ? undefined
    : groups.find((group) => group.name === name && group.restoring !== undefined);
}

/** As the status and the configuration report it. */
export function restoringOf({ restoring, groups }: Topology): Pick<ClusterStatus, "restoring"> {
  if (restoring !== undefined) return { restoring: { backup: restoring } };
  const closed = groups.filter((group) => group.restoring !== undefined);
  if (closed.length === 0) return {};
  return { restoring: { backup: closed[0]!.restoring!, groups: closed.map(({ name }) => name) } };
}

export function closedText({ backup, groups }: NonNullable<ClusterStatus["restoring"]>): string {
  if (groups !== undefined && groups.length > 1) {
    return `groups ${groups.join(", ")} are closed until they are restored`;
  }
  return `${
    groups === undefined ? "the cluster" : `group ${groups[0]}`
  } is closed until backup ${backup} is restored`;
}
