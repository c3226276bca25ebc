/** What `recover` prints before and after a recovery. */
import type { CheckReport, ClusterConfig, RecoveryResult } from "../../../admin/api.ts";
import { rangeText } from "../../../cluster/changes/keys.ts";
import { repairCommand } from "../../../cluster/check/report.ts";
import type { Emptied } from "../../../cluster/document/config_view.ts";
import { quoted } from "../../../cluster/document/refusals.ts";
import {
  type Diagnosis,
  lossTable,
  restoreCommand,
  unrestoredGroups,
} from "../../../cluster/recovery/diagnosis.ts";
import { type Evidence, planOf, type RecoveryPlan } from "../../../cluster/recovery/evidence.ts";
import { recoverCommand, rescueOf, type Uncopied } from "../../../cluster/recovery/recovery.ts";
import { regionOfGroup } from "../../../cluster/regions/owner.ts";
import type { Call } from "../../command.ts";
import { urlsOf } from "../../connect.ts";

export function at(call: Call, command: string): string {
  return `${command} --url ${quoted(urlsOf(call)[0])}`;
}

export async function noteDiagnosis({ output }: Call, { kind, text }: Diagnosis): Promise<void> {
  await output.note(`Diagnosis: ${kind}: ${text}. See ${lossTable}`);
}

export async function showLosses({ output }: Call, evidence: Evidence, diagnosis: Diagnosis): Promise<void> {
  const { losses, silent, emptied } = evidence.missing;
  const { lose = [], giveUp = [], uncopied = [] } = planOf(evidence) ?? {};
  if (output.format !== "text") {
    await output.json({
      diagnosis,
      ...lose.length + giveUp.length > 0 && { proposal: { lose, giveUp } },
      losses,
      silent,
      ...emptied && { emptied },
      ...uncopied.length > 0 && { uncopied },
    });
  } else if (losses.length > 0) {
    await output.table(
      ["GROUP", "MISSING", "COMPLETE UP TO", "SURVIVOR"],
      losses.map((
        { group, missing, position, by },
      ) => [group || "(the cluster)", missing.join(" "), position, by]),
    );
  }
}

export async function notePlan(call: Call, { config, missing }: Evidence, plan: RecoveryPlan): Promise<void> {
  const { output } = call;
  const { silent, emptied, forced = [] } = missing;
  const { needed, lose, giveUp } = plan;
  // Without the configuration group, this node may have missed that a group has begun.
  const isCurrent = missing.losses.every(({ group }) => group !== "");
  const unused = config.pendingReasons.flatMap(({ kind, subject }) =>
    isCurrent && kind === "group-beginning" ? subject! : []
  );
  for (const name of unused) {
    await output.note(
      `Group ${name} has yet to begin, so it has no data and needs no recovery. Give it other nodes, or remove it: carillon groups --help`,
    );
  }
  const uncopied = plan.uncopied.filter(({ name }) => !unused.includes(name));
  for (const group of uncopied) await output.note(lossText(group, emptied));
  for (const advice of new Set(uncopied.map((group) => restoreAdvice(config, group)))) {
    await output.note(advice);
  }
  const others = silent.filter((name) => !needed.includes(name));
  if (others.length > 0) {
    await output.note(
      `${others.join(", ")} cannot be reached either, and may hold writes that the other nodes lack.`,
    );
  }
  if (forced.length > 0) {
    await output.note(
      `An unfinished recovery has already continued ${forced.join(", ")}. ` +
        "Nodes that return roll back the writes that only they stored there.",
    );
  }
  const saved = forced.length > 0 ? "nothing more" : "nothing";
  const command = recoverCommand(lose, giveUp);
  await output.note(
    `Nothing was changed. ${
      !emptied?.nodes.length
        ? `If you can restart these machines, ${saved} is lost. If they and their disks are permanently lost`
        : `${
          emptied.nodes.join(", ")
        } restarted without data or on an outdated directory, and will stay in the cluster. If the latest data is permanently lost`
    }, ` +
      `this command continues without the writes that only they stored:\n  carillon ${command} --url ${
        quoted(urlsOf(call)[0])
      }`,
  );
}

