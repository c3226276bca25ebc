/** Findings about data that is closed for a restore. */
import { closedText } from "../../../services/call/restore/restoring.ts";
import type { ClusterConfig } from "../../admin/api.ts";
import { quoted } from "../../cluster/document/refusals.ts";
import { type Finding, wrong } from "./findings.ts";

export function restoringFindings({ restoring, groups }: ClusterConfig, urlFlag: string): Finding[] {
  if (restoring === undefined) return [];
  const finding = (closed: typeof restoring, groupFlag: string): Finding =>
    wrong(
      "restore",
      `${closedText(closed)}, so applications get errors`,
      "unless a restore is running, repeat it (rollout restore, or backup restore). " +
        `To continue without the rest of the data: carillon backup open${groupFlag}${urlFlag}`,
    );
  if (restoring.groups === undefined) return [finding(restoring, "")];
  return groups.flatMap(({ name, restoring: backup }) =>
    backup === undefined ? [] : finding({ backup, groups: [name] }, ` --group ${quoted(name)}`)
  );
}
