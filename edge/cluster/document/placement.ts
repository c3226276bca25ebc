/**
 * Places the acceptors of the configuration group automatically, based on the nodes and their failure domains. Votes
 * move only for a strict improvement, or when an acceptor leaves or has failed, so placement does not oscillate.
 */
import type { NodeId } from "../../../core/ids.ts";
import type { NodeView } from "../../../core/view.ts";
import { type ClusterDocument, type ClusterNode, metaAcceptorsMax } from "./document.ts";
import { canVote } from "./refusals.ts";
import { chooseApart, compareCosts, countOf, located } from "./domains.ts";
import { survivalOf } from "./survival.ts";
import { majorityOf, weakening } from "./weakening.ts";

/** Returns the peers that this node cannot reach. */
export function silentIn({ peers }: NodeView): readonly NodeId[] {
  return peers.filter(({ suspected, lastSeenAt }) => suspected || lastSeenAt === -Infinity).map(({ node }) =>
    node
  );
}

/**
 * Returns the acceptors after a node has joined, left or changed its region. Nodes that are down may keep their
 * votes.
 */
export function votersAfterChange(document: ClusterDocument, down: readonly NodeId[]): readonly NodeId[] {
  const { acceptors } = document.meta;
  const able = candidates(document, down);
  const willing = able.filter(({ id, isDrained }) =>
    acceptors.includes(id) || !isDrained && !down.includes(id)
  );
  // If the last acceptor leaves, a node that is drained or down is better than none.
  const best = choose(willing.length > 0 ? willing : able, down);
  const present = nodesOf(document, acceptors);
  return present.length === acceptors.length && compare(best, present) <= 0
    ? acceptors
    : inOrder(document, best);
}

/**
 * Returns a better set of acceptors among the live nodes, or null. `present`: the acceptors of the current epoch. New
 * acceptors may have to wait until all are up, so a change that waits for a failed node is planned again.
 */
export function betterVoters(
  document: ClusterDocument,
  down: readonly NodeId[],
  present: readonly NodeId[] = document.meta.acceptors,
): readonly NodeId[] | null {
  const { acceptors } = document.meta;
  const best = bestLive(document, down, present);
  const isStuck = acceptors.join() !== present.join() && acceptors.some((id) => down.includes(id));
  const isBetter = isStuck
    ? compare(best, nodesOf(document, present)) >= 0
    : compare(best, nodesOf(document, acceptors)) > 0;
  // A cluster that was founded with one acceptor and one learner must not come to need both.
  const isPair = acceptors.length === 1 && best.length === 2 && !isStuck;
  if (!isBetter || best.length === 0 || isPair) return null;
  const voters = inOrder(document, best);
  return isSafe(document, isStuck ? present : acceptors, voters, down) ? voters : null;
}

/**
 * Returns the acceptors for the first stored document. Those of `withMeta` are replaced immediately if others survive the loss
 * of any region and they do not. Lesser improvements wait until the nodes have announced their hosts.
 */
export function firstVoters(document: ClusterDocument, down: readonly NodeId[]): readonly NodeId[] {
  const { acceptors } = document.meta;
  const better = betterVoters(document, down) ?? acceptors;
  const survives = (ids: readonly NodeId[]): boolean => survivalOf(document, majorityOf(ids)).regions > 0;
  return survives(better) && !survives(acceptors) ? better : acceptors;
}

/**
 * Returns live acceptors in place of all that are down, or null unless they survive more further failures. All new
 * acceptors must be up, so five of which two are down may become three. They are five again when nodes return.
 */
export function repairedVoters(
  document: ClusterDocument,
  down: readonly NodeId[],
  present: readonly NodeId[],
): readonly NodeId[] | null {
  const { acceptors } = document.meta;
  const best = bestLive(document, down, present);
  const margin = (ids: readonly NodeId[]): number => survivalOf(document, majorityOf(ids), down).nodes;
  const voters = inOrder(document, best);
  const isStuck = acceptors.join() !== present.join() && acceptors.some((id) => down.includes(id));
  const isBetter = isStuck ? margin(voters) >= margin(present) : margin(voters) > margin(acceptors);
  return isBetter && voters.length >= 3 && isSafe(document, isStuck ? present : acceptors, voters, down)
    ? voters
    : null;
}

