/** Findings about layouts that defeat their purpose: slow writes without a gain, and policies that cannot hold. */
import type { ClusterStatus } from "../../../services/api.ts";
import type { ClusterConfig, GroupConfig, RegionConfig } from "../../admin/api.ts";
import { quoted } from "../../cluster/document/refusals.ts";
import { isPlaced, shardNames } from "../../cluster/regions/owner.ts";
import { planRoles } from "../../cluster/regions/plan.ts";
import { regionsToSurvive } from "../../cluster/document/policy.ts";
import { layoutOf } from "../../cluster/regions/view.ts";
import { type Finding, fine, warning } from "./findings.ts";

/** With two in each of the nearest regions, this many outlast any one region. */
const acceptorsNeeded = 5;

export function regionFindings(cluster: ClusterConfig, status: Pick<ClusterStatus, "groups">): Finding[] {
  const { regions = [], groups } = cluster;
  const added = regions.filter(({ policy }) => policy !== null);
  const manual = groups.filter(({ name }) => !isPlaced(cluster, name));
  const findings = [
    ...added.flatMap((region) => [...ofPolicy(cluster, region), ...ofCoordinator(cluster, region, status)]),
    ...ofGlobal(cluster),
    ...groups.flatMap((group) => ofLeases(group, status)),
    ...manual.flatMap((group) => ofManual(cluster, group)),
    ...added.length === 0 ? [] : regions.flatMap((region) => ofUnused(cluster, region)),
  ];
  if (findings.length > 0 || added.length === 0) return findings;
  return [
    fine("regions", `${added.length === 1 ? "one is" : `all ${added.length} are`} placed as the policy says`),
  ];
}

/** One warning for each way in which a policy does not hold. */
export function unmetPolicies(cluster: ClusterConfig): Finding[] {
  const added = (cluster.regions ?? []).filter(({ policy }) => policy !== null);
  return [...added.flatMap((region) => ofPolicy(cluster, region)), ...ofGlobal(cluster)];
}

function ofGlobal(cluster: ClusterConfig): Finding[] {
  const { global } = cluster;
  if (global === undefined || global.state === "leaving" || global.survives.region) return [];
  const places = new Set(membersOf(cluster).map(({ region }) => region));
  return [warning(
    "global data",
    `would not survive the loss of every region: that needs acceptors in ${regionsToSurvive} regions. It is stored in ${
      global.storedIn.join(", ")
    }`,
    places.size < regionsToSurvive
      ? "add nodes in another region, and it spreads automatically: carillon nodes invite --help"
      : "start or undrain the nodes of the other regions: carillon nodes ls",
  )];
}

function ofPolicy(cluster: ClusterConfig, { name, policy, survives, storedIn }: RegionConfig): Finding[] {
  const { group, survive, replicas, state } = policy!;
  if (state === "leaving") return [];
  const what = `region ${name}`;
  const members = membersOf(cluster);
  const home = members.filter(({ region }) => region === name).length;
  const places = new Set(members.map(({ region }) => region));
  if (home === 0) {
    return [warning(
      what,
      `has no nodes, so its group ${group} runs in ${storedIn.join(", ")}`,
      `invite nodes to it, or give its group to another region: carillon regions add REGION --group ${group}`,
    )];
  }
  const findings: Finding[] = [];
  if (survive === "region" && !survives!.region) {
    findings.push(warning(
      what,
      `is set to survive the loss of a region, but would not: that needs acceptors in ${regionsToSurvive} regions. ` +
        (storedIn.length > 1
          ? `It keeps copies in ${storedIn.join(", ")}, from which carillon recover can continue`
          : `It is stored only in ${storedIn[0]}`),
      places.size < regionsToSurvive
        ? `add nodes in another region, or accept it: carillon regions set ${quoted(name)} --survive node`
        : "start or undrain the nodes of the other regions: carillon nodes ls",
    ));
  } else if (survives!.nodes === 0 && cluster.nodes.length > 1) {
    findings.push(warning(
      what,
      `is set to survive the loss of a node, but would not: that needs 3 acceptors in ${name}`,
      home >= 3
        ? "start or undrain its nodes: carillon nodes ls"
        : places.size >= regionsToSurvive
        ? `invite more nodes to it, or let other regions vote: carillon regions set ${
          quoted(name)
        } --survive region`
        : "invite more nodes to it: carillon nodes invite --help",
    ));
  }
  const empty = typeof replicas === "string" ? [] : replicas.filter((region) => !places.has(region));
  if (empty.length === 0) return findings;
  const left = [replicas].flat().filter((region) => places.has(region)).map(quoted).join() || "home";
  return [
    ...findings,
    warning(
      what,
      `is set to have replicas in ${empty.join(", ")}, where there are no nodes`,
      `carillon regions set ${quoted(name)} --replicas ${left}`,
    ),
  ];
}

