/** Builds a node's status from the core's view. */
import { restoringOf } from "../../services/call/restore/restoring.ts";
import { unconfirmedReason } from "../../core/founding.ts";
import { ballotNode, ballotRound, type NodeId, type Now } from "../../core/ids.ts";
import type { Durability } from "../../core/node.ts";
import type { NotReadyReason } from "../../core/reasons.ts";
import type { GroupSpec } from "../../core/topology.ts";
import type { GroupView, NodeView, OutsideView } from "../../core/view.ts";
import type { ClusterStatus, GroupStatus, Version, Wait } from "../../services/api.ts";
import { stalledMs } from "./observer.ts";
import {
  farBehind,
  isRegainingVote,
  ownGroups,
  type ReadinessSources,
  withoutCoordinator,
} from "./readiness.ts";
import { version } from "../version.ts";
import { survivalsNow } from "../cluster/status/survivals.ts";
import { recoverCommand } from "../cluster/recovery/recovery.ts";

export interface StatusSources extends NotReadySources {
  readonly position: Version;
  /** With the configuration group. */
  readonly wholeView?: NodeView;
  readonly now: Now;
  readonly journalBytes: number;
  readonly clusterId?: string | undefined;
  readonly commandLevel?: number;
  readonly heldLevel?: number | undefined;
  /** Why peers of an earlier release are refused. */
  readonly refusals?: ReadonlyMap<NodeId, string>;
  /** This node's listen address, used if the topology has none. */
  readonly url?: string | null;
}

export interface NotReadySources extends ReadinessSources {
  readonly durability: Durability;
  readonly stopping?: boolean;
  /** An operator has drained this node. */
  readonly isDrained?: boolean;
  /** A peer reports that this node was removed from the cluster. */
  readonly isRemoved?: boolean;
  /** The peers of another cluster, with its id. */
  readonly foreigners?: ReadonlyMap<NodeId, string>;
  /** Replicas that cannot catch up from the log, by name. */
  readonly lost?: readonly string[];
  /** Why replicas are not served. */
  readonly withheld?: readonly string[];
  /** The node has lost its disk, and cannot verify stored tokens yet. */
  readonly lacksCredentials?: boolean;
  /** Why calls wait until the node knows its cluster. */
  readonly whyClosed?: string | null;
}

export function clusterStatus(sources: StatusSources): ClusterStatus {
  const { self, topology, durability, position, view, journalBytes, upMs, url } = sources;
  const nodeName = nameOf(topology.nodes);
  const peers = new Map(view.peers.map((peer) => [peer.node, peer]));
  const names = { node: nodeName, group: nameOf(topology.groups) };
  const seen = new Map(view.groups.map((group) => [group.group, group]));
  const outside = new Map(view.outside?.map((group) => [group.group, group]));
  const lags = new Map<number, number>();
  for (const subscription of view.subscriptions) {
    for (const group of subscription.groups) {
      lags.set(group, Math.max(lags.get(group) ?? 0, subscription.lag));
    }
  }
  const survivals = survivalsNow(topology, sources.wholeView ?? view);
  const groups = topology.groups.map((group) =>
    groupStatus(sources, group, {
      names,
      survivals,
      seen: seen.get(group.id),
      reported: outside.get(group.id),
      lag: lags.get(group.id) ?? 0,
    })
  );
  const node = nodeName(self);
  const nodes = topology.nodes.map(({ id, name, region, http }) => {
    const peer = peers.get(id);
    const connected = id === self ||
      (peer !== undefined && Number.isFinite(peer.lastSeenAt) && !peer.suspected);
    const known = http === "" && id === self ? url ?? "" : http;
    const refusal = sources.refusals?.get(id);
    return {
      id,
      name,
      region,
      http: known,
      connected,
      rttMs: peer?.rttMs ?? null,
      ...refusal && { refusal },
      ...sources.foreigners?.has(id) && { otherCluster: sources.foreigners.get(id)! },
    };
  });
  const notReadyReasons = notReady(sources);
  return {
    cluster: topology.cluster,
    ...sources.clusterId && { clusterId: sources.clusterId },
    node,
    version,
    merge: topology.order.merge,
    durability,
    position,
    nodes,
    groups,
    ...configurationGroupOf(sources, { names, survivals }),
    waits: waitsOf(sources),
    journalBytes,
    upMs: Math.round(upMs),
    ...restoringOf(topology),
    ...sources.heldLevel !== undefined && { heldLevel: sources.heldLevel },
    ...sources.commandLevel !== undefined && { commandLevel: sources.commandLevel },
    notReady: notReadyReasons.map(({ text }) => text),
    notReadyReasons,
  };
}

