/**
 * The operator's choice when the nodes that a recovery took for lost have returned, and both sides may have acknowledged writes
 * (docs/design/recovery.md). The configuration voids the forced epochs, so the survivor rolls back whenever it returns.
 *
 * A new epoch could not do that, since it waits for all its acceptors, and the survivor is often one of them.
 */
import type { Contest } from "../../../core/effects.ts";
import type { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { allGroups, groupById, type GroupSpec, metaId, type Topology } from "../../../core/topology.ts";
import { everyGroup, type NodeView } from "../../../core/view.ts";
import type { Change } from "../document/change.ts";
import type { KeyMove } from "../document/document.ts";
import { groupsAtSurvivors } from "./recovery.ts";

export const abandonCommand = "carillon recover --abandon";
/** The survivor may have changed its own configuration, and adopts only a higher version. */
const versionsSkipped = 10_000;

/** The survivors that exit whenever they are started, until the operator has chosen. */
export function contestedSurvivors(topology: Topology, view: NodeView): string[] {
  const ids = view.groups.flatMap(({ group, contested = [] }) =>
    contested.filter(({ epoch }) =>
      epoch > (allGroups(topology).find(({ id }) => id === group)?.abandonedEpoch ?? 0)
    ).map(({ node }) => node)
  );
  return topology.nodes.filter(({ id }) => ids.includes(id)).map(({ name }) => name);
}

/**
 * The survivor may have been off since it forced its groups, so no node need know which they are. The change therefore covers
 * the next epoch of every group that works without it. A later recovery forces a higher one.
 */
export function abandonRecovery(topology: Topology, view: NodeView): Change {
  const refusal = { action: "abandon the recovery", remark: ". Nothing was changed" };
  const forced = groupsAtSurvivors(topology, view);
  if (forced.length > 0 && view.groups.every(({ contested }) => contested === undefined)) {
    throw errorFrom("bad-request", {
      ...refusal,
      kind: "unfinished-recovery",
      subject: forced[0]!.name,
      text:
        `this node follows its history of group ${
          forced[0]!.name
        }. Only a node that still has the old history ` +
        "can return to that",
      next: "carillon doctor",
    });
  }
  const seen = new Map(everyGroup(view).map((one) => [one.group, one]));
  const voided = (group: GroupSpec): GroupSpec => {
    const { id, epoch, abandonedEpoch = 0 } = group;
    if (seen.get(id)?.missing.length !== 0 || forced.some((one) => one.id === id)) return group;
    const announced = view.groups.find((one) => one.group === id)?.contested?.map((one) => one.epoch) ?? [];
    return { ...group, abandonedEpoch: Math.max((epoch?.number ?? 0) + 1, abandonedEpoch + 1, ...announced) };
  };
  return (document) => ({
    ...document,
    version: document.version + versionsSkipped,
    groups: document.groups.map(voided),
    meta: voided(document.meta),
  });
}

/** If the recovery were abandoned, its group would forget the move, after the other had deleted its copy. A cancel is safe. */
export function awaitsRecovery(
  { source, target, stage }: Pick<KeyMove, "source" | "target" | "stage">,
  forced: readonly GroupSpec[],
): boolean {
  return stage !== "cancelled" && stage !== "reclaimed" &&
    forced.some(({ id }) => id === source || id === target || id === metaId);
}

/** The error with which the survivor exits. */
export function contestedRecovery(topology: Topology, { group, by }: Contest): CarillonError {
  const { name } = groupById(topology, group);
  const peer = topology.nodes.find(({ id }) => id === by)?.name ?? `node ${by}`;
  return errorFrom("config", {
    kind: "contested-recovery",
    subject: name,
    action: `continue the unfinished recovery of group ${name}`,
    text: `its old acceptors have a quorum again, and ${peer} has commands that this node lacks`,
    remark:
      `. Nothing was deleted. To keep their writes, run "${abandonCommand}" at ${peer}, and start this node, which ` +
      "then sets its own aside. To keep this node's instead, stop every node that has theirs, start this one, and run " +
      'the command that "carillon doctor" prints',
  });
}
