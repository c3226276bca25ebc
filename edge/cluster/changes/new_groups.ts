/**
 * A group is *new* until it has elected a coordinator. It gets no keys, logs or messages meanwhile, so one that cannot
 * begin is replaced without a loss (docs/design/placement.md#adding-a-group).
 *
 * Removing the flag and replacing the group change the same document, so only one of them succeeds. Asking the acceptors whether
 * they have data would prove nothing after lost disks, and waiting for all of them would block a new group while one is down.
 */
import type { GroupId } from "../../../core/ids.ts";
import { type GroupSpec, metaId, nextGroupOf } from "../../../core/topology.ts";
import { type ClusterDocument, isMoving, withGroupReplaced } from "../document/document.ts";
import { isGlobal, policyOf, withGroupsMapped } from "../document/policy.ts";
import { planRoles } from "../regions/plan.ts";
import { learnersOf } from "./learners.ts";
import { noRoles, situationOf, withRoles } from "./regions/roles.ts";
import { awaitsRestore, type Incarnations, lastKnown } from "./regions/shards.ts";
import { withoutGroup } from "./removal.ts";
import { weakening } from "../document/weakening.ts";

/** Marks the groups that a change has added. */
export function withNewGroups(
  before: ClusterDocument,
  after: ClusterDocument,
): ClusterDocument {
  // A recovered configuration may have lost the change that let a group get data.
  if (after.meta.forcedEpoch !== before.meta.forcedEpoch) return withBegun(after, after.groups);
  if (after.groups === before.groups) return after;
  const first = nextGroupOf(before);
  // The successor of a lost group owns keys from the start.
  return after.groups.filter(({ id }) =>
    id >= first && !after.lostGroups?.some((lost) => lost.successor === id)
  )
    .reduce((next, group) => withGroupReplaced(next, { ...group, isNew: true }), after);
}

/** Lets these groups get data. */
export function withBegun(document: ClusterDocument, groups: readonly GroupSpec[]): ClusterDocument {
  return groups.reduce(
    (next, { isNew, ...group }) => isNew ? withGroupReplaced(next, group) : next,
    document,
  );
}

/** The new groups, in sets that begin or are replaced together: spanning and spanned groups are merged from their first entries. */
export function newGroupSets({ groups }: ClusterDocument): readonly (readonly GroupSpec[])[] {
  const left = new Set(groups.filter(({ isNew, closed }) => isNew && closed === undefined));
  const sets: GroupSpec[][] = [];
  for (const first of left) {
    const set = [first];
    left.delete(first);
    for (const { id, spans } of set) {
      const linked = [...left].filter((other) => spans.includes(other.id) || other.spans.includes(id));
      for (const other of linked) left.delete(other);
      set.push(...linked);
    }
    sets.push(set);
  }
  return sets;
}

/**
 * Founds a set of new groups again under other ids, so that nothing which their founders have stored applies to them. Returns
 * the same document unless they get other founders, of which a quorum is reachable.
 */
export function withReplaced(
  document: ClusterDocument,
  set: readonly GroupSpec[],
  incarnations: Incarnations,
): ClusterDocument {
  const [first] = set as [GroupSpec];
  // The region adds it again once it has three free nodes.
  if (!canBegin(first, incarnations) && isUnneededShard(document, first)) {
    return withoutGroup(document, first.id);
  }
  const founded = set.map((group) => foundedAgain(onReachable(document, group, incarnations), incarnations));
  if (!founded.every((group) => group !== null)) return document;
  const foundersOf = (groups: readonly GroupSpec[]): string =>
    groups.map(({ founders }) => `${founders!.acceptors} ${founders!.lives}`).join(";");
  const nextGroup = nextGroupOf(document);
  const helps = founded.every((group) => canBegin(group, incarnations)) &&
    foundersOf(founded) !== foundersOf(set);
  if (!helps || nextGroup + set.length > metaId) return document;
  const ids = new Map(set.map(({ id }, at) => [id, nextGroup + at]));
  return renumbered(founded.reduce(withGroupReplaced, document), (id) => ids.get(id) ?? id);
}

function canBegin({ acceptors, q1, q2 }: GroupSpec, incarnations: Incarnations): boolean {
  return acceptors.filter((node) => incarnations.has(node)).length >= Math.max(q1, q2);
}

function isUnneededShard(document: ClusterDocument, { id }: GroupSpec): boolean {
  const policy = policyOf(document, id);
  return policy !== undefined && id !== policy.group && id !== policy.emptying && !isMoving(document, id) &&
    !awaitsRestore(document, policy);
}

/** A policy may choose other nodes if the group survives as much on them. The nodes that an operator has named stay. */
function onReachable(document: ClusterDocument, group: GroupSpec, incarnations: Incarnations): GroupSpec {
  const policy = policyOf(document, group.id);
  if (policy === undefined || canBegin(group, incarnations)) return group;
  const down = document.nodes.map(({ id }) => id).filter((id) => !incarnations.has(id));
  const roles = planRoles(policy, situationOf(document, noRoles, down, { policy, group }));
  const [before, after] = [group, roles].map(({ acceptors }) => {
    const regions = document.nodes.filter(({ id }) => acceptors.includes(id)).map(({ region }) => region);
    // Global data is stored in every region anyway.
    return isGlobal(policy) ? `${regions.length} in ${new Set(regions).size}` : regions.sort().join();
  });
  if (before !== after) return group;
  const moved = withRoles(group, roles);
  return weakening(document, group, moved, down) === null ? moved : group;
}

/** There is nothing to copy, so pending changes of its roles take effect at once. Null if a founder's incarnation is unknown. */
function foundedAgain(group: GroupSpec, incarnations: Incarnations): GroupSpec | null {
  const { epoch: _epoch, forcedEpoch: _forced, next: _next, restoredAt: _restored, ...rest } = group;
  const { acceptors, q1, q2, founders } = group;
  const lives = acceptors.map((node) =>
    lastKnown(incarnations, node) ?? founders!.lives?.[founders!.acceptors.indexOf(node)]
  );
  if (!lives.every((life) => life !== undefined)) return null;
  return { ...rest, learners: learnersOf(group), founders: { acceptors, q1, q2, lives } };
}

/** No move has copied anything to or from a new group, so each can continue with its replacement. */
function renumbered(document: ClusterDocument, mapped: (id: GroupId) => GroupId): ClusterDocument {
  const { groups, regions, openMoves, logMoves, moveJobs } = document;
  const redirected = <Move extends { readonly source?: GroupId; readonly target: GroupId }>(
    move: Move,
  ): Move => ({
    ...move,
    ...move.source !== undefined && { source: mapped(move.source) },
    target: mapped(move.target),
  });
  return {
    ...document,
    groups: groups.map((group) =>
      mapped(group.id) === group.id
        ? group
        : { ...group, id: mapped(group.id), spans: group.spans.map(mapped) }
    ),
    ...regions && { regions: regions.map((policy) => withGroupsMapped(policy, mapped)) },
    ...openMoves && { openMoves: openMoves.map(redirected) },
    ...logMoves && { logMoves: logMoves.map(redirected) },
    ...moveJobs && { moveJobs: moveJobs.map(redirected) },
  };
}
