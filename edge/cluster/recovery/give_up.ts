/**
 * Gives up groups of which no copy is left. An empty group with a new id takes the name, keys and policy of each, so
 * nothing that the lost nodes have stored or sent applies to it. Every node then acknowledges that its commits with the
 * lost group are logged. Only after that are the other commands aborted; see services/commit/lost_groups.ts.
 *
 * If an existing group took the ranges instead, a move would have to bring them back to their region.
 */
import type { GroupId, NodeId, Stamp } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { type GroupSpec, type LostGroup, nextGroupOf } from "../../../core/topology.ts";
import { withoutRange, withRange } from "../../../core/key_ranges.ts";
import type { PendingReason } from "../../../core/reasons.ts";
import { isFirst } from "../../../services/replica/replicas.ts";
import type { Change } from "../document/change.ts";
import {
  type ClusterDocument,
  type ClusterNode,
  isActive,
  type KeyMove,
  type LogMove,
} from "../document/document.ts";
import { chooseApart, located } from "../document/domains.ts";
import { addGroup, type NewGroup } from "../changes/keys.ts";
import { mergedBy } from "../changes/learners.ts";
import { canVote, quote, refuse } from "../document/refusals.ts";
import { nodesPerShard, policyOf, withGroupsMapped } from "../document/policy.ts";
import { unacknowledgedBy } from "../changes/removal.ts";

/** The node that gives groups up. */
export interface Survivor {
  readonly self: NodeId;
  /** Its hybrid clock. */
  readonly now: Stamp;
  /** The current incarnation of each reachable node. */
  readonly incarnations: ReadonlyMap<NodeId, number>;
}

/** `removeNodes`: removes the lost nodes from the other groups. */
export function giveUpGroups(ids: readonly GroupId[], survivor: Survivor, removeNodes: Change): Change {
  return (document) => {
    const lost = document.groups.filter(({ id }) => ids.includes(id));
    for (const group of lost) checkReplaceable(document, group);
    MARK: mark?.("give-up: an empty group replaces the lost one");
    const { firstGroups = document.groups.filter(isFirst).length, lostGroups = [] } = document;
    const rest = removeNodes({
      ...document,
      firstGroups,
      nextGroup: nextGroupOf(document),
      groups: document.groups.filter((group) => !lost.includes(group)),
      lostGroups: [
        ...lostGroups,
        ...lost.map(({ id, name }) => ({ id, name, until: survivor.now, fenced: [] })),
      ],
    });
    const next = lost.reduce((before, group) => {
      const roles = successorRoles(rest, group, survivor);
      const added = addGroup(group.name, roles, survivor.incarnations)(before);
      return succeeded(added, group, ids);
    }, rest);
    // The first group stays the first.
    const groups = document.groups.map(({ name }) => next.groups.find((group) => group.name === name)!);
    return { ...next, groups };
  };
}

function checkReplaceable(document: ClusterDocument, group: GroupSpec): void {
  const { order, move } = document;
  const why = order.merge !== "ts"
    ? 'cluster.merge is not "ts"'
    : move?.source === group.id || move?.target === group.id
    ? "it is part of a key move that a release before 0.1.2 began"
    : mergedBy(document, group);
  if (why === null) return;
  refuse(
    `group ${quote(group.name)} cannot be given up, because ${why}. Restore a backup into a new cluster`,
    "backup restore --help",
  );
}

/** The group stays on those of its nodes that have only lost their disks. */
function successorRoles(document: ClusterDocument, lost: GroupSpec, survivor: Survivor): NewGroup {
  const left = (ids: readonly NodeId[]): string[] =>
    ids.flatMap((id) => document.nodes.find((node) => node.id === id && canVote(node))?.name ?? []);
  const own = left(lost.acceptors);
  const acceptors = own.length > 0
    ? own
    : acceptorsAtHome(document, lost, survivor) ?? acceptorsNear(document, survivor.self);
  return { acceptors, learners: [...new Set([...acceptors, ...left(lost.learners)])] };
}

/** A shard stays in its region, if that has nodes left. The keeper then spreads the roles. */
function acceptorsAtHome(
  document: ClusterDocument,
  lost: GroupSpec,
  { incarnations }: Survivor,
): readonly string[] | undefined {
  const policy = policyOf(document, lost.id);
  if (policy?.shards === undefined) return undefined;
  const votes = ({ id }: ClusterNode): number =>
    document.groups.filter(({ acceptors }) => acceptors.includes(id)).length;
  const home = located(document.nodes).filter((node) =>
    node.region === policy.name && canVote(node) && incarnations.has(node.id)
  );
  if (home.length === 0) return undefined;
  return chooseApart(home, nodesPerShard, (node, onHost, inZone) => [onHost, votes(node), inZone])
    .map(({ name }) => name);
}

