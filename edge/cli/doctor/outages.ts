/** The causes of an outage, which `doctor` shows before their symptoms. */
import { CarillonError, restated } from "../../../core/errors.ts";
import type { ClusterStatus } from "../../../services/api.ts";
import type { ClusterConfig, GroupConfig, RecoveryStatus } from "../../admin/api.ts";
import { type Uncopied, uncopiedGroups } from "../../cluster/recovery/recovery.ts";
import { regionOfGroup } from "../../cluster/regions/owner.ts";
import { shellWord } from "../../util/escape.ts";
import { type Finding, wrong } from "./findings.ts";

export interface Evidence {
  readonly cluster: ClusterConfig;
  /** Of the nodes that have responded. */
  readonly statuses: readonly ClusterStatus[];
  /** Null if the node could not tell. */
  readonly recovery: RecoveryStatus | null;
  /** Appended to commands, so that they reach the same cluster. */
  readonly urlFlag: string;
}

type Cause = Pick<Finding, "text"> & { readonly remedy: string };

const namesMax = 9;
/** The subjects whose errors make nodes unready or unreachable, the most fundamental first. */
const causes: readonly string[] = [
  "release",
  "outage",
  "restore",
  "disk",
  "memory",
  "tls",
  "state",
  "issuer",
];

/** The other findings keep their order. */
export function causesFirst(findings: readonly Finding[]): Finding[] {
  const first = causes.flatMap((cause) =>
    findings.filter(({ level, what }) => level === "wrong" && what.split(" ")[0] === cause)
  );
  return [...first, ...findings.filter((finding) => !first.includes(finding))];
}

/** For a terminal, where a finding for each broken link would scroll an outage or a stopped node out of sight. */
export function withLinksFolded(findings: readonly Finding[]): readonly Finding[] {
  const links = findings.filter(({ what }) => what.startsWith("link "));
  const has = (cause: string): boolean =>
    findings.some(({ level, what }) => level === "wrong" && what.split(" ")[0] === cause);
  if (links.length <= (has("outage") ? 1 : has("node") ? 3 : Infinity)) return findings;
  const summary = wrong("links", `${links.length} have no connection`, "--json lists them");
  return findings.flatMap((one) => one === links[0] ? summary : links.includes(one) ? [] : one);
}

/** The names of the groups for which a node knows no coordinator. */
export function unavailableAt({ groups, configurationGroup }: ClusterStatus): string[] {
  return groups.concat(configurationGroup ?? []).filter(({ coordinator }) => coordinator === null)
    .map(({ name }) => name);
}

/** One finding for each cause, with all the groups that it stops. An election has none. */
export function outageFindings(evidence: Evidence): Finding[] {
  const { cluster, statuses, recovery } = evidence;
  // A node that is refused for its release seems lost, and has a finding of its own.
  if (statuses.some(({ nodes }) => nodes.some(({ refusal }) => refusal !== undefined))) return [];
  const running = new Set(statuses.flatMap(reachedBy));
  const down = cluster.nodes.map(({ name }) => name).filter((name) => !running.has(name));
  const uncopied = uncopiedGroups(cluster, [...down, ...recovery?.emptied?.nodes ?? []], recovery?.emptied);
  const unavailable = statuses.map((status) => new Set(unavailableAt(status)));
  const found = new Map<string, Cause & { readonly groups: readonly string[] }>();
  for (const group of cluster.groups.concat(cluster.configurationGroup ?? [])) {
    const affected = statuses.filter((_, index) => unavailable[index]!.has(group.name));
    if (affected.length === 0) continue;
    const lost = uncopied.find(({ id }) => id === group.id);
    const cause = (lost === undefined ? partitionOf(group, affected, down) : null) ??
      (affected.length === statuses.length ? lossOf(group, lost, down, evidence) : null);
    if (cause === null) continue;
    const known = found.get(cause.text);
    // The remedy for a group without a copy also recovers the others.
    const { remedy } = lost === undefined ? known ?? cause : cause;
    found.set(cause.text, { ...cause, remedy, groups: [...known?.groups ?? [], group.name] });
  }
  return Array.from(found.values(), ({ text, remedy, groups }) => {
    const effect = groups.join() === cluster.configurationGroup?.name
      ? "the configuration, credentials and the list of logs cannot be changed"
      : `requests for ${groups.length === 1 ? "group" : "groups"} ${listOf(groups)} fail`;
    return wrong("outage", `${text}, so ${effect}`, remedy);
  });
}