function isSafe(
  document: ClusterDocument,
  before: readonly NodeId[],
  after: readonly NodeId[],
  down: readonly NodeId[],
): boolean {
  const isAsGood = (ids: readonly NodeId[]): boolean =>
    weakening(document, majorityOf(ids), majorityOf(after), down) === null;
  const loses = (ids: readonly NodeId[]): boolean => nodesOf(document, ids).length < ids.length;
  const { acceptors } = document.meta;
  // An operator who removes a voter has accepted the acceptors that were planned then, and no weaker ones.
  return isAsGood(before) || loses(before) && (loses(acceptors) || isAsGood(acceptors));
}

function bestLive(
  document: ClusterDocument,
  down: readonly NodeId[],
  present: readonly NodeId[],
): readonly ClusterNode[] {
  const voting = [...document.meta.acceptors, ...present];
  return choose(
    candidates(document, down).filter(({ id, isDrained }) =>
      !down.includes(id) && (!isDrained || voting.includes(id))
    ),
  );
}

/** In order of preference: current acceptors, then those of other groups. Nodes that are down or drained come last. */
function candidates(document: ClusterDocument, down: readonly NodeId[]): readonly ClusterNode[] {
  const { nodes, groups, meta } = document;
  const ids = [
    ...meta.acceptors,
    ...groups.flatMap(({ acceptors }) => acceptors),
    ...nodes.map(({ id }) => id),
  ];
  const rank = ({ id, isDrained }: ClusterNode): number => down.includes(id) ? 2 : isDrained ? 1 : 0;
  return nodesOf(document, [...new Set(ids)]).sort((a, b) => rank(a) - rank(b));
}

/** Five acceptors, or three if there are fewer nodes, or if only three survive any one region, host or zone. */
function choose(preferred: readonly ClusterNode[], down: readonly NodeId[] = []): readonly ClusterNode[] {
  // Within each region, the live ones on distinct hosts and zones go first.
  const apart = new Map([...Map.groupBy(preferred, ({ region }) => region)].map(([region, near]) => [
    region,
    [...chooseApart(
      near,
      metaAcceptorsMax,
      ({ id }, onHost, inZone) => [down.includes(id) ? 1 : 0, onHost, inZone],
    )],
  ]));
  const nodes = preferred.flatMap(({ region }) => apart.get(region)!.shift() ?? []);
  const three = spread(nodes, Math.min(nodes.length, 3));
  if (nodes.length < metaAcceptorsMax) return three;
  const five = spread(nodes, metaAcceptorsMax);
  return compare(three, five) > 0 ? three : five;
}

/** The first `count` of the nodes, with as few as possible in any one region. */
function spread(nodes: readonly ClusterNode[], count: number): readonly ClusterNode[] {
  for (let most = 1;; most++) {
    const taken = new Map<string, number>();
    const chosen = nodes.filter(({ region }) =>
      taken.set(region, (taken.get(region) ?? 0) + 1).get(region)! <= most
    );
    if (chosen.length >= count) return chosen.slice(0, count);
  }
}

/**
 * Above 0 if `a` is better: it survives any region, host or zone, or more failed nodes, or has a smaller share in its
 * largest region, or is on more hosts or zones.
 */
function compare(a: readonly ClusterNode[], b: readonly ClusterNode[]): number {
  if (a.length === 0 || b.length === 0) return a.length - b.length;
  const merits = (some: readonly ClusterNode[]): readonly number[] => [
    ...survivesOne(some),
    // A fourth acceptor tolerates no further failure. A second does not either, but keeps a second copy.
    some.length === 4 ? 3 : some.length,
    -Math.max(...[...Map.groupBy(some, ({ region }) => region).values()].map(({ length }) => length)) /
    some.length,
    countOf("host", some) - some.length,
    countOf("zone", some) - some.length,
  ];
  return compareCosts(merits(a), merits(b));
}

/** The current acceptors keep their order, so the coordinator does not change. */
function inOrder({ meta }: ClusterDocument, chosen: readonly ClusterNode[]): readonly NodeId[] {
  const ids = chosen.map(({ id }) => id);
  return [...new Set([...meta.acceptors.filter((id) => ids.includes(id)), ...ids])];
}

/** Excludes leaving and invited nodes. */
function nodesOf({ nodes }: ClusterDocument, ids: readonly NodeId[]): ClusterNode[] {
  const able = new Map(located(nodes).filter(canVote).map((node) => [node.id, node]));
  return ids.flatMap((id) => able.get(id) ?? []);
}

/** For a region, a host and a zone: 1 if these acceptors survive any, otherwise 0. */
function survivesOne(nodes: readonly ClusterNode[]): readonly number[] {
  const { regions, hosts, zones } = survivalOf({ nodes }, majorityOf(nodes.map(({ id }) => id)));
  return [regions, hosts, zones].map((failures) => Math.min(failures, 1));
}
