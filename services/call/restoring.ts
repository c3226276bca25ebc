/** Keeps applications away from the groups that are closed for a restore (decision 0159). */
import type { GroupSpec, Topology } from "../../core/topology.ts";
import type { ClusterStatus } from "../api.ts";

/** The backup for which the group is closed; undefined if it is open. */
export function awaitedBackup(topology: Topology, group: GroupSpec): string | undefined {
  return topology.restoring ?? group.restoring;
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
