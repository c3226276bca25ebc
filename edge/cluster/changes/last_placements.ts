/**
 * The last job that `place` has started for each prefix, so that a request which is resent or delayed starts no second one
 * (docs/design/placement.md#move-jobs). Prefixes share a fixed number of slots: that can refuse a request, but never admit one.
 */
import { Hash } from "../../../services/memory/hash.ts";
import type { ClusterDocument } from "../document/document.ts";

const slots = 64;

/** 0 if there has been none. */
export function lastJobOf({ lastPlacements }: ClusterDocument, prefix: string): number {
  return lastPlacements?.[slotOf(prefix)] ?? 0;
}

/** Records the newest job of `document` as the prefix's. */
export function withLastJob(document: ClusterDocument, prefix: string): ClusterDocument {
  const lastPlacements = { ...document.lastPlacements, [slotOf(prefix)]: document.moveJobsStarted! };
  return { ...document, lastPlacements };
}

function slotOf(prefix: string): number {
  return parseInt(new Hash().text(prefix).digest().slice(0, 4), 16) % slots;
}