export async function noteResult(
  call: Call,
  { config, missing: { losses, forced = [] } }: Evidence,
  lost: readonly string[],
  result: RecoveryResult,
): Promise<void> {
  const { output } = call;
  const { repaired = [], unchecked = [] } = result;
  if (output.format === "text") {
    const kept = lost.filter((name) => result.nodes.some((one) => one.name === name));
    const parts = lost.filter((name) => !kept.includes(name));
    if (kept.length > 0) parts.push(`the old data of ${kept.join(", ")}`);
    await output.line(`The cluster continues without ${parts.join(", ")}`);
  }
  for (const sentence of repaired) await output.note(`${sentence}.`);
  await output.note("Logs may use the offsets of lost records again.");
  if (config.groups.length > 1) {
    await output.note(
      "Transactions, appends and messages among the lost writes stay applied in their other groups.",
    );
  }
  if (losses.some(({ group }) => group === "") || forced.includes(config.configurationGroup?.name ?? "")) {
    await output.note(
      `Tokens that were revoked shortly before the loss may work again. Check: ${
        at(call, "carillon token ls")
      }`,
    );
  }
  await noteUnchecked(call, unchecked);
}

/** Also for the groups that earlier commands have given up, since those may have failed before they said so. */
export async function noteRestores(call: Call, before: ClusterConfig, config: ClusterConfig): Promise<void> {
  const { output } = call;
  const waiting = unrestoredGroups(config);
  for (const group of config.groups) {
    const { id, name, acceptors, restoring } = group;
    const isNew = before.groups.some((one) => one.name === name && one.id !== id);
    if (!isNew && !waiting.includes(group)) continue;
    const backup = restoring ?? "backup.carillon";
    await output.note(
      `Group ${name} ${isNew ? "continues empty" : "still waits for its data"} on ${acceptors.join(", ")}${
        restoring === undefined ? "" : ", closed to applications"
      }. To restore its keys and logs from the file ${backup}:\n  ${at(call, restoreCommand(name, backup))}`,
    );
    const region = regionOfGroup(before, name);
    if (region === undefined || region.nodes.some((node) => acceptors.includes(node))) continue;
    await output.note(
      `Add nodes to region ${region.name} first, or add --layout keep to store its data elsewhere until then. ` +
        `In a deployment directory, this does all steps: carillon rollout restore --region ${
          quoted(region.name)
        }`,
    );
  }
}

export async function noteUnchecked(call: Call, unchecked: CheckReport["unchecked"]): Promise<void> {
  for (const { group, reason } of unchecked) {
    await call.output.note(`Group ${group} is unchecked: ${reason}.`);
  }
  if (unchecked.length > 0) await call.output.note(`Once they respond, run: ${at(call, repairCommand)}`);
}

function restoreAdvice(config: ClusterConfig, { name, label }: Uncopied): string {
  const byHand =
    `If you have a backup of ${label}, add --restoring BACKUP to the command below, so that applications wait for its data.`;
  const region = regionOfGroup(config, name) ?? config.regions?.find((one) => one.name === label);
  if (region === undefined) return byHand;
  return `${byHand} In a deployment directory, one command does all steps: carillon rollout restore --region ${
    quoted(region.name)
  }`;
}

function lossText(group: Uncopied, emptied?: Emptied): string {
  const { name, label, keys } = group;
  return `Data is at risk: no other node has a copy of group ${name}. ${
    rescueOf(group, emptied)
  } if you can. Giving up ${label} loses ${
    [
      "all its logs and queues",
      ...keys.slice(0, 10).map(rangeText),
      ...keys.length > 10 ? [`${keys.length - 10} more key ranges`] : [],
    ].join(", and ")
  }. Its transactions that no other group has executed are aborted, even if they were acknowledged.`;
}