/** Enough acceptors are running, so nothing is lost, and a recovery would do harm. */
function partitionOf(
  { acceptors, q1, q2 }: GroupConfig,
  affected: readonly ClusterStatus[],
  down: readonly string[],
): Cause | null {
  const running = acceptors.filter((name) => !down.includes(name));
  if (running.length < Math.max(q1, q2)) return null;
  const cutOff = affected.filter((status) => running.some((name) => !reachedBy(status).includes(name)));
  if (cutOff.length === 0) return null;
  const near = reachedBy(cutOff[0]!);
  const far = cutOff[0]!.nodes.map(({ name }) => name)
    .filter((name) => !near.includes(name) && !down.includes(name));
  // Both sides of a partition give the same text.
  const sides = [near, far].sort((a, b) => a.length - b.length || a[0]!.localeCompare(b[0]!)).map(listOf);
  const { http } = cutOff[0]!.nodes.find(({ name }) => name === cutOff[0]!.node)!;
  return {
    text: `running nodes are partitioned: ${sides.join(" cannot reach ")}`,
    remedy: "do not recover or restore; check the network, the firewall and the node keys: carillon links" +
      (http === "" ? "" : ` --url ${shellWord(http)}`),
  };
}

function lossOf(
  { name, acceptors, q1, q2 }: GroupConfig,
  lost: Uncopied | undefined,
  down: readonly string[],
  { cluster, recovery, urlFlag }: Evidence,
): Cause | null {
  const needed = lost?.holders ?? acceptors;
  const away = needed.filter((node) => down.includes(node));
  const wiped = needed.filter((node) => recovery?.emptied?.nodes.includes(node));
  const lacksQuorum = lost !== undefined || acceptors.length - away.length < Math.max(q1, q2) ||
    recovery?.losses.some(({ group }) => (group || cluster.configurationGroup?.name) === name);
  if (!lacksQuorum || away.length + wiped.length === 0) return null;
  const named = (nodes: readonly string[]): string => {
    const region = cluster.regions?.find((one) => one.nodes.toSorted().join() === nodes.toSorted().join());
    return region === undefined ? listOf(nodes) : `region ${region.name} (${listOf(nodes)})`;
  };
  const text = [
    ...away.length > 0 ? [`${named(away)} cannot be reached`] : [],
    ...wiped.length > 0 ? [`${named(wiped)} restarted without data`] : [],
  ].join(" and ");
  const first = away.length > 0
    ? "start or reconnect the machines, which loses nothing"
    : "put the data directories back, which loses nothing";
  const region = lost && regionOfGroup(cluster, name);
  const command = region ? `rollout restore --region ${shellWord(region.name)}` : `recover${urlFlag}`;
  return { text, remedy: `${first}; only if the disks are permanently lost: carillon ${command}` };
}

/** Adds what to do to the error of a cluster of which no node has responded. Its code and facts stay. */
export function withOutageAdvice(error: unknown): unknown {
  if (!(error instanceof CarillonError) || !["unreachable", "timeout"].includes(error.code)) return error;
  if (error.facts["tls"] === "expired") return restated(error, `${error.message}; try: ${renewal("NODE")}`);
  if (error.facts["tls"] !== undefined) return error;
  return restated(
    error,
    `${error.message}. No node has responded. If others may be running, name one with --url. ` +
      "If all are down, start their machines, which loses nothing; try: " +
      "carillon rollout restore   (only if the disks of all nodes are permanently lost)",
  );
}

/** The same for a deployment in `directory`. `failure`: why a machine could not be checked, or null. */
export function noNodeRuns(failure: unknown, directory: string): unknown {
  const error = failure ?? new CarillonError("unreachable", "Cannot run the command: no node is running");
  if (!(error instanceof CarillonError)) return error;
  const flag = `--dir ${shellWord(directory)}`;
  const [reason, next = `carillon rollout up ${flag}`] = error.message.split("; try: ");
  return restated(
    error,
    `${reason}. If all machines are down, start them, which loses nothing. ` +
      `Only if their disks are permanently lost, run instead: carillon rollout restore ${flag}; try: ${next}`,
  );
}

/** The command for an expired certificate. */
export function renewal(node: string): string {
  return `carillon rollout renew   (without a deployment directory: carillon cert ${node})`;
}

/** Includes the node itself. */
function reachedBy({ nodes }: ClusterStatus): string[] {
  return nodes.filter(({ connected }) => connected).map(({ name }) => name);
}

function listOf(names: readonly string[]): string {
  const rest = names.length - namesMax;
  return names.slice(0, namesMax).join(", ") + (rest > 0 ? ` and ${rest} more` : "");
}
