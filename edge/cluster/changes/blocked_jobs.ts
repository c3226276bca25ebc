/** Finds the jobs that cannot end while some groups have no quorum (docs/design/placement.md#move-jobs). */
import type { GroupId } from "../../../core/ids.ts";
import { type KeyRange, overlapsAny, withRange } from "../../../core/key_ranges.ts";
import { blockersOf, type ClusterDocument, isActive, movesOf } from "../document/document.ts";
import { sourcesLeft } from "./move_jobs.ts";

/** The ids of the jobs that need this group, or wait behind a move or job that does. */
export function jobsAwaiting(document: ClusterDocument, group: GroupId): ReadonlySet<number> {
  const { moveJobs = [], logMoves = [] } = document;
  const moves = movesOf(document).filter((move) => isActive(move) && blockersOf(move, [group]).length > 0);
  const logs = logMoves.filter((move) => blockersOf(move, [group]).length > 0);
  const owners = new Set([...moves, ...logs].map(({ job }) => job));
  let held = moves.reduce<readonly KeyRange[]>(withRange, []);
  const ids = new Set<number>();
  for (const job of moveJobs) {
    const isQueued = job.source === undefined && job.next !== undefined && overlapsAny(held, job);
    const needsGroup = job.target === group || owners.has(job.id) ||
      sourcesLeft(document, job).some(({ id }) => id === group);
    if (!isQueued && !needsGroup) continue;
    ids.add(job.id);
    // No job waits for one that empties a group.
    if (job.source === undefined) held = withRange(held, job);
  }
  return ids;
}

/** By job: one of the `lost` groups that it waits for. */
export function blockedJobs(
  document: ClusterDocument,
  lost: readonly GroupId[],
): ReadonlyMap<number, GroupId> {
  return new Map(
    lost.flatMap((group) => [...jobsAwaiting(document, group)].map((id) => [id, group] as const)),
  );
}
