/** Asks the cluster whether it can spare a node. */
import { messageFrom } from "../../../core/reasons.ts";
import type { StopAnswer } from "../../admin/api.ts";
import type { ClusterConfig } from "../../cluster/document/config_view.ts";
import { groupsOf, quorumOf } from "../../cluster/recovery/evidence.ts";
import { exits } from "../command.ts";
import type { Driver } from "./driver.ts";
import { documentIn, type Survey, troubleOf } from "./survey.ts";
import { complaintOf, quote } from "./workspace.ts";

/**
 * Why the node must not stop now; null if it may, even if only with a pause. Another node may stay drained for days, and still
 * votes. So with `warn`, a short restart relies on it.
 */
export async function obstacleTo(
  node: string,
  found: Survey,
  driver: Pick<Driver, "exec">,
  warn?: (text: string) => void,
): Promise<string | null> {
  const { seen, responding: [via] } = found;
  if (via === undefined) return "no node responds";
  const trouble = troubleOf(seen.get(via.name));
  if (trouble !== null) return `no node is ready: ${via.name} ${trouble}`;
  const ran = await driver.exec(via, `carillon nodes drain ${quote(`node:${node}`)} --ask --ndjson`);
  if (ran.code === exits.usage && found.config?.nodes.every(({ name }) => name !== node)) return null;
  const said = documentIn(ran) as Partial<StopAnswer & { error: { message: string } }> | null;
  if (said?.reasons === undefined) {
    return `${via.name} gives no answer (${said?.error?.message ?? complaintOf(ran)})`;
  }
  const reasons = said.reasons.filter(({ kind }) => kind !== "needed");
  const obstacle = reasons.find(({ kind }) => kind !== "others-drained" || warn === undefined);
  if (obstacle !== undefined) return messageFrom({ text: obstacle.text, next: obstacle.next });
  if (reasons.length > 0) warn!(`without ${node}, ${reasons[0]!.text}`);
  return null;
}

/**
 * Why the node must not lose its data now; null if it may. An acceptor without its vote reports ready if the group is
 * not its region's and cannot give the vote back, so only a coordinator shows that the others suffice.
 */
export async function obstacleToEmptying(
  node: string,
  found: Survey,
  driver: Pick<Driver, "exec">,
): Promise<string | null> {
  const obstacle = await obstacleTo(node, found, driver);
  if (obstacle !== null) return obstacle;
  for (const [name, sighting] of found.seen) {
    if (name === node || sighting.kind !== "responds" || troubleOf(sighting) !== null) continue;
    const { groups, configurationGroup } = sighting.status;
    // The configuration group has nothing to lose until it stores the configuration.
    const stuck = [...groups, ...configurationGroup && found.config!.version > 0 ? [configurationGroup] : []]
      .find(({ acceptors, coordinator }) =>
        coordinator === null && acceptors.includes(node) && acceptors.includes(name)
      );
    if (stuck !== undefined) {
      return `group ${stuck.name} has no coordinator, and may need the data of ${node}`;
    }
  }
  return null;
}

/** The groups that cannot work without the node, however well the others are. */
export function dependingOn(node: string, config: ClusterConfig): string[] {
  return groupsOf(config).filter((group) =>
    group.acceptors.includes(node) && group.acceptors.length <= quorumOf(group) ||
    group.learners.length === 1 && group.learners[0] === node
  ).map(({ name }) => name);
}
