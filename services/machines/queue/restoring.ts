/** The table that marks a queue as being restored; see restore.ts. */
import { restoreConsumer } from "../log/names.ts";
import type { RowsView } from "./rows.ts";
import { type Table, tableOf } from "./tables.ts";

/** While this holds, a take finds no job. Otherwise a worker would run the records that are finished in the backup. */
export function isPausedByRestore(rows: RowsView, log: string): boolean {
  return rows.size(restoringOf(log)) > 0;
}

/** Under "", it has the `known` of the restore, and under each name a consumer that is being placed. */
export function restoringOf(log: string): Table {
  return tableOf(log, "restoring", restoreConsumer);
}
