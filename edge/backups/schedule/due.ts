/** When backups are due: at multiples of the interval, and soon after a restore, whose result no backup has yet. */
import { allGroups, type Topology } from "../../../core/topology.ts";

/** A regular backup that follows within this time makes the one after a restore needless. */
export const soonMs = 600_000;

/** The first time from `fromMs` on. */
export function nextDueMs(fromMs: number, everyMs: number, afterRestoreMs: number): number {
  const regularMs = Math.ceil(fromMs / everyMs) * everyMs;
  return afterRestoreMs >= fromMs && afterRestoreMs + soonMs < regularMs ? afterRestoreMs : regularMs;
}

/** A name for the restores so far. Null if there was none, or while some data is still closed. */
export function restoresIn(topology: Topology): string | null {
  const groups = allGroups(topology);
  if ([topology, ...groups].some(({ restoring }) => restoring !== undefined)) return null;
  const position = groups.flatMap(({ restoredAt }) => restoredAt ?? []).sort().at(-1) ?? "";
  const replaced = topology.lostGroups?.filter(({ isRestored }) => isRestored).length ?? 0;
  return position === "" && replaced === 0 ? null : `${replaced}-${position}`;
}
