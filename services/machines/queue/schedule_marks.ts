/**
 * Bounds the rows that name the schedules of a log's jobs (`Jobs.markScheduled`). They end when their jobs are finished, but slots
 * continue without workers. The oldest are evicted, so that a consumer that keeps up is not affected by one that has stopped.
 */
import { mark } from "../../../core/mark.ts";
import { orderedKey } from "../../memory/packed_map.ts";
import { rowsPerStep, scheduledMark } from "./jobs.ts";
import type { Target } from "./result.ts";
import type { QueueRows, RowsView } from "./rows.ts";
import { offsetOf, type QueueRow, type Table, tableOf } from "./tables.ts";

/** In the table `offsets`, where no id has this key: the offset from which the search for the oldest mark resumes. */
const cursorKey = scheduledMark;

/** Every id has a row in both tables, and a mark only in one. */
export function countMarks(rows: RowsView, log: string): number {
  const offsets = tableOf(log, "offsets");
  return rows.size(tableOf(log, "ids")) - rows.size(offsets) + (rows.get(offsets, cursorKey) ? 1 : 0);
}

export function isMark({ kind, text }: Pick<Table & QueueRow, "kind" | "text">): boolean {
  return kind === "ids" && text.startsWith(scheduledMark);
}

/** Evicts the oldest marks before `newest`, until at most `marksMax` remain or the command has done its share. */
export function evictMarks(rows: QueueRows, log: string, newest: number, marksMax: number): void {
  const [ids, offsets] = [tableOf(log, "ids"), tableOf(log, "offsets")];
  const [from = 0] = rows.delete(offsets, cursorKey)?.numbers ?? [];
  let [steps, followsIds] = [rowsPerStep, from > 0];
  if (countMarks(rows, log) <= marksMax) return;
  for (const { key, text } of rows.entries(ids, orderedKey(from), orderedKey(newest))) {
    if (steps-- === 0 || countMarks(rows, log) <= marksMax) {
      // Any number of jobs with ids may precede the marks, and no slot should pass them again.
      if (followsIds) rows.set(offsets, cursorKey, [offsetOf(key)]);
      return;
    }
    if (text.startsWith(scheduledMark)) {
      MARK: mark?.("schedule: oldest mark evicted");
      rows.delete(ids, key);
      // A restore with op 20 has taken it for an id.
      rows.delete(offsets, text);
    } else followsIds = true;
  }
}

/** Unlike an id, the name of a schedule belongs to many jobs. */
export function restoreMark({ state: { rows }, log, jobs }: Target, { key, text }: QueueRow): void {
  const offset = offsetOf(key);
  if (rows.get(tableOf(log, "ids"), key) || jobs.isGone(offset) || jobs.dueOf(offset) === Infinity) return;
  jobs.markScheduled(offset, text.slice(scheduledMark.length));
}
