/**
 * After a loss of history, a group may hold the only copy of data that the configuration gives to another. A move into it would
 * overwrite that copy. So the document records the losses after which the groups have been compared, and moves wait for that.
 */
import type { GroupId } from "../../../core/ids.ts";
import { allGroups, type GroupSpec, metaId } from "../../../core/topology.ts";
import type { Change } from "./change.ts";
import type { ClusterDocument } from "./document.ts";

/** The groups that were recovered or given up since the last check that found nothing. */
export function uncheckedGroups(document: ClusterDocument): readonly GroupSpec[] {
  return allGroups(document).filter((group) =>
    lastLossOf(document, group) > (document.checkedLosses?.[group.id] ?? -1)
  );
}

/** The one for which a move between these groups waits. A configuration that has forgotten moves would also reuse their numbers. */
export function uncheckedAmong(document: ClusterDocument, ids: readonly GroupId[]): GroupSpec | undefined {
  return uncheckedGroups(document).find(({ id }) => id === metaId || ids.includes(id));
}

/** Records a check that began with the document `seen`. Later losses stay unchecked. */
export function markChecked(seen: ClusterDocument): Change {
  const losses = new Map(uncheckedGroups(seen).map((group) => [group.id, lastLossOf(seen, group)]));
  return (document) =>
    uncheckedGroups(document).filter((group) => losses.get(group.id) === lastLossOf(document, group)).reduce(
      (next, { id }) => ({ ...next, checkedLosses: { ...next.checkedLosses, [id]: losses.get(id)! } }),
      document,
    );
}

/** The epoch of its last recovery, 0 if it has only replaced a lost group, and otherwise -1. */
function lastLossOf({ lostGroups }: ClusterDocument, { id, forcedEpoch }: GroupSpec): number {
  return forcedEpoch ?? (lostGroups?.some(({ successor }) => successor === id) ? 0 : -1);
}