function ofCoordinator(
  { nodes }: ClusterConfig,
  region: RegionConfig,
  { groups }: Pick<ClusterStatus, "groups">,
): Finding[] {
  const { name } = region;
  const own = groups.filter((group) => shardNames(region).includes(group.name));
  const away = nodes.find((node) =>
    node.region !== name && own.some(({ coordinator }) => coordinator === node.name)
  );
  if (away === undefined || nodes.every(({ region }) => region !== name)) return [];
  return [warning(
    `region ${name}`,
    `is coordinated by ${away.name}, so its writes travel to ${away.region} first`,
    `it returns automatically once an acceptor in ${name} is up, caught up and not drained: carillon nodes ls`,
  )];
}

/** Only a replica of the group knows who holds its leases. */
function ofLeases(
  { name, leaseHolders = [] }: GroupConfig,
  { groups }: Pick<ClusterStatus, "groups">,
): Finding[] {
  const seen = groups.find((group) => group.name === name);
  const lacking = leaseHolders.filter((node) => !seen?.leaseHolders?.includes(node));
  if (lacking.length === 0 || !seen?.roles.includes("learner")) return [];
  return [warning(
    `group ${name}`,
    `has no read lease on ${lacking.join(", ")}, so linearizable reads there ask a quorum`,
    "a node gets its lease within a minute once it is up, caught up in all its groups and has disk space: carillon status",
  )];
}

function ofManual(cluster: ClusterConfig, group: GroupConfig): Finding[] {
  const { name, acceptors, spans } = group;
  const { home, write, survives } = layoutOf(cluster, group);
  const isLarge = acceptors.length > acceptorsNeeded;
  if (write.region === home || spans.length > 0 || survives.region && !isLarge) return [];
  const members = membersOf(cluster);
  const survive = new Set(members.map(({ region }) => region)).size < regionsToSurvive ? "node" : "region";
  const ids = acceptors.flatMap((one) => members.find((node) => node.name === one)?.id ?? []);
  const better = planRoles({ name: home, survive, replicas: "home" }, {
    nodes: members,
    declared: [],
    current: { acceptors: ids, learners: [] },
  }).acceptors.map((id) => members.find((node) => node.id === id)!.name);
  const canAdd = cluster.merge === "ts" &&
    cluster.regions?.some((one) => one.name === home && one.policy === null);
  const waits = `every write waits for ${write.region}${
    write.roundTripMs === null ? "" : ` (about ${write.roundTripMs} ms)`
  }`;
  // Fewer than three acceptors have a finding of their own.
  if (better.length < 3) return [];
  return [warning(
    `group ${name}`,
    survives.region
      ? `has ${acceptors.length} acceptors across regions: ${waits}, and ${better.length} would survive a region as well`
      : `has acceptors across regions: ${waits}, and yet it would not survive the loss of every region`,
    canAdd
      ? `give each region a group of its own, starting with: carillon regions add ${
        quoted(home)
      } --group ${name} --survive ${survive}`
      : `carillon groups set ${name} --acceptors ${better.join()}`,
  )];
}

/** A region that only votes or stores for others has a purpose. */
function ofUnused(cluster: ClusterConfig, { name, groups }: RegionConfig): Finding[] {
  const isUsed = groups.length > 0 ||
    cluster.regions!.some(({ policy, storedIn }) => policy && storedIn.includes(name));
  if (isUsed || membersOf(cluster).every(({ region }) => region !== name)) return [];
  return [warning(
    `region ${name}`,
    "has nodes but no group, so all of its writes travel to other regions",
    `carillon regions add ${quoted(name)}`,
  )];
}

function membersOf({ nodes }: ClusterConfig): ClusterConfig["nodes"] {
  return nodes.filter(({ state }) => state === "member" || state === "drained");
}