/** Why the node is not ready; empty when it is. */
export function notReady(sources: NotReadySources): NotReadyReason[] {
  const { self, topology, view, stopping, isDrained, isRemoved, lost = [], withheld = [] } = sources;
  const isExcused = (replica: string): boolean =>
    topology.groups.some((group) =>
      group.name === replica.split("+")[0] && !awaitedGroups(sources).includes(group)
    );
  const [leaderless, whyClosed] = [withoutCoordinator(sources), sources.whyClosed ?? null];
  return [
    ...(isRemoved
      ? [
        {
          kind: "removed" as const,
          text:
            "the cluster has removed this node while it was offline; to add this machine as a new node, move its data directory away and run carillon rollout up --add MACHINE, or without a deployment directory, carillon nodes invite on a member",
        },
      ]
      : []),
    ...otherClusters(sources),
    ...leaderless,
    ...farBehind(sources),
    ...withoutVote(sources),
    ...lostPromises(sources),
    ...divergence(sources),
    ...replaying(sources),
    ...(view.isDuplicate
      ? [
        {
          kind: "duplicate" as const,
          text:
            "another process is running as this node, on a copy of its data directory, and neither can vote: stop one of them",
        },
      ]
      : []),
    // A group without a coordinator explains that too.
    ...(whyClosed !== null && leaderless.length === 0
      ? [{ kind: "no-configuration" as const, text: whyClosed }]
      : []),
    ...withheld.map((text) => ({ kind: "withheld" as const, text })),
    ...(sources.lacksCredentials
      ? [
        {
          kind: "no-credentials" as const,
          text:
            "this node has lost its data, and needs the configuration group once before it accepts stored tokens",
        },
      ]
      : []),
    ...lost.filter((name) => !isExcused(name)).map((name) => ({
      kind: "needs-checkpoint" as const,
      subject: name,
      text: `the log that replica ${name} needs has been trimmed, and no checkpoint has been installed yet`,
    })),
    ...(stopping ? [{ kind: "stopping" as const, text: "this node is stopping" }] : []),
    ...(isDrained ? [drained(nameOf(topology.nodes)(self))] : []),
  ];
}

function drained(name: string): NotReadyReason {
  const next = `carillon nodes drain ${name} --undo`;
  return {
    kind: "drained",
    subject: name,
    text: `this node is drained: ${next} returns it to service`,
    next,
  };
}

/** A node that has its quorums without those peers stays ready. */
function otherClusters(sources: NotReadySources): NotReadyReason[] {
  if (!sources.foreigners?.size || withoutCoordinator(sources).length === 0) return [];
  return [...sources.foreigners].map(([peer, id]) => {
    const subject = nameOf(sources.topology.nodes)(peer);
    return {
      kind: "other-cluster",
      subject,
      text: `node ${subject} is refused, because it belongs to another cluster, ${id}`,
      next: "carillon doctor",
    };
  });
}

function configurationGroupOf(
  sources: StatusSources,
  shared: Pick<GroupSources, "names" | "survivals">,
): Pick<ClusterStatus, "configurationGroup"> {
  const { topology: { meta }, wholeView } = sources;
  const seen = wholeView?.groups.find(({ group }) => group === meta?.id);
  if (meta === undefined || seen === undefined) return {};
  const lag = wholeView!.subscriptions.find(({ groups }) => groups.includes(meta.id))?.lag ?? 0;
  const group = { ...meta, acceptors: seen.acceptors, keys: [] };
  return { configurationGroup: groupStatus(sources, group, { ...shared, seen, lag }) };
}

function waitsOf({ topology, view, now }: StatusSources): Wait[] {
  const groupName = nameOf(topology.groups);
  const waits = new Map<string, Wait>();
  for (const { groups, blockedOn, blockedSince } of view.subscriptions) {
    if (blockedOn === 0 || now.mono - blockedSince < stalledMs) continue;
    const wait = {
      groups: groups.map(groupName),
      on: groupName(blockedOn),
      forMs: Math.round(now.mono - blockedSince),
    };
    // Streams may merge the same groups as replicas do. Only the longest of these waits is shown.
    const same = `${wait.groups} ${wait.on}`;
    if (wait.forMs > (waits.get(same)?.forMs ?? 0)) waits.set(same, wait);
  }
  return [...waits.values()];
}

