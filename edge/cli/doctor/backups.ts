/** Findings about scheduled backups. */
import type { ClusterStatus } from "../../../services/api.ts";
import { formatDuration } from "../../../services/call/arguments/duration.ts";
import { describeLoss, isAfter } from "../../backups/stored/losses.ts";
import { quoted } from "../../cluster/document/refusals.ts";
import { isBackupOverdue } from "../../health/backup_age.ts";
import type { BackupStatus } from "../../health/health.ts";
import { span } from "../../util/units.ts";
import { checkDestinations, problemsOf } from "../backup/check.ts";
import type { Call } from "../command.ts";
import { type Finding, fine, type Report, warning, wrong } from "./findings.ts";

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
  const isOverdue = isBackupOverdue({ everyMs, lastAtMs, isFailing: failing.length > 0 }, nowMs);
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

/** Tries the destinations, and reports the data that only they hold. `urlFlag` is appended to commands. */
export async function storageFindings(
  call: Call,
  status: ClusterStatus,
  urlFlag: string,
): Promise<Finding[]> {
  if (status.backup?.kept === undefined) return [];
  const { checks, unchecked } = await checkDestinations(call, status);
  const { errors, warnings } = problemsOf(checks);
  const tried = checks.filter(({ to }) => to !== null).map(({ node }) => node);
  const sharing = checks.filter(({ sharesDisk }) => sharesDisk).map(({ node }) => node);
  return [
    ...lossFindings(status, urlFlag),
    ...errors.map((text) =>
      wrong("backups", text, `correct that, then run: carillon backup check${urlFlag}`)
    ),
    ...warnings.map((text) => warning("backups", text, null)),
    ...sharing.length === 0 ? [] : [warning(
      "destination",
      `is on the same disk as the data of ${sharing.join(", ")}, so both would be lost together`,
      "set backup.to to storage that outlasts the machine",
    )],
    ...unchecked.length === 0 ? [] : [warning(
      "destination",
      `was not tried from ${unchecked.map(({ node }) => node).join(", ")}: ${unchecked[0]!.reason}`,
      `carillon backup check${urlFlag}`,
    )],
    ...errors.length > 0 || tried.length === 0 ? [] : [fine("destination", `works from ${tried.join(", ")}`)],
  ];
}

function lossFindings({ backup: state, restoring, groups }: ClusterStatus, urlFlag: string): Finding[] {
  const { losses, kept = [] } = state!;
  const unrestored = losses.filter(({ cause, isRestored, group }) =>
    cause === "give-up" && !isRestored && groups.some(({ name }) => name === group) &&
    // A closed group has a finding of its own.
    (restoring === undefined || restoring.groups?.includes(group) === false)
  );
  return [
    ...unrestored.map((loss) => {
      const name = kept.find((one) => isAfter([one.loss], loss))?.backup;
      const text = `its data is only in backups from before that${
        name === undefined ? "" : `, such as ${name}`
      }`;
      const flags = `--group ${quoted(loss.group)}`;
      const advice = `restore them with "backup restore" and ${flags} --existing keep. ` +
        `If the data is back or not needed: carillon backup open ${flags}${urlFlag}`;
      // 0.2.0 recorded neither the time nor a restore.
      return loss.atMs === undefined
        ? warning("backups", `${describeLoss(loss)}; unless it was restored, ${text}`, advice)
        : wrong("backups", `${describeLoss(loss)}, and ${text}`, advice);
    }),
    ...kept.flatMap(({ loss, backup }) =>
      backup === undefined || isAfter(unrestored, loss)
        ? []
        : fine("backups", `${backup} never expires: it is from before ${describeLoss(loss)}`)
    ),
  ];
}
