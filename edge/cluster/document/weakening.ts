/**
 * Judges a move of votes by what the group survives before and after it. The rule `survival` refuses what this finds, and
 * the planners avoid it (docs/design/placement.md#what-a-group-survives).
 */
import type { Quorums } from "../../../core/epoch.ts";
import type { NodeId } from "../../../core/ids.ts";
import { majority } from "../../../core/quorum.ts";
import type { ClusterDocument } from "./document.ts";
import { isGlobal, nodesPerShard, type RegionPolicy, regionsToSurvive } from "./policy.ts";
import { type FailureKind, failureKinds, type Sites, type Survival, survivalOf } from "./survival.ts";

/** The kind of failure that the group would survive less well; null if there is none. */
export function weakening(
  cluster: Sites,
  before: Quorums,
  after: Quorums,
  unavailable: readonly NodeId[],
): FailureKind | null {
  if (votesOf(before) === votesOf(after)) return null;
  const of = ({ acceptors, q1, q2 }: Quorums, without: readonly NodeId[]): Survival =>
    survivalOf(cluster, { acceptors, q1, q2 }, without);
  const [was, is] = [of(before, unavailable), of(after, unavailable)];
  // Nodes return, and the votes need time to spread again.
  const [wasWhole, isWhole] = [of(before, []), of(after, [])];
  const isGained = (kind: FailureKind): boolean => wasWhole[kind] < 1 && isWhole[kind] >= 1;
  if (is.quorumHost !== undefined && is.quorumHost !== was.quorumHost) return "hosts";
  // A failed voter that has announced no zone must not pass as the third zone of a region that names only two.
  const isZoneMoot = cluster.nodes.some(({ id, region, zone, host }) =>
    (zone ?? host) === undefined && unavailable.includes(id) &&
    before.acceptors.includes(id) && !after.acceptors.includes(id) &&
    new Set(cluster.nodes.flatMap((node) => node.region === region ? node.zone ?? [] : [])).size === 2
  );
  // With two zones, one has a quorum as soon as there are enough votes to survive a host.
  if (is.quorumZone !== undefined && was.quorumZone === undefined && !isGained("hosts") && !isZoneMoot) {
    return "zones";
  }
  return failureKinds.find((kind, at) => {
    if (kind === "zones" && isZoneMoot) return false;
    // Three votes that survive any zone are better than five that survive two hosts but no zone.
    const needed = failureKinds.slice(at + 1).some(isGained) ? Math.min(1, was[kind]) : was[kind];
    return is[kind] < needed || isWhole[kind] < Math.min(1, wasWhole[kind]);
  }) ?? null;
}

/** Whether an operator has withdrawn some of the group's votes: by removing a node, or by changing its region or the policy. */
export function mustYieldVotes(
  { nodes }: ClusterDocument,
  policy: RegionPolicy | undefined,
  { acceptors }: Quorums,
): boolean {
  const voters = nodes.filter(({ id }) => acceptors.includes(id));
  if (voters.some(({ isLeaving }) => isLeaving)) return true;
  if (policy === undefined) return false;
  const atHome = voters.filter(({ region }) => region === policy.name).length;
  if (policy.survive === "node") return voters.length > nodesPerShard || atHome < voters.length;
  if (atHome === 0 && !isGlobal(policy)) return true;
  // The planner spreads three votes in any way, but five only over three regions, and two not at all.
  const regions = new Set(voters.map(({ region }) => region)).size;
  return voters.length > nodesPerShard ? regions !== regionsToSurvive : voters.length === 2 && regions === 2;
}

export function majorityOf(acceptors: readonly NodeId[]): Quorums {
  return { acceptors, q1: majority(acceptors.length), q2: majority(acceptors.length) };
}

function votesOf({ acceptors, q1, q2 }: Quorums): string {
  return `${acceptors.toSorted()} ${q1} ${q2}`;
}