interface GroupSources {
  readonly names: { readonly node: (id: number) => string; readonly group: (id: number) => string };
  readonly survivals: ReturnType<typeof survivalsNow>;
  readonly seen: GroupView | undefined;
  /** For a group that this node does not host. */
  readonly reported?: OutsideView | undefined;
  readonly lag: number;
}

function groupStatus(
  { self, now }: StatusSources,
  group: GroupSpec,
  { names, survivals, seen, reported, lag }: GroupSources,
): GroupStatus {
  const coordinator = (seen ?? reported)?.coordinator ?? 0;
  const ballot = seen?.logBallot ?? reported?.ballot ?? 0;
  return {
    id: group.id,
    name: group.name,
    shape: group.shape,
    acceptors: group.acceptors.map(names.node),
    coordinator: coordinator === 0 ? null : names.node(coordinator),
    ballot: `${ballotRound(ballot)}.${ballotNode(ballot)}`,
    decided: seen?.decided ?? 0,
    spans: group.spans.map(names.group),
    keys: group.keys,
    roles: rolesOf(self, group, seen),
    lag: lag + (seen?.behind?.entries ?? 0),
    lagMs: seen === undefined ? null : lagMsOf(group, seen, now),
    survival: survivals.get(group.id)!,
    ...seen?.leaseHolders && { leaseHolders: seen.leaseHolders.map(names.node) },
  };
}

/**
 * A major part at or above this is a timestamp in microseconds. A smaller one counts turns (merge `rr`), or the
 * group has no timestamp yet.
 */
const timeFrom = 2 ** 32;

function lagMsOf({ members }: GroupSpec, { frontier, behind }: GroupView, now: Now): number | null {
  // The only member of a group cannot lag.
  if (members.length === 1) return 0;
  return frontier.major < timeFrom
    ? null
    : Math.round(Math.max(behind?.ms ?? 0, (now.wall - frontier.major) / 1_000));
}

function rolesOf(self: NodeId, group: GroupSpec, seen: GroupView | undefined): string[] {
  const roles: string[] = [];
  if (group.acceptors.includes(self)) roles.push("acceptor");
  if (group.learners.includes(self)) roles.push("learner");
  if (group.proposers.includes(self)) roles.push("proposer");
  if (seen !== undefined && seen.coordinates !== 0) roles.push("coordinator");
  return roles;
}

/** A node that may have lost its promises does not vote until it has recovered them from its peers. */
function withoutVote(sources: NotReadySources): NotReadyReason[] {
  const { self, topology, view } = sources;
  const toStart = view.groups.find(({ nodesToStart }) => nodesToStart)?.nodesToStart;
  return topology.groups
    .filter(({ id, acceptors }) =>
      acceptors.includes(self) &&
      view.groups.some(({ group, voting, recovering }) => group === id && !voting && recovering.length === 0)
    )
    .filter((group) => ownGroups(sources).includes(group) || isRegainingVote(sources, group.id))
    .map(({ id, name }) =>
      toStart !== undefined
        ? { kind: "unconfirmed", subject: name, text: `group ${name} waits, because ${toStart}` }
        : view.groups.some(({ group, isUnconfirmed }) => group === id && isUnconfirmed)
        ? {
          kind: "unconfirmed",
          subject: name,
          text:
            `group ${name} waits, because ${unconfirmedReason} whether it is new or has lost its data; start all acceptors, also those of other groups`,
        }
        : {
          kind: "regaining-vote",
          subject: name,
          text:
            `group ${name} does not count this node's votes until it has recovered its promises from the other acceptors`,
        }
    );
}

