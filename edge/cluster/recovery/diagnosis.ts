/**
 * Works out what a cluster has lost, from the reports of the nodes that can be reached. Nodes and commands run the same
 * functions, and differ only in the reports that they have (docs/design/recovery.md#one-diagnosis).
 */
import type { ClusterConfig, GroupConfig } from "../document/config_view.ts";
import { quoted } from "../document/refusals.ts";
import {
  coordinatorAt,
  downNodes,
  type Evidence,
  groupsOf,
  lacksQuorum,
  lossIn,
  type NodeReport,
  ofOneCluster,
  planOf,
} from "./evidence.ts";
import { objectionTo } from "./objections.ts";
import { recoverCommand, type Uncopied, uncopiedGroups } from "./recovery.ts";

/** The rows of the manual's table, in its order. The first that applies is the diagnosis. */
export const lossKinds = [
  "no-response",
  "removed-node",
  "other-cluster",
  "other-release",
  "no-data",
  "contested-recovery",
  "partition",
  "unfinished-recovery",
  "lost-group",
  "lost-quorum",
  "no-coordinator",
  "damaged",
  "lost-minority",
  "unrestored",
  "none",
] as const;
export type LossKind = (typeof lossKinds)[number];

/** What to do first, where the next step is not a command. */
export const firstSteps: Partial<Record<LossKind, string>> = {
  "no-response":
    "If other nodes may be running, name one with --url. If all are down, start their machines, which loses nothing",
  "removed-node": "Keep this node's data directory, and ask a current member with --url",
  "other-cluster":
    "Delete nothing: those nodes may have the last copy. Check the volumes and cluster.id of all nodes",
  "other-release": "Those nodes still have their data, so upgrade them",
  "no-data":
    "Mount the volumes, and start the other nodes. The empty nodes' file must list those that have data",
  "contested-recovery":
    `Either side may have acknowledged writes. "carillon recover --abandon" sets the survivor's aside, ` +
    "and finishing the recovery loses the others'",
  partition: "Repair the network",
};

export const lossTable: string = "docs/operating/disaster-recovery.md#decide-what-is-lost";

export interface Diagnosis {
  readonly kind: LossKind;
  readonly text: string;
  readonly nodes: readonly string[];
  readonly groups: readonly string[];
  readonly next?: string;
}

/** A finding of the check of the whole cluster. */
interface Damage {
  readonly group: string;
  readonly message: string;
  readonly command: string;
}

const namesMax = 9;
const doctor = "carillon doctor";

export const noResponse: Diagnosis = {
  kind: "no-response",
  text: "no node has responded",
  nodes: [],
  groups: [],
};

export function diagnose(evidence: Evidence, damage: readonly Damage[] = []): Diagnosis {
  const outages = outagesOf(evidence);
  return removedNode(evidence) ??
    refusedNodes(evidence) ??
    noData(evidence) ??
    twoHistories(evidence) ??
    stoppedSurvivor(evidence) ??
    partition(evidence, outages) ??
    openRecovery(evidence) ??
    lostData(evidence) ??
    noCoordinator(evidence) ??
    damaged(damage) ??
    lostMinority(evidence) ??
    unrestored(evidence.config) ??
    { kind: "none", text: "all nodes are up, and every group has a quorum", nodes: [], groups: [] };
}

/** Each partition or loss, with all the groups that it stops. An election is neither. */
export function outagesOf(evidence: Evidence): readonly Diagnosis[] {
  const { config, missing: { emptied } } = evidence;
  const reports = ofOneCluster(evidence.reports);
  const down = downNodes(evidence);
  const uncopied = uncopiedGroups(config, [...down, ...emptied?.nodes ?? []], emptied);
  const found = new Map<string, Diagnosis>();
  for (const group of groupsOf(config)) {
    const affected = reports.filter((report) => coordinatorAt(report, group) === null);
    if (affected.length === 0) continue;
    const lost = uncopied.find(({ id }) => id === group.id);
    const cause = (lost === undefined ? partitionOf(group, affected, down, evidence) : null) ??
      (reports.some((report) => coordinatorAt(report, group)) ? null : lossOf(group, lost, down, evidence));
    if (cause === null) continue;
    const known = found.get(cause.text);
    // The remedy for a group without a copy also recovers the others.
    const worst = lost === undefined ? known ?? cause : cause;
    found.set(cause.text, { ...worst, groups: [...known?.groups ?? [], group.name] });
  }
  return [...found.values()];
}

