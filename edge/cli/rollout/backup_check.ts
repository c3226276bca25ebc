/** Has the nodes try their backup destinations at the end of a rollout. A failure only warns, since the nodes serve. */
import { type BackupChecks, problemsOf } from "../backup/check.ts";
import type { Rollout } from "./rollout.ts";
import { documentIn } from "./survey.ts";
import { complaintOf } from "./workspace.ts";

export async function tryBackups(rollout: Rollout): Promise<void> {
  const { responding, seen } = await rollout.look();
  // Only a node that has a schedule, and the command, reports `kept`.
  const via = responding.find(({ name }) => {
    const sighting = seen.get(name);
    return sighting?.kind === "responds" && sighting.status.backup?.kept !== undefined;
  });
  if (via === undefined) return;
  const ran = await rollout.driver.exec(via, "carillon backup check --ndjson");
  const { checks, unchecked = [] } = (documentIn(ran) ?? {}) as Partial<BackupChecks>;
  if (checks === undefined) return rollout.say(`warning: backups were not tried: ${complaintOf(ran)}`);
  const { errors, warnings } = problemsOf(checks);
  const skipped = unchecked.map(({ node, reason }) => `backups were not tried at ${node}: ${reason}`);
  for (const problem of [...errors, ...warnings, ...skipped]) rollout.say(`warning: ${problem}`);
  const places = new Set(checks.flatMap(({ to }) => to ?? []));
  if (errors.length === 0 && places.size > 0) {
    rollout.say(`backups can be stored in ${[...places].join(", ")}`);
  }
}
