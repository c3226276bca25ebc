/** Decides whether the cluster can spare a node. Only nodes that have reported themselves ready count. */
import type { ClusterConfig } from "../../cluster/document/config_view.ts";
import { groupsOf, quorumOf } from "../../cluster/recovery/evidence.ts";
import { pendingButMoves } from "../cluster/cluster.ts";
import { reaches, type Survey, troubleOf } from "./survey.ts";

/** Why the node must not stop now; null if it may. */
export function obstacleTo(node: string, { seen, config }: Survey): string | null {
  if (config === null) return "no node reports the cluster's members";
  const isWell = (name: string): boolean => troubleOf(seen.get(name)) === null;
  const blame = (names: readonly string[]): string =>
    names.filter((name) => !isWell(name)).map((name) => `${name} ${troubleOf(seen.get(name))}`).join(", ") ||
    `${names.join(", ")} are not connected to each other`;
  const others = (names: readonly string[]): string[] => names.filter((name) => name !== node);

  // During a change, the votes may still be with other nodes than the configuration lists.
  const members = others(config.nodes.filter(({ state }) => state !== "invited").map(({ name }) => name));
  const [change] = pendingButMoves(config);
  if (change !== undefined && !members.every(isWell)) {
    return `the cluster is changing (${change}), and ${blame(members)}`;
  }
  for (const group of groupsOf(config)) {
    const [voters, replicas] = [others(group.acceptors), others(group.learners)];
    if (group.acceptors.includes(node)) {
      // A group that needs every acceptor pauses in any case. The pause must not be longer than the restart.
      const needed = Math.min(quorumOf(group), voters.length);
      const well = voters.filter(isWell);
      const reach = well.map((name) => well.filter((peer) => reaches(seen.get(name), peer)).length);
      if (Math.max(0, ...reach) < needed) {
        return `group ${group.name} would lose its quorum: ${blame(voters)}`;
      }
    }
    if (group.learners.includes(node) && replicas.length > 0 && !replicas.some(isWell)) {
      return `group ${group.name} would have no replica: ${blame(replicas)}`;
    }
  }
  return null;
}

/**
 * Why the node must not lose its data now; null if it may. An acceptor without its vote reports ready if the group is
 * not its region's and cannot give the vote back, so only a coordinator shows that the others suffice.
 */
export function obstacleToEmptying(node: string, found: Survey): string | null {
  const obstacle = obstacleTo(node, found);
  if (obstacle !== null) return obstacle;
  for (const [name, sighting] of found.seen) {
    if (name === node || sighting.kind !== "responds" || troubleOf(sighting) !== null) continue;
    const { groups, configurationGroup } = sighting.status;
    // The configuration group has nothing to lose before the first runtime change.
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