/** The groups that were given up, and still lack their data. 0.2.0 recorded neither the time nor a restore. */
export function unrestoredGroups({ groups, lostGroups = [] }: ClusterConfig): readonly GroupConfig[] {
  return groups.filter(({ name, restoring }) => {
    const last = lostGroups.findLast((lost) => lost.name === name);
    return restoring !== undefined || last?.untilMs !== undefined && last.isRestored !== true;
  });
}

export function restoreCommand(group: string, backup: string): string {
  return `carillon backup restore ${quoted(backup)} --group ${quoted(group)} --existing keep`;
}

export function listOf(names: readonly string[]): string {
  const rest = names.length - namesMax;
  return names.slice(0, namesMax).join(", ") + (rest > 0 ? ` and ${rest} more` : "");
}

/** The asked node's configuration is outdated, so the real cluster seems lost or cut off. */
function removedNode({ reports: [own] }: Evidence): Diagnosis | null {
  if (!own?.isRemoved) return null;
  const hasQuorum = own.groups.some(({ coordinator }) => coordinator !== null);
  const warning = hasQuorum
    ? ", but its side still has a quorum, and may have the only copy of acknowledged writes"
    : "";
  return {
    kind: "removed-node",
    text: `the cluster has removed ${own.node}${warning}`,
    nodes: [own.node],
    groups: [],
  };
}

/** A refused node seems lost, but may have the data. */
function refusedNodes({ reports }: Evidence): Diagnosis | null {
  const own = ofOneCluster(reports);
  const foreign = new Set([
    ...own.flatMap(({ ofOtherCluster }) => ofOtherCluster),
    ...reports.filter((report) => !own.includes(report)).map(({ node }) => node),
  ]);
  const [kind, what, nodes] = foreign.size > 0
    ? ["other-cluster", "cluster", [...foreign]] as const
    : ["other-release", "release", [
      ...new Set(own.flatMap(({ ofOtherRelease }) => ofOtherRelease)),
    ]] as const;
  if (nodes.length === 0) return null;
  return {
    kind,
    text: `nodes of another ${what} are refused: ${listOf(nodes)}`,
    nodes,
    groups: [],
    next: doctor,
  };
}

/** An empty node refuses a survivor that its file does not list, which looks like a partition. */
function noData(evidence: Evidence): Diagnosis | null {
  const { config, reports, missing: { forced = [], contested = [] } } = evidence;
  const holders = reports.filter(({ hasLog }) => hasLog).map(({ node }) => node);
  const nodes = reports.filter(({ isEmpty, reaches }) =>
    isEmpty && !reaches.some((name) => holders.includes(name))
  ).map(({ node }) => node);
  if (nodes.length === 0) return null;
  const others = reports.filter(({ hasLog }) => hasLog);
  // Beside nodes with data, this applies only if a group has stopped, and nothing else is amiss among those.
  const isOnlyCause = forced.length + contested.length === 0 &&
    others.every(({ reaches }) => holders.every((name) => reaches.includes(name))) &&
    groupsOf(config).some((group) =>
      lacksQuorum(group, nodes) && others.every((report) => !coordinatorAt(report, group))
    );
  if (holders.length > 0 && !isOnlyCause) return null;
  const text = `${listOf(nodes)} started without data, and ${
    holders.length === 0
      ? "no reachable node has any"
      : `cannot connect to the nodes that have it: ${listOf(holders)}`
  }`;
  return { kind: "no-data", text, nodes, groups: [], next: "carillon status" };
}

