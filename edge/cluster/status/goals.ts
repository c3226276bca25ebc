/** The unmet goals that follow from the configuration and a node's view, so that every node can state them. */
import type { Millis } from "../../../core/ids.ts";
import { allGroups, metaId, type Topology } from "../../../core/topology.ts";
import { everyGroup, type NodeView } from "../../../core/view.ts";
import type { ClusterDocument } from "../document/document.ts";
import { silentIn } from "../document/placement.ts";
import { isInvited } from "../document/refusals.ts";
import type { UnmetReason } from "../document/unmet.ts";
import { changeGoals, movesIn } from "./move_status.ts";
import { concentratedVotes, sickMembers } from "./survivals.ts";

/** `document` is null until the node has a stored configuration. */
export function derivedGoals(
  topology: Topology,
  document: ClusterDocument | null,
  view: NodeView,
  now: Millis,
): UnmetReason[] {
  return [
    ...missingReplicas(topology, document, view, now),
    ...sickMembers(document ?? topology, view),
    ...document === null ? [] : concentratedVotes(document),
    ...document === null ? [] : changeGoals(document, view, movesIn(document, view)),
  ];
}

export function heldUpgrade(level: number): UnmetReason {
  return {
    kind: "upgrade-held",
    text:
      `the upgrade is held at command level ${level}: you can roll back, and features that need a higher level are off`,
    outlook:
      'it stays held until "carillon rollout finish" or "carillon upgrade finish", which need all nodes upgraded',
    needsOperator: true,
    next: "carillon upgrade finish",
  };
}

/** These promise no repair. Only the group's coordinator knows of one, and its report replaces the entry. */
function missingReplicas(
  topology: Topology,
  document: ClusterDocument | null,
  view: NodeView,
  now: Millis,
): UnmetReason[] {
  const down = silentIn(view);
  const lost = new Set(
    everyGroup(view).filter(({ missing }) => missing.length > 0).map(({ group }) => group),
  );
  return (document ?? topology).nodes.filter(({ id }) => down.includes(id)).flatMap(({ id, name }) => {
    const stored = document?.nodes.find((node) => node.id === id);
    const hasJoined = stored === undefined || !isInvited(stored);
    const { lastSeenAt, isIndirect } = view.peers.find(({ node }) => node === id)!;
    const groups = allGroups(document ?? topology).filter((group) =>
      group.acceptors.includes(id) || hasJoined && group.id !== metaId && group.learners.includes(id)
    );
    return groups.map((group): UnmetReason => ({
      kind: "replica-missing",
      subject: group.name,
      node: name,
      text: `${name}, a member of group ${group.name}, does not respond`,
      outlook: lost.has(group.id)
        ? "nothing can replace it while the group has no quorum"
        : stored?.isDrained
        ? "it keeps its place, because it is drained"
        : "no replacement is announced, and it catches up when it returns",
      needsOperator: lost.has(group.id) || !stored?.isDrained,
      ...Number.isFinite(lastSeenAt) && !isIndirect && { ageMs: now - lastSeenAt },
    }));
  });
}
