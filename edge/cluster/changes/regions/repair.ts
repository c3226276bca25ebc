/** Replaces the members of a group that have been silent or sick for too long (docs/design/placement.md#repair). */
import type { GroupId, NodeId } from "../../../../core/ids.ts";
import { type GroupSpec, newcomersOf } from "../../../../core/topology.ts";
import { everyGroup, type GroupSummary, type NodeView } from "../../../../core/view.ts";
import type { ClusterDocument } from "../../document/document.ts";
import { silentIn } from "../../document/placement.ts";
import { hasBegun } from "../../document/voters.ts";
import { nodesPerShard, type RegionPolicy } from "../../document/policy.ts";
import { groupsOfShards, membersOf, placed, spareNodes } from "./roles.ts";
import { chooseApart, located } from "../../document/domains.ts";
import { learnersOf, withLearners } from "../learners.ts";
import { unfitFor } from "../../document/sickness.ts";

/** Whether the replicas or the votes of some shard are changing. */
export function isRepairing(document: ClusterDocument, policy: RegionPolicy, view: NodeView): boolean {
  return groupsOfShards(document, policy).some((group) => isChanging(group, view));
}

/** Whether the shard must let another finish first. One that is changing never waits, since it may need a new plan. */
export function awaitsTurn(
  document: ClusterDocument,
  policy: RegionPolicy,
  group: GroupSpec,
  view: NodeView,
): boolean {
  return !isChanging(group, view) && isAdvancing(document, policy, view);
}

/** Like `isRepairing`, but for the changes that have the nodes they need. One that has stalled must hold up no other. */
export function isAdvancing(document: ClusterDocument, policy: RegionPolicy, view: NodeView): boolean {
  const down = silentIn(view);
  // New acceptors have no coordinator for a moment, and a newcomer has yet to learn of it.
  const isJoining = (id: GroupId): boolean =>
    view.groups.some(({ group, decided }) => group === id && decided === 0);
  const isAlive = ({ group, coordinator, isUnsettled, missing }: GroupSummary): boolean =>
    coordinator !== 0 || (isUnsettled === true || isJoining(group)) && missing.length === 0;
  const advances = (other: GroupSpec): boolean =>
    everyGroup(view).some((seen) => seen.group === other.id && isAlive(seen)) &&
    ![...hasBegun(other, view) ? [] : other.acceptors, ...newcomersOf(other)].some((id) => down.includes(id));
  return groupsOfShards(document, policy).some((other) => isChanging(other, view) && advances(other));
}

/**
 * Returns the group with other nodes in the roles of the failed ones. A role for which there is no other node stays, so
 * the group never has fewer votes or replicas. `failed` are among `down`.
 */
export function repaired(
  document: ClusterDocument,
  policy: RegionPolicy,
  group: GroupSpec,
  down: readonly NodeId[],
  failed: readonly NodeId[],
): GroupSpec {
  const without = (nodes: readonly NodeId[]): GroupSpec =>
    placed(document, policy, down, false, group.id, nodes);
  const whole = without(failed);
  // New acceptors may have to wait until all are up.
  const next = whole.acceptors.some((id) => down.includes(id))
    ? without(failed.filter((id) => !group.acceptors.includes(id)))
    : whole;
  // Any other change is the keeper's.
  return demoted(group, next).some((id) => failed.includes(id)) ? next : group;
}

/**
 * Gives a spare a replica without a vote, for a shard whose failed voter must keep its own. The keeper drops that replica
 * when the voter returns. A node of another shard is not burdened with it.
 */
export function withExtraCopy(
  document: ClusterDocument,
  policy: RegionPolicy,
  group: GroupSpec,
  down: readonly NodeId[],
  failed: readonly NodeId[],
): GroupSpec {
  const home = located(document.nodes).filter(({ region }) => region === policy.name);
  const isNeeded = policy.shards !== undefined &&
    home.some(({ id }) => failed.includes(id) && group.acceptors.includes(id));
  if (!isNeeded) return group;
  const kept = home.filter(({ id }) => learnersOf(group).includes(id) && !failed.includes(id));
  const spares = spareNodes(document, policy).map(({ id }) => id);
  const able = home.filter(({ id, isDrained }) => spares.includes(id) && !isDrained && !down.includes(id));
  const added = chooseApart(able, nodesPerShard, (_, ...sharing) => sharing, kept).slice(kept.length);
  return withLearners(group, [...learnersOf(group), ...added.map(({ id }) => id)]);
}

/** The nodes that have a vote or a replica in `group`, and not in `next`. */
export function demoted(group: GroupSpec, next: GroupSpec): readonly NodeId[] {
  return membersOf(group).filter((id) =>
    !membersOf(next).includes(id) || group.acceptors.includes(id) && !next.acceptors.includes(id)
  );
}

/** The sick nodes on which no shard is founded. Sick voters do not count: full disks are when a new shard is needed most. */
export function unfitSpares(document: ClusterDocument, policy: RegionPolicy, view: NodeView): NodeId[] {
  return unfitFor(view, { acceptors: groupsOfShards(document, policy).flatMap(membersOf) });
}

function isChanging(group: GroupSpec, view: NodeView): boolean {
  return group.next !== undefined || !hasBegun(group, view);
}