/** Both sides of a partition serve a group, one of them by force. Either choice loses writes, so neither is the next command. */
export function twoHistories(evidence: Evidence): Diagnosis | null {
  const { config } = evidence;
  const reports = ofOneCluster(evidence.reports);
  const beyond = ({ reaches }: NodeReport): string[] =>
    config.nodes.filter(({ name, state }) => state !== "invited" && !reaches.includes(name)).map(({ name }) =>
      name
    );
  const splits = groupsOf(config).flatMap((group) => {
    const serving = reports.filter((report) => report.reaches.includes(coordinatorAt(report, group) ?? ""));
    const survivor = serving.find((report) =>
      coordinatorAt(report, group) === report.node && lacksQuorum(group, beyond(report))
    );
    const other = survivor &&
      serving.find((report) => !survivor.reaches.includes(coordinatorAt(report, group)!));
    return survivor && other ? { name: group.name, survivor, other: coordinatorAt(other, group)! } : [];
  });
  if (splits.length === 0) return null;
  const { survivor, other } = splits[0]!;
  const groups = splits.map(({ name }) => name);
  const text =
    `an unfinished recovery has continued ${
      listOf(groups)
    } at ${survivor.node}, but ${other} is serving too, ` +
    `and one side's writes will be lost. To keep those of ${other}, run "carillon recover --abandon" there. ` +
    `Only to give them up, run "carillon ${recoverCommand(beyond(survivor), [])}" at ${survivor.node}`;
  return { kind: "contested-recovery", text, nodes: [survivor.node], groups };
}

function stoppedSurvivor({ missing: { contested = [] } }: Evidence): Diagnosis | null {
  if (contested.length === 0) return null;
  const text = `an unfinished recovery has chosen ${listOf(contested)}, but the other nodes have continued`;
  return {
    kind: "contested-recovery",
    text,
    nodes: contested,
    groups: [],
  };
}

function partition(evidence: Evidence, outages: readonly Diagnosis[]): Diagnosis | null {
  const plan = planOf(evidence);
  // Lost nodes that have returned are no reason to leave a recovery unfinished.
  if (plan === null && evidence.missing.forced?.length) return null;
  const objection = plan === null ? unreachedNodes(evidence) : objectionTo(plan.lose, evidence);
  return outages.find(({ kind }) => kind === "partition") ??
    (objection &&
      { kind: "partition", text: objection.text, nodes: objection.nodes, groups: [], next: doctor });
}

/** Running nodes that the asked one cannot reach, even if no group has stopped. */
function unreachedNodes(
  { reports, missing: { silent } }: Evidence,
): Pick<Diagnosis, "text" | "nodes"> | null {
  const nodes = reports.map(({ node }) => node).filter((node) => silent.includes(node));
  if (nodes.length === 0) return null;
  return { nodes, text: `running nodes are partitioned: ${reports[0]!.node} cannot reach ${listOf(nodes)}` };
}

function openRecovery(evidence: Evidence): Diagnosis | null {
  const { config, missing: { forced = [], silent } } = evidence;
  if (forced.length === 0) return null;
  const voters = groupsOf(config).flatMap(({ name, acceptors }) => forced.includes(name) ? acceptors : []);
  const { lose, giveUp } = planOf(evidence) ??
    { lose: silent.filter((name) => voters.includes(name)), giveUp: [] };
  return {
    kind: "unfinished-recovery",
    text: `the recovery of ${listOf(forced)} is not finished`,
    nodes: lose,
    groups: forced,
    next: `carillon ${lose.length === 0 ? "recover --repair" : recoverCommand(lose, giveUp)}`,
  };
}

function lostData(evidence: Evidence): Diagnosis | null {
  const plan = planOf(evidence);
  if (plan === null) return null;
  const { needed, lose, giveUp, uncopied } = plan;
  const groups = groupsOf(evidence.config).filter((group) =>
    lossIn(evidence, group) !== undefined || uncopied.some(({ id }) => id === group.id)
  );
  return {
    kind: uncopied.length > 0 ? "lost-group" : "lost-quorum",
    text: `${absenceOf(needed, evidence)}, which stops ${groups.length === 1 ? "group" : "groups"} ${
      listOf(groups.map(({ name }) => name))
    }`,
    nodes: lose,
    groups: groups.map(({ name }) => name),
    next: `carillon ${recoverCommand(lose, giveUp)}`,
  };
}

/** The groups of the asked node that have no coordinator. It takes a moment to detect a loss. */
export function noCoordinator({ config, reports: [own] }: Evidence): Diagnosis | null {
  const groups = config.groups.filter((group) =>
    own !== undefined && group.ring.includes(own.node) && coordinatorAt(own, group) === null
  ).map(({ name }) => name);
  if (groups.length === 0) return null;
  const text = `group ${groups[0]} has no coordinator, but none of its acceptors is known to be lost yet`;
  return { kind: "no-coordinator", text, nodes: [], groups, next: doctor };
}