/** Reports groups in which so many acceptors have lost their promises that an operator must intervene. */
function lostPromises(sources: NotReadySources): NotReadyReason[] {
  const { self, topology, view, durability } = sources;
  const nodeName = nameOf(topology.nodes);
  return topology.groups.flatMap(({ id, name, acceptors, q1 }) => {
    const recovering = view.groups.find(({ group }) => group === id)?.recovering ?? [];
    if (recovering.length === 0) return [];
    if (!recovering.includes(self) && !ownGroups(sources).some((group) => group.id === id)) return [];
    const missing = q1 - (acceptors.length - recovering.length);
    const help = durability === "memory"
      ? "stop all its nodes, then start them; the group restarts empty"
      : `restore ${
        recovering.length === 1
          ? "the data directory on which it last voted"
          : `the data directory of ${missing === 1 ? "one" : missing} of them`
      }, or run: carillon recover`;
    const who = `${recovering.map(nodeName).join(", ")} ${
      recovering.length === 1 ? "has lost its" : "have lost their"
    } promises`;
    return [
      {
        kind: "lost-promises",
        subject: name,
        text:
          `group ${name} cannot continue: ${who}, and too few acceptors remain to elect a coordinator; ${help}`,
        ...durability !== "memory" && { next: "carillon recover" },
      },
    ];
  });
}

/** Once a node has been ready, other replicas serve the groups of other regions while it catches up with them. */
function awaitedGroups(sources: NotReadySources): readonly GroupSpec[] {
  return sources.wasReady ? ownGroups(sources) : sources.topology.groups;
}

/** Until the log is replayed, this node would serve local reads from an old state. */
function replaying(sources: NotReadySources): NotReadyReason[] {
  const { view } = sources;
  return awaitedGroups(sources).flatMap(({ id, name }) => {
    const { toReplay = 0 } = view.groups.find(({ group }) => group === id) ?? {};
    return toReplay === 0 ? [] : [{
      kind: "replaying",
      subject: name,
      text: `group ${name}: ${toReplay} log entries remain to be replayed`,
    }];
  });
}

/** Reports a log that has diverged from that of peers. A node that agrees with a quorum stays ready. */
function divergence(sources: NotReadySources): NotReadyReason[] {
  const { self, topology, view } = sources;
  const nodeName = nameOf(topology.nodes);
  return topology.groups.flatMap(({ id, name, acceptors, learners, q2 }) => {
    const { divergent = [], isDiverged = false } = view.groups.find(({ group }) => group === id) ?? {};
    const silent = view.peers.filter(({ suspected }) => suspected).map(({ node }) => node);
    const agreeing = acceptors.filter((node) =>
      node === self || !divergent.includes(node) && !silent.includes(node)
    );
    const withoutReplica = acceptors.filter((node) => !learners.includes(node));
    const opposed = (nodes: readonly NodeId[]): number =>
      nodes.filter((node) => divergent.includes(node)).length;
    // See core/group/replicas.ts.
    const isUnserved = learners.length > 0 && withoutReplica.length >= q2 &&
      (withoutReplica.includes(self)
        ? opposed(learners) === learners.length
        : opposed(learners) === 0 && opposed(withoutReplica) >= q2);
    if (divergent.length === 0 || !isDiverged && !isUnserved && agreeing.length >= q2) return [];
    if (!isDiverged && !acceptors.includes(self) && !ownGroups(sources).some((group) => group.id === id)) {
      return [];
    }
    const others = `group ${name}: ${divergent.map(nodeName).join(" and ")} ${
      divergent.length === 1 ? "has" : "have"
    } diverged from this node`;
    const reason = (
      rest: string,
    ): NotReadyReason[] => [{ kind: "diverged", subject: name, text: others + rest }];
    if (isDiverged) {
      const why = isUnserved && withoutReplica.includes(self)
        ? "no replica has its history"
        : "they are a quorum";
      return reason(`; ${why}, so this node rolls back and resumes from their checkpoint`);
    }
    if (!isUnserved) {
      return reason(
        ", and neither side is a quorum: start the other nodes, and the group continues with the majority's history",
      );
    }
    const names = withoutReplica.map(nodeName);
    return reason(
      ", and no reachable replica has the acceptors' history: start the replicas that are down, or remove them if they are lost. " +
        "Only if that does not help, give up the acceptors' writes since the histories parted: " +
        `stop ${names.join(", ")} for good, and run at a replica: carillon ${recoverCommand(names, [])}`,
    );
  });
}

/** Finds the name of a node or group by its id. An unknown id is shown as a number. */
export function nameOf(
  things: readonly { readonly id: number; readonly name: string }[],
): (id: number) => string {
  let names = known.get(things);
  if (names === undefined) known.set(things, names = new Map(things.map(({ id, name }) => [id, name])));
  return (id) => names.get(id) ?? String(id);
}

/** A cache, because there may be thousands of groups and lookups are frequent. Topologies are immutable. */
const known = new WeakMap<object, ReadonlyMap<number, string>>();
