/** Judges by the statuses of the nodes whether one may stop, for clusters in which no ready node runs 0.4.0 or later. */
import { groupsOf, quorumOf } from "../../cluster/recovery/evidence.ts";
import { pendingButMoves } from "../cluster/cluster.ts";
import { reaches, type Survey, troubleOf } from "./survey.ts";

/** Why the node must not stop now; null if it may. */
export function obstacleInSurvey(node: string, { seen, config }: Survey): string | null {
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