function damaged(damage: readonly Damage[]): Diagnosis | null {
  if (damage.length === 0) return null;
  const groups = [...new Set(damage.map(({ group }) => group))];
  return { kind: "damaged", text: damage[0]!.message, nodes: [], groups, next: damage[0]!.command };
}

function lostMinority(evidence: Evidence): Diagnosis | null {
  const { config, missing: { silent } } = evidence;
  const nodes = downNodes(evidence).filter((name) => silent.includes(name));
  if (nodes.length === 0) return null;
  const groups = groupsOf(config).filter(({ acceptors }) => acceptors.some((name) => nodes.includes(name)));
  const text = `${named(config, nodes)} cannot be reached, but every group has a quorum`;
  return { kind: "lost-minority", text, nodes, groups: groups.map(({ name }) => name), next: doctor };
}

function unrestored(config: ClusterConfig): Diagnosis | null {
  const waiting = unrestoredGroups(config);
  const [first] = waiting;
  if (first === undefined && config.restoring === undefined) return null;
  const groups = waiting.map(({ name }) => name);
  const text = `the data of ${listOf(groups) || "the cluster"} has yet to be restored`;
  const next = first?.restoring === undefined ? doctor : restoreCommand(first.name, first.restoring);
  return { kind: "unrestored", text, nodes: [], groups, next };
}

/** Enough acceptors are running, so nothing is lost, and a recovery would do harm. */
function partitionOf(
  group: GroupConfig,
  affected: readonly NodeReport[],
  down: readonly string[],
  { config: { nodes }, reports }: Evidence,
): Diagnosis | null {
  if (lacksQuorum(group, down)) return null;
  const running = group.acceptors.filter((name) => !down.includes(name));
  const cutOff = affected.find(({ reaches }) => running.some((name) => !reaches.includes(name)));
  if (cutOff === undefined) return null;
  const far = nodes.map(({ name }) => name).filter((name) =>
    !cutOff.reaches.includes(name) && !down.includes(name)
  );
  // In a partial partition, some of the nodes that it reaches also reach the others.
  const near = cutOff.reaches.filter((name) =>
    !reports.some(({ node, reaches }) => node === name && far.some((one) => reaches.includes(one)))
  );
  // Both sides of a partition give the same text.
  const sides = [near, far].sort((a, b) => a.length - b.length || a[0]!.localeCompare(b[0]!));
  return {
    kind: "partition",
    text: `running nodes are partitioned: ${sides.map(listOf).join(" cannot reach ")}`,
    nodes: sides[0]!,
    groups: [group.name],
    next: doctor,
  };
}

function lossOf(
  group: GroupConfig,
  lost: Uncopied | undefined,
  down: readonly string[],
  evidence: Evidence,
): Diagnosis | null {
  const { emptied } = evidence.missing;
  const needed = lost?.holders ?? group.acceptors;
  const away = needed.filter((node) => down.includes(node));
  const wiped = needed.filter((node) => emptied?.nodes.includes(node));
  const isStopped = lost !== undefined || lacksQuorum(group, away) || lossIn(evidence, group) !== undefined;
  if (!isStopped || away.length + wiped.length === 0) return null;
  const text = absenceOf([...away, ...wiped], evidence);
  const kind = lost === undefined ? "lost-quorum" : "lost-group";
  return { kind, text, nodes: [...away, ...wiped], groups: [group.name] };
}

function absenceOf(nodes: readonly string[], { config, missing: { emptied } }: Evidence): string {
  const wiped = nodes.filter((node) => emptied?.nodes.includes(node));
  const away = nodes.filter((node) => !wiped.includes(node));
  return [
    ...away.length > 0 ? [`${named(config, away)} cannot be reached`] : [],
    ...wiped.length > 0 ? [`${named(config, wiped)} restarted without data`] : [],
  ].join(" and ");
}

function named({ regions }: ClusterConfig, nodes: readonly string[]): string {
  const region = regions?.find((one) => one.nodes.toSorted().join() === nodes.toSorted().join());
  return region === undefined ? listOf(nodes) : `region ${region.name} (${listOf(nodes)})`;
}
