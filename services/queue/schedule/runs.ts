/** Which slots of a schedule have made jobs, so that none makes another after the clocks are set back. */
import { type Run, runsMax } from "../../machines/queue/schedules.ts";
import type { Slots } from "./slots.ts";

/** A longer pause between two runs may be a leap of the clocks, whose slots are still to come. */
const pauseMsMax = 86_400_000;

export function hasRun(runs: readonly Run[], slotMs: number): boolean {
  return runs.some(([firstMs, lastMs]) => firstMs <= slotMs && slotMs <= lastMs);
}

/** Adds a slot that is in no run. Surplus runs are joined and not dropped, so a forgotten slot is skipped and never repeated. */
export function withSlot(runs: readonly Run[], slotMs: number, slots: Slots): Run[] {
  const at = runs.filter(([firstMs]) => firstMs < slotMs).length;
  const previous = runs[at - 1];
  if (previous !== undefined && slots.after(previous[1]) === slotMs) {
    return runs.with(at - 1, [previous[0], slotMs]);
  }
  const all = runs.toSpliced(at, 0, [slotMs, slotMs]);
  if (all.length <= runsMax) return all;
  // The shortest pause is given up, or else the oldest. The one after this slot has the next slots.
  const pauseMs = (index: number): number =>
    index === at ? Infinity : Math.min(all[index + 1]![0] - all[index]![1], pauseMsMax);
  let joined = 0;
  for (let index = 1; index < runsMax; index++) if (pauseMs(index) < pauseMs(joined)) joined = index;
  return all.toSpliced(joined, 2, [all[joined]![0], all[joined + 1]![1]]);
}
