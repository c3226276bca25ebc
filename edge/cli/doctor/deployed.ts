/** Remedies end with the command for a cluster that is run by hand. This gives them the one for a generated deployment. */
import type { Deployment } from "../../runtime.ts";
import type { Call } from "../command.ts";
import { withNode } from "../connect.ts";
import type { Finding } from "./findings.ts";
import { setupIn } from "./setup.ts";

const timeoutMs = 1_000;

/** The first match applies. */
const commands: readonly (readonly [byHand: RegExp, deployed: string])[] = [
  [/carillon nodes invite NODE (--region .+?)( --(host|zone) \w+)*$/, "carillon rollout up --add MACHINE $1"],
  [
    /carillon nodes invite.*$/,
    "carillon rollout up --add MACHINE   (for a new region: carillon rollout add-region REGION)",
  ],
  [/carillon upgrade finish$/, "carillon rollout finish"],
  [/carillon cert (?!--)[\w.-]+$/, "carillon rollout renew"],
];

export function forDeployment(finding: Finding, deployment: Deployment | undefined): Finding {
  const { remedy } = finding;
  return deployment === undefined || remedy === null ? finding : { ...finding, remedy: deployed(remedy) };
}

/** For other commands than `doctor`. It asks the node only if that makes a difference. */
export async function adviceAt(call: Call, advice: string): Promise<string> {
  if (deployed(advice) === advice) return advice;
  // The command's own work must not fail for this.
  const metrics = await withNode(call, ({ admin }) => admin.metrics({ timeoutMs })).catch(() => "");
  return setupIn(metrics).deployment === undefined ? advice : deployed(advice);
}

export function startCommand(node: string, deployment: Deployment | undefined): string {
  if (deployment === undefined) return "carillon start";
  const other = deployment === "systemd" ? `   (or on its machine: systemctl start carillon@${node})` : "";
  return `carillon rollout up ${node}${other}`;
}

function deployed(advice: string): string {
  const command = commands.find(([byHand]) => byHand.test(advice));
  return command === undefined ? advice : advice.replace(...command);
}