/** Those of a group in which this node votes, so that the operator chooses where the keys are stored. */
function acceptorsNear({ nodes, groups }: ClusterDocument, self: NodeId): readonly string[] {
  const own = groups.filter(({ acceptors }) => acceptors.includes(self));
  const [{ acceptors } = { acceptors: [self] }] = (own.length > 0 ? own : groups)
    .toSorted((a, b) => a.acceptors.length - b.acceptors.length);
  return nodes.filter((node) => acceptors.includes(node.id) && canVote(node)).map(({ name }) => name);
}

/** Puts the last group in the place of `lost`. Moves are undone through it. `ids`: all groups that are given up. */
function succeeded(document: ClusterDocument, lost: GroupSpec, ids: readonly GroupId[]): ClusterDocument {
  const { groups, regions, openMoves, logMoves } = document;
  const successor = groups.at(-1)!;
  const mapped = (id: GroupId): GroupId => id === lost.id ? successor.id : id;
  const redirected = <Move extends KeyMove | LogMove>(move: Move, isCancelled: boolean): Move[] =>
    move.isOver && move.source === lost.id ? [] : [{
      ...move,
      source: mapped(move.source),
      target: mapped(move.target),
      ...isCancelled && isActive(move) && { stage: "cancelled" },
    }];
  const involves = ({ source, target }: KeyMove | LogMove): boolean => [source, target].includes(lost.id);
  // A surviving target may own these keys already, so the move completes, and no other group may accept writes to them.
  const leaving = (openMoves ?? []).filter((move) =>
    isActive(move) && move.stage === "committed" && move.source === lost.id &&
    (move.isSourceLost || !ids.includes(move.target))
  );
  // If that target is lost later, no group has these keys, so they go to its successor.
  const orphaned = (openMoves ?? []).filter((move) =>
    isActive(move) && move.isSourceLost && move.target === lost.id
  );
  const keys = orphaned.reduce(
    (all, { from, to }) => withRange(all, { from, to }),
    leaving.reduce(withoutRange, lost.keys),
  );
  return {
    ...document,
    lostGroups: document.lostGroups!.map((one) =>
      one.id === lost.id ? { ...one, successor: successor.id } : one
    ),
    groups: groups.with(-1, { ...successor, keys }),
    ...regions && { regions: regions.map((policy) => withGroupsMapped(policy, mapped)) },
    ...openMoves && {
      openMoves: openMoves.filter((move) => !orphaned.includes(move)).flatMap((move) =>
        leaving.includes(move)
          ? redirected<KeyMove>({ ...move, isSourceLost: true }, false)
          : involves(move)
          ? redirected(move, true)
          : move
      ),
    },
    ...logMoves && {
      logMoves: logMoves.flatMap((move) =>
        involves(move) ? redirected<LogMove>({ ...move, isLast: true }, true) : move
      ),
    },
  };
}

/** Records that the node has logged its commits with the lost group, and decides no more. */
export function markFenced(id: GroupId, node: NodeId): Change {
  return (document) => {
    const lost = document.lostGroups?.find((one) => one.id === id);
    if (lost?.fenced === undefined || lost.fenced.includes(node)) return document;
    MARK: mark?.("give-up: a node is fenced", true, id);
    return replaced(document, { ...lost, fenced: [...lost.fenced, node] });
  };
}

/** Lets the surviving groups abort what none of them has committed, if all nodes are fenced. */
export function settleLoss(id: GroupId): Change {
  return (document) => {
    const lost = document.lostGroups?.find((one) => one.id === id);
    if (lost?.fenced === undefined || unacknowledgedBy(document, lost.fenced).length > 0) return document;
    MARK: mark?.("give-up: all nodes are fenced", true, id);
    const { fenced: _, ...settled } = lost;
    return replaced(document, settled);
  };
}

export function pendingLosses(document: ClusterDocument): PendingReason[] {
  return (document.lostGroups ?? []).flatMap(({ name, fenced }) => {
    if (fenced === undefined) return [];
    const left = unacknowledgedBy(document, fenced).map((node) => node.name);
    return {
      kind: "giving-up",
      subject: name,
      text: `giving up group ${name} waits ${
        left.length > 0 ? `for ${left.join(", ")}` : "until its logs are deleted"
      }`,
    };
  });
}

function replaced(document: ClusterDocument, lost: LostGroup): ClusterDocument {
  return { ...document, lostGroups: document.lostGroups!.map((one) => one.id === lost.id ? lost : one) };
}
