/** When scheduled backups are overdue. Shared by `doctor` and the console. */
import type { BackupStatus } from "./health.ts";

/** The next backup is due after one interval, and may take another to store. */
const intervalsMax = 2;

export function isBackupOverdue({ everyMs, lastAtMs, isFailing }: BackupStatus, nowMs: number): boolean {
  return lastAtMs === 0 ? isFailing : nowMs - lastAtMs > intervalsMax * everyMs;
}
