/** Changes the cluster's configuration from a rollout. */
import { CarillonError } from "../../../core/errors.ts";
import type { ClusterConfig } from "../../cluster/document/config_view.ts";
import { printable } from "../../util/escape.ts";
import { exits } from "../command.ts";
import type { DeployNode } from "../deploy/platform.ts";
import type { Rollout } from "./rollout.ts";
import { documentIn } from "./survey.ts";
import { complaintOf, quote } from "./workspace.ts";

/** Shows the node's warnings about a change. Throws if it would refuse it. */
export async function preview(rollout: Rollout, words: readonly string[], via: DeployNode): Promise<void> {
  const { notes } = await run(rollout, [...words, "--dry-run"], via);
  for (const line of notes.split("\n")) if (line.trim() !== "") rollout.say(printable(line));
}

/** The command gives up waiting after two minutes, so it is repeated until the change is complete. */
export function carryOut(rollout: Rollout, words: readonly string[], via: DeployNode): Promise<void> {
  return rollout.until(
    `"${words.join(" ")}" is complete`,
    async () => (await rollout.during(run(rollout, words, via))).pending,
  );
}

async function run(
  { driver }: Rollout,
  words: readonly string[],
  via: DeployNode,
): Promise<{ readonly notes: string; readonly pending: string | null }> {
  const command = `carillon ${words.map(quote).join(" ")}`;
  const ran = await driver.exec(via, `${command} --ndjson`);
  const said = documentIn(ran) as Partial<ClusterConfig> & { error?: { message: string } } | null;
  if (ran.code === exits.fine) return { notes: ran.stderr, pending: null };
  if (ran.code === exits.unavailable && said?.pending) return { notes: "", pending: said.pending.join("; ") };
  throw new CarillonError(
    ran.code === exits.usage || ran.code === exits.precondition ? "check-failed" : "internal",
    `Cannot run "${command}" on ${via.name}: ${said?.error?.message ?? complaintOf({ ...ran, stdout: "" })}`,
  );
}
