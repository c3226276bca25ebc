/**
 * Changes of a group's learners. The new learners catch up first and then replace the current set atomically, so the
 * group never has too few replicas.
 *
 * A runtime change makes every new acceptor a learner too, because it needs a checkpoint to catch up. Only a
 * configuration file can name an acceptor without a replica.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { majority } from "../../../core/quorum.ts";
import { type GroupSpec, newcomersOf } from "../../../core/topology.ts";
import type { Change } from "../document/change.ts";
import { type ClusterDocument, type ClusterNode, withGroupReplaced } from "../document/document.ts";
import { canVote, checkCanVote, freeName, namesOf, nodeNamed, quote, refuse } from "../document/refusals.ts";

/** Returns the learners that the group has once all changes are complete. */
export function learnersOf({ learners, next }: GroupSpec): readonly NodeId[] {
  return next?.learners ?? learners;
}

/** Throws for a group whose learners cannot change while the cluster runs. */
export function checkLearnersMutable(document: ClusterDocument, group: GroupSpec): void {
  // Replicas that merge several groups would all have to start at the same position.
  const why = mergedBy(document, group);
  if (why !== null) {
    refuse(`the learners of group ${quote(group.name)} are fixed, because ${why}`, "groups ls");
  }
}

/** Resolves the names to ids. Throws unless the nodes are eligible and include all acceptors. */
export function learnersNamed(
  document: ClusterDocument,
  names: readonly string[],
  { name, acceptors }: Pick<GroupSpec, "name" | "acceptors">,
): readonly NodeId[] {
  const nodes = names.map((one) => nodeNamed(document, one));
  for (const node of nodes) checkCanVote(document, node);
  const ids = [...new Set(nodes.map(({ id }) => id))];
  const lacking = acceptors.filter((id) => !ids.includes(id));
  if (lacking.length === 0) return ids;
  const who = namesOf(document, lacking);
  refuse(
    `${who.join(", ")} ${who.length === 1 ? "votes" : "vote"} in group ${
      quote(name)
    }, and acceptors must also be learners`,
    `groups set ${name} --learners ${namesOf(document, [...ids, ...lacking]).join()}`,
  );
}

/** Returns the group with `learners` as its next set, or the same object if nothing changes. */
export function withLearners(group: GroupSpec, learners: readonly NodeId[]): GroupSpec {
  if (isSame(learners, learnersOf(group))) return group;
  const { next: _, ...rest } = group;
  if (isSame(learners, group.learners)) return rest;
  const [proposers, members] = [group.proposers, group.members].map((
    role,
  ) => [...new Set([...role, ...learners])]);
  return { ...rest, proposers: proposers!, members: members!, next: { learners, ready: [] } };
}

/**
 * The successor replicates the group if the old node does. The change does not wait for the old node, which may be
 * lost.
 */
export function withSuccessor(
  document: ClusterDocument,
  group: GroupSpec,
  old: ClusterNode,
  successor: ClusterNode,
): GroupSpec {
  const learners = learnersOf(group);
  if (!learners.includes(old.id) || mergedBy(document, group) !== null) return group;
  return withoutNext(document, withLearners(group, [...new Set([...learners, successor.id])]), old);
}

/** Returns why the group is merged with another, or null for an independent group. */
export function mergedBy({ groups }: ClusterDocument, { id, spans }: GroupSpec): string | null {
  if (spans.length > 0) return "it spans others";
  const merging = groups.find((other) => other.spans.includes(id));
  return merging === undefined ? null : `group ${merging.name} spans it`;
}

/** Records that a node has the whole group on disk. The last required report completes the change. */
export function markReady(id: GroupId, node: NodeId): Change {
  return (document) => {
    const group = document.groups.find((one) => one.id === id);
    const next = group?.next;
    if (next === undefined || !next.learners.includes(node) || next.ready.includes(node)) return document;
    const ready = settled({ ...group!, next: { ...next, ready: [...next.ready, node] } });
    return withGroupReplaced(document, ready);
  };
}

/** Drops a leaving node from the group's next learners. Throws if it has the only replica. */
export function withoutNext(
  document: ClusterDocument,
  group: GroupSpec,
  { id, name }: ClusterNode,
): GroupSpec {
  if (learnersOf(group).every((learner) => learner === id)) {
    const others = document.nodes.filter((node) => node.id !== id && canVote(node));
    const names = others.map((node) => node.name).join();
    refuse(
      `${name} is the only learner of group ${quote(group.name)}, which needs another one first`,
      names === ""
        ? `nodes invite ${freeName(document.nodes)}`
        : `groups set ${group.name} --learners ${names},${name}`,
      { kind: "still-needed", subject: name, facts: { group: group.name, role: "learner" } },
    );
  }
  const { next } = group;
  if (next === undefined) return group;
  const [learners, ready] = [next.learners, next.ready].map((nodes) => nodes.filter((node) => node !== id));
  return settled({ ...group, next: { learners: learners!, ready: ready! } });
}

/** Returns the group, minus any learners that have left the cluster. */
export function withoutLearners(group: GroupSpec, gone: readonly NodeId[]): GroupSpec {
  const stays = (id: NodeId): boolean => !gone.includes(id);
  const { next, ...rest } = group;
  const learners = group.learners.filter(stays);
  if (next === undefined || !next.learners.some(stays)) return { ...rest, learners };
  const [wanted, ready] = [next.learners.filter(stays), next.ready.filter(stays)];
  return settled({ ...group, learners, next: { learners: wanted, ready } });
}

/**
 * The next learners take over once all new ones and a majority of the whole set are ready. The trimmed part of the
 * log is then covered by checkpoints on that majority.
 */
function settled(group: GroupSpec): GroupSpec {
  const { next, ...rest } = group;
  if (
    next === undefined || newcomersOf(group).length > 0 || next.ready.length < majority(next.learners.length)
  ) {
    return group;
  }
  return { ...rest, learners: next.learners };
}

/** Whether both lists have the same nodes, in any order. */
export function isSame(some: readonly NodeId[], others: readonly NodeId[]): boolean {
  return some.length === others.length && some.every((id) => others.includes(id));
}
