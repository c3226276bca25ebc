/**
 * The last job that `place` has started for each prefix, so that a request which is resent or delayed starts no second one
 * (docs/design/placement.md#move-jobs). Prefixes share a fixed number of slots: that can refuse a request, but never admit one.
 *
 * The client reads the cluster's last job in a dry run, and its request starts a job only if the prefix has had none since. A
 * table of requests would have to evict entries.
 */
import { Hash } from "../../../services/memory/hash.ts";
import type { ClusterDocument } from "../document/document.ts";

const slots = 64;

/** The newest job of the cluster; 0 if there has been none. */
export function lastJobOf({ moveJobsStarted = 0 }: ClusterDocument): number {
  return moveJobsStarted;
}

/** Whether a job after `since` may be the prefix's. Unfinished ones show their prefix, so a burst does not refuse its own calls. */
export function mayBePlacedSince(document: ClusterDocument, prefix: string, since: number): boolean {
  const { lastPlacements, moveJobs = [] } = document;
  const last = lastPlacements?.[slotOf(prefix)] ?? 0;
  if (last <= since) return false;
  return moveJobs.filter(({ id, from }) => id > since && id <= last && from !== prefix).length < last - since;
}

/** Records the newest job of `document` as the prefix's. */
export function withLastJob(document: ClusterDocument, prefix: string): ClusterDocument {
  const lastPlacements = { ...document.lastPlacements, [slotOf(prefix)]: lastJobOf(document) };
  return { ...document, lastPlacements };
}

function slotOf(prefix: string): number {
  return parseInt(new Hash().text(prefix).digest().slice(0, 4), 16) % slots;
}
