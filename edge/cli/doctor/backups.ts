/** Findings about scheduled backups. */
import { formatDuration } from "../../../services/call/duration.ts";
import type { BackupStatus } from "../../health/health.ts";
import { span } from "../io/units.ts";
import { type Finding, fine, type Report, warning, wrong } from "./findings.ts";

/** The next backup is due after one interval, and may take another to store. */
const intervalsMax = 2;
const remedy = 'the "backup-failed" events of the nodes have the reason: carillon events';

/** Null if the node makes no backups. */
export function backupsIn(metrics: string): BackupStatus | null {
  const value = (name: string): number =>
    Number(new RegExp(`^carillon_backup_${name} (\\S+)$`, "m").exec(metrics)?.[1] ?? 0);
  const everyMs = value("interval_seconds") * 1_000;
  const lastAtMs = value("last_success_timestamp_seconds") * 1_000;
  return everyMs === 0 ? null : { everyMs, lastAtMs, isFailing: value("failing") === 1 };
}

export function backupFindings(
  reports: readonly Pick<Report, "name" | "trouble" | "backups">[],
  nowMs: number,
): Finding[] {
  const all = reports.flatMap(({ name, backups }) => backups ? [{ name, ...backups }] : []);
  if (all.length === 0) return [];
  const names = (nodes: readonly { readonly name: string }[]): string =>
    nodes.map(({ name }) => name).join(", ");
  const failing = all.filter(({ isFailing }) => isFailing);
  const without = reports.filter(({ trouble, backups }) => trouble === null && !backups);
  const intervals = [...new Set(all.map(({ everyMs }) => everyMs))];
  const everyMs = Math.max(...intervals);
  const lastAtMs = Math.max(...all.map(({ lastAtMs }) => lastAtMs));
  const age = lastAtMs === 0
    ? "there is no complete backup yet"
    : `the last complete backup is ${span(Math.max(0, nowMs - lastAtMs))} old`;
  const text = `${age}; one is due every ${formatDuration(everyMs)}`;
  const isOverdue = lastAtMs === 0 ? failing.length > 0 : nowMs - lastAtMs > intervalsMax * everyMs;
  const same = "give all nodes the same [backup] settings";
  return [
    isOverdue ? wrong("backups", text, remedy) : fine("backups", text),
    ...failing.length === 0
      ? []
      : [warning("backups", `the latest attempt has failed at ${names(failing)}`, remedy)],
    ...without.length === 0 ? [] : [warning("backups", `backup.to is not set at ${names(without)}`, same)],
    ...intervals.length === 1 ? [] : [warning("backups", "the nodes differ in backup.every", same)],
  ];
}
