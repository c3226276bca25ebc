/** Findings about the configuration group. */
import { majority } from "../../../core/quorum.ts";
import type { ClusterStatus } from "../../../services/api.ts";
import type { ClusterConfig } from "../../cluster/control.ts";
import { failingTogether, survivalOf } from "../../cluster/document/survival.ts";
import { majorityOf } from "../../cluster/document/weakening.ts";
import { type Finding, fine, quorumRemedy, type Report, warning, wrong } from "./findings.ts";

export function configurationFindings(
  { nodes }: ClusterConfig,
  status: ClusterStatus,
  reports: readonly Report[] = [],
): Finding[] {
  const group = status.configurationGroup;
  if (group === undefined || nodes.length === 1) return [];
  const what = `group ${group.name}`;
  const { acceptors } = group;
  const away = acceptors.filter((name) => !status.nodes.some((node) => node.name === name && node.connected));
  const lacking = majority(acceptors.length) - (acceptors.length - away.length);
  if (lacking > 0) {
    return [wrong(
      what,
      `the configuration group has no quorum, so the cluster cannot be changed: ${
        away.join(", ")
      } cannot be reached`,
      quorumRemedy(reports, `start ${lacking} of these nodes`),
    )];
  }
  const voters = nodes.filter(({ name }) => acceptors.includes(name)).map(({ id }) => id);
  const regions = new Set(
    nodes.filter(({ state }) => state !== "invited" && state !== "leaving").map(({ region }) => region),
  );
  const has = `the configuration group has the acceptors ${acceptors.join(", ")}`;
  if (survivalOf({ nodes }, majorityOf(voters)).regions !== 0) {
    return [fine(what, `${has}, and survives the loss of any region`)];
  }
  if (regions.size === 1) return [fine(what, has)];
  const crowd = failingTogether({ nodes }, "regions", voters)[0]!;
  const [count, critical] = [crowd.length, crowd[0]!.region];
  return [warning(
    what,
    `the configuration group has ${count} of its ${acceptors.length} acceptors in region ${critical}, ` +
      "without which the cluster cannot be changed, and commands with that region block their data",
    regions.size === 2
      ? "add a node in a third region: carillon nodes invite --help"
      : "its acceptors are spread automatically once nodes in three regions are up and not drained: carillon nodes ls",
  )];
}
