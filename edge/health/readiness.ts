/**
 * Decides which groups can make a node unready. A load balancer removes every node that is not ready, so trouble in one
 * region's group must not count at the nodes of other regions, whose own groups still work.
 */
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import type { NotReadyReason, Reason } from "../../core/reasons.ts";
import { type GroupSpec, newcomersOf } from "../../core/topology.ts";
import { everyGroup, type NodeView } from "../../core/view.ts";
import { type RegionalTopology, shardsOf } from "../cluster/document/policy.ts";

/** A starting node waits at most this long for groups that are not its own. */
const startingMs: Millis = 10_000;
const readyLagEntries = 10_000;
const readyLagMs: Millis = 10_000;

export interface ReadinessSources {
  readonly self: NodeId;
  readonly topology: RegionalTopology;
  readonly view: NodeView;
  readonly upMs: number;
  /** This incarnation has been ready before. */
  readonly wasReady?: boolean;
}

/**
 * The groups that this node hosts and that are at home in its region. If there are none, all that it hosts, unless it is
 * a spare: that forwards to its region's shards, whatever other regions have placed on it.
 */
export function ownGroups({ self, topology }: ReadinessSources): readonly GroupSpec[] {
  const { region } = topology.nodes.find(({ id }) => id === self) ?? {};
  const near = new Set(topology.nodes.filter((node) => node.region === region).map(({ id }) => id));
  const policy = topology.regions?.find(({ name }) => name === region);
  const placed = policy === undefined ? [] : shardsOf(policy);
  const hosted = topology.groups.filter((group) =>
    !isUnused(group) && (group.acceptors.includes(self) || group.learners.includes(self))
  );
  // A group that is still being copied here is not served here, and may have been lost before it was assigned.
  const served = hosted.filter((group) => !newcomersOf(group).includes(self));
  const home = served.filter(({ id, acceptors }) =>
    placed.includes(id) || acceptors.every((node) => near.has(node))
  );
  return home.length > 0 || policy?.shards !== undefined ? home : served.length > 0 ? served : hosted;
}

/**
 * Returns a reason for each own group without a coordinator in which this node votes. A starting node also waits for
 * other groups that can elect one, since it may just not know that coordinator yet.
 */
export function withoutCoordinator(sources: ReadinessSources): NotReadyReason[] {
  const { self, topology, view, upMs, wasReady } = sources;
  const seen = new Map(everyGroup(view).map((group) => [group.group, group]));
  const concerned = topology.groups.filter((group) => group.members.includes(self) && !isUnused(group));
  const leaderless = concerned.filter(({ id }) => !seen.get(id)?.coordinator);
  if (leaderless.length === 0) return [];
  const silent = new Set(view.peers.filter(({ suspected }) => suspected).map(({ node }) => node));
  const responds = ({ id, acceptors }: GroupSpec): boolean =>
    !seen.get(id)?.missing?.length &&
    acceptors.filter((node) => !silent.has(node)).length > acceptors.length / 2;
  const own = new Set(ownGroups(sources));
  const isStarting = !wasReady && upMs < startingMs;
  const awaited = leaderless.filter((group) =>
    own.has(group) && group.acceptors.includes(self) || isStarting && responds(group)
  );
  // A node that knows no coordinator at all is isolated.
  const reasons = awaited.length === 0 && leaderless.length === concerned.length ? leaderless : awaited;
  return reasons.map((group) => ({
    kind: "no-coordinator",
    subject: group.name,
    text: `group ${group.name} has no coordinator${
      responds(group) ? " yet" : ": too few of its acceptors respond"
    }`,
  }));
}

/**
 * Whether this node can regain its vote now, which needs a coordinator and all acceptors. A rolling restart must then wait,
 * even for another region's group.
 */
export function isRegainingVote({ self, view }: ReadinessSources, id: GroupId): boolean {
  const { coordinator, acceptors } = view.groups.find(({ group }) => group === id)!;
  return coordinator !== 0 && acceptors.includes(self) &&
    !view.peers.some(({ node, suspected }) => suspected && acceptors.includes(node));
}

/** Returns a reason for each own group in which this node is far behind the other replicas. */
export function farBehind(sources: ReadinessSources): NotReadyReason[] {
  const names = new Map<GroupId, string>(ownGroups(sources).map(({ id, name }) => [id, name]));
  return sources.view.groups.flatMap(({ group, behind: { entries, ms } = { entries: 0, ms: 0 } }) =>
    names.has(group) && (entries > readyLagEntries || ms > readyLagMs)
      ? [
        {
          kind: "lagging",
          subject: names.get(group)!,
          text: `group ${names.get(group)} is ${entries} entries and ${
            Math.round(ms / 1_000)
          } s behind its other replicas`,
        },
      ]
      : []
  );
}

/** The check of `/readyz` that reports a reason of the node's status. */
export function checkOf({ kind }: Reason): "quorum" | "lag" | "draining" | "joined" {
  if (kind === "drained" || kind === "stopping") return "draining";
  return kind === "no-coordinator" ? "quorum" : kind === "lagging" ? "lag" : "joined";
}

/** A group that was added at run time and has no keys yet does not affect readiness. */
function isUnused({ founders, keys }: GroupSpec): boolean {
  return founders?.lives !== undefined && keys.length === 0;
}
