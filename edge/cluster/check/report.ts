/** The result of the check of the whole cluster. */
import { about, list, maybe, object, type Static, text, texts } from "../../util/schema.ts";
import { ClusterConfig } from "../document/config_view.ts";

export const repairCommand = "carillon recover --repair";

export type CheckReport = Static<typeof CheckReport>;
export const CheckReport = object({
  findings: list(
    object({
      kind: about(text, "The kind of damage, such as `unowned-keys`."),
      group: text,
      message: text,
      command: about(text, "The command that repairs it."),
    }),
    "Where groups disagree with each other, the configuration or the catalog.",
  ),
  unchecked: list(
    object({ group: text, reason: text }),
    "The groups that could not be checked completely. They may be damaged.",
  ),
});

export type RepairReport = Static<typeof RepairReport>;
export const RepairReport = object({
  ...CheckReport.entries,
  repaired: about(texts, "What the repair has changed, and what was lost."),
}, "The findings are those that remain after the repair.");

export type RecoveryResult = Static<typeof RecoveryResult>;
export const RecoveryResult = object({
  ...ClusterConfig.entries,
  repaired: maybe(RepairReport.entries.repaired),
  unchecked: maybe(RepairReport.entries.unchecked),
});
