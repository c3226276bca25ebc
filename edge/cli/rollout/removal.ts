/** Takes nodes out of the cluster, and only then off their machines. */
import type { ClusterConfig } from "../../cluster/document/config_view.ts";
import { isPlaced } from "../../cluster/regions/owner.ts";
import type { DeployNode } from "../deploy/platform.ts";
import { carryOut, preview } from "./cluster_change.ts";
import { refuseLastCopies, regionOf, restoreLine, unrestoredRegions } from "./loss.ts";
import type { Rollout } from "./rollout.ts";
import { isUnreachable, type Survey, troubleOf } from "./survey.ts";
import { namesOf } from "./up.ts";

/** A survey with the cluster's members, and a ready node that stays. */
export interface Serving extends Survey {
  readonly config: ClusterConfig;
  readonly via: DeployNode;
}

export async function removeNodes(
  rollout: Rollout,
  found: Serving,
  nodes: readonly DeployNode[],
): Promise<void> {
  const { driver, records, say } = rollout;
  const { config, seen, via } = found;
  const givenUp = nodes.filter((node) => unrestoredRegions(config).includes(regionOf(node)));
  await refuseLastCopies(rollout, givenUp, restoreLine(records, givenUp.map(regionOf)));
  const members = nodes.filter(({ name }) =>
    config.nodes.some((one) => one.name === name && one.state !== "leaving")
  );
  const commands = commandsFor(found, members.map(({ name }) => name));
  for (const words of commands) await preview(rollout, words, via);
  const fate = driver.keepsRetiredData ? "set their data aside" : "DELETE their volumes";
  if (
    !rollout.begins(`removing ${namesOf(nodes)} from the cluster`, `remove ${namesOf(nodes)}, and ${fate}`)
  ) return;
  // The operator may have confused a healthy machine with the one that is down.
  for (const node of members) if (troubleOf(seen.get(node.name)) === null) await rollout.untilSpared(node);
  for (const words of commands) await carryOut(rollout, words, via);
  await rollout.until("the other nodes have their data and votes", async () => {
    const now = await rollout.command(["nodes", "ls"], via) as ClusterConfig;
    const left = nodes.filter(({ name }) => now.nodes.some((one) => one.name === name));
    return left.length === 0 ? null : now.pending[0] ?? `the cluster still lists ${namesOf(left)}`;
  });
  for (const node of nodes) {
    if (isUnreachable(seen.get(node.name))) {
      say(
        `warning: the machine of ${node.name} cannot be reached; if it returns, delete the node's data there`,
      );
    } else {
      say(`retiring ${node.name}`);
      await driver.retire(node);
    }
  }
}

/** A policy chooses the successors in its groups. In the others, a node of the same region that has no vote takes over. */
function commandsFor({ config, seen }: Serving, leaving: readonly string[]): string[][] {
  const hostOf = (name: string): string => config.nodes.find((one) => one.name === name)?.host ?? name;
  const successors = new Map<string, string>();
  for (const { name, region } of config.nodes.filter((one) => leaving.includes(one.name))) {
    const groups = config.groups.filter((group) =>
      !isPlaced(config, group.name) && group.acceptors.includes(name)
    );
    const voting = groups.flatMap(({ acceptors }) => acceptors).map((one) => successors.get(one) ?? one)
      .filter((one) => !leaving.includes(one)).map(hostOf);
    const next = config.nodes.find((one) =>
      one.region === region && one.state === "member" && !leaving.includes(one.name) &&
      !voting.includes(hostOf(one.name)) && troubleOf(seen.get(one.name)) === null
    );
    if (groups.length > 0 && next !== undefined) successors.set(name, next.name);
  }
  const rest = leaving.filter((name) => !successors.has(name));
  return [
    ...[...successors].map(([name, next]) => ["nodes", "replace", name, "--by", next]),
    // In one change, no replica moves to a node that leaves too.
    ...rest.length === 0 ? [] : [["nodes", "remove", ...rest]],
  ];
}
