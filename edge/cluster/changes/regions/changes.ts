/** Adds, changes and removes the policies of regions. Like all changes, these are safe to repeat. */
import type { GroupId, NodeId } from "../../../../core/ids.ts";
import { errorFrom } from "../../../../core/reasons.ts";
import { covers, normalized as merged, overlapsAny } from "../../../../core/key_ranges.ts";
import type { GroupSpec } from "../../../../core/topology.ts";
import { didYouMean } from "../../../util/suggest.ts";
import type { Change } from "../../document/change.ts";
import { type ClusterDocument, isMoving, withGroupReplaced } from "../../document/document.ts";
import { addGroup } from "../keys.ts";
import { checkLearnersMutable, learnersOf } from "../learners.ts";
import { startJob, type StartMoves } from "../move_jobs.ts";
import { prefixRange } from "../../document/prefixes.ts";
import { canVote, groupNamed, isInvited, namesOf, quote, quoted, refuse } from "../../document/refusals.ts";
import { removeGroup } from "../removal.ts";
import { planRoles, type Roles } from "../../regions/plan.ts";
import {
  defaultPolicy,
  defaultPrefix,
  globalPolicy,
  isGlobal,
  nodesPerShard,
  policyOf,
  type RegionPolicy,
  regionsToSurvive,
  type Replicas,
  shardsOf,
  withPolicyReplaced,
} from "../../document/policy.ts";
import { noRoles, placedAll, situationOf, withRoles } from "./roles.ts";
import { shardingFlags, withSharding } from "../../regions/sharding.ts";
import { adoptableGroups, type Incarnations, lastKnown, withEmptyingResumed } from "./shards.ts";
import type { NewRegion, RegionRemoval, RegionUpdate } from "../../regions/arguments.ts";
import { intoRegion } from "./targets.ts";

/** `incarnations`: the current incarnation of each reachable node. `homes`: the groups that have logs with its prefix. */
export function addRegion(
  name: string,
  given: NewRegion,
  incarnations: Incarnations,
  homes?: readonly GroupId[],
  start: StartMoves = startJob,
): Change {
  return (document, down = []) => {
    if (name === globalPolicy.name) refuse(`a region cannot be called ${quote(name)}`, "global add --help");
    const known = document.regions?.find((policy) => policy.name === name);
    if (known !== undefined) {
      checkSame(document, known, given);
      return given.prefix === undefined ? document : withPrefix(document, known, given.prefix, homes, start);
    }
    const wanted = updated({ name, ...defaultPolicy }, given, "add");
    checkHome(document, name);
    checkPolicy(document, { ...given, name, survive: wanted.survive, replicas: wanted.replicas }, "add");
    const adopted = groupToAdopt(document, name, given.group) ?? adoptableGroups(document, wanted, 0)[0];
    const grown = adopted === undefined ? withGroup(document, wanted, incarnations) : document;
    const policy = { ...wanted, group: (adopted ?? grown.groups.at(-1)!).id };
    const regions = [
      ...(document.regions ?? []).filter((one) => !shardsOf(one).includes(policy.group)),
      policy,
    ];
    const declared = { ...grown, regions };
    const sharded = withAdopted(declared, policy);
    const next = adopted === undefined && sharded === policy ? declared : withPolicy(declared, sharded, down);
    return withPrefix(next, sharded, given.prefix ?? defaultPrefix(name), homes, start);
  };
}

export function setRegion(name: string, update: RegionUpdate): Change {
  return (document, down = []) => {
    const known = policyNamed(document, name);
    const resumed = update.shards === undefined ? known : withEmptyingResumed(document, known);
    const policy = updated(resumed, update, "set");
    if (flagsOf(policy, known) === flagsOf(known, known)) {
      return resumed === known ? document : withPolicyReplaced(document, resumed);
    }
    // What stays as it is need not hold at the moment.
    checkPolicy(document, { name, ...update }, "set");
    return withPolicy(
      document,
      policy.shards === known.shards ? policy : withAdopted(document, policy),
      down,
    );
  };
}

/** Removing a region that has no policy is not an error. Its nodes stay in the cluster. `withLogs`: groups that have logs. */
export function removeRegion(
  name: string,
  { to, keepGroup = false }: RegionRemoval,
  withLogs: readonly GroupId[] = [],
  start: StartMoves = startJob,
): Change {
  return (document) => {
    const policy = document.regions?.find((one) => one.name === name);
    if (policy === undefined) return document;
    const command = `regions remove ${quoted(name)}`;
    if (keepGroup && to !== undefined) {
      refuse("the keys cannot both move and stay in their group", `${command} --to ${quoted(to)}`);
    }
    if (keepGroup) return withoutPolicy(document, policy);
    const groups = groupsOf(document, policy);
    const target = to === undefined ? undefined : groupNamed(document, to);
    if (policy.successor !== undefined && (target === undefined || target.id === policy.successor)) {
      return document;
    }
    if (groups.some(({ id }) => isMoving(document, id))) {
      refuse(
        `keys or logs are moving from or to region ${quote(name)}; retry when that move is complete`,
        "keys ls",
        { kind: "move-in-progress" },
      );
    }
    const isRemovable = (group: GroupSpec): boolean =>
      group.keys.length === 0 && !withLogs.includes(group.id) && !isFirst(document, group);
    if (target === undefined && groups.every(isRemovable)) {
      return groups.reduce((next, group) => removeGroup(group.name)(next), withoutPolicy(document, policy));
    }
    if (target === undefined || groups.includes(target)) {
      // The group for global data would copy them to every region.
      const global = document.regions!.find(isGlobal)?.group;
      const other = document.groups.find((one) =>
        !groups.includes(one) && one.id !== global && one.spans.length === 0 && !one.closed
      );
      refuse(
        `the keys and logs of region ${quote(name)} need another home`,
        other === undefined
          ? `${command} --keep-group`
          : `${command} --to ${quoted(policyOf(document, other.id)?.name ?? other.name)}`,
        { kind: "not-empty", subject: name, facts: { region: name } },
      );
    }
    if (policyOf(document, target.id)?.successor !== undefined) {
      refuse(`region ${quote(to!)} is being removed`, "regions ls");
    }
    const { emptying: _, attempt: _attempt, ...rest } = policy;
    return groups.reduce(
      (next, { id }) =>
        start({ from: "", to: null, source: id, target: target.name, logs: { prefix: "", homes: [id] } })(
          next,
        ),
      withPolicyReplaced(document, { ...rest, successor: target.id }),
    );
  };
}

/** Completes the removal of a region once its moves have ended. If one was cancelled, the region stays. */
export function endRegion(name: string): Change {
  return (document) => {
    const policy = document.regions?.find((one) => one.name === name);
    if (policy?.successor === undefined) return document;
    const groups = groupsOf(document, policy);
    if (groups.some(({ id }) => isMoving(document, id))) return document;
    const { successor, ...staying } = policy;
    const target = document.groups.find(({ id }) => id === successor);
    if (groups.some(({ keys }) => keys.length > 0) || target === undefined) {
      return withPolicyReplaced(document, staying);
    }
    const rest = withoutPolicy(document, policy);
    const roles = { acceptors: target.acceptors, learners: learnersOf(target) };
    // The first group cannot be removed, so it leaves the region with the keys.
    return groupsOf(rest, policy).reduce(
      (next, group) =>
        isFirst(rest, group)
          ? withGroupReplaced(next, withRoles(group, roles))
          : removeGroup(group.name)(next),
      rest,
    );
  };
}

/** Stores a policy, and gives its groups the roles that follow from it. */
export function withPolicy(
  document: ClusterDocument,
  policy: RegionPolicy,
  down: readonly NodeId[],
): ClusterDocument {
  return placedAll(withPolicyReplaced(document, policy), policy, down);
}

/** Takes over groups that were split by hand, as further shards. No key moves. */
function withAdopted(document: ClusterDocument, policy: RegionPolicy): RegionPolicy {
  const ids = adoptableGroups(document, policy, shardsOf(policy).length).map(({ id }) => id);
  return ids.length === 0 ? policy : { ...policy, moreGroups: [...policy.moreGroups ?? [], ...ids] };
}

/** Adds a group with the roles that the policy asks for. */
export function withGroup(
  document: ClusterDocument,
  policy: Omit<RegionPolicy, "group">,
  incarnations: Incarnations,
  name: string = policy.name,
): ClusterDocument {
  const down = document.nodes.map(({ id }) => id).filter((id) => !incarnations.has(id));
  const roles = firstRoles(document, policy, down, incarnations);
  if (roles.acceptors.length === 0) {
    const whose = isGlobal(policy) ? "the cluster" : `region ${quote(policy.name)}`;
    refuse(`the nodes of ${whose} cannot be reached, or are drained`, "nodes ls", {
      kind: "absent-acceptor",
    });
  }
  const [acceptors, learners] = [namesOf(document, roles.acceptors), namesOf(document, roles.learners)];
  const founders = new Map(roles.acceptors.map((node, at) => [
    node,
    lastKnown(incarnations, node) ?? refuseUnseen(acceptors[at]!),
  ]));
  return addGroup(name, { acceptors, learners }, founders)(document);
}

/** It could not tell on its return whether it has lost votes, and so would need all other acceptors to gain its own. */
function refuseUnseen(name: string): never {
  throw errorFrom("joining", {
    action: "add a group yet",
    kind: "absent-acceptor",
    subject: name,
    text: `the new group needs the vote of ${name}, which this node has not reached since it started. ` +
      `Start ${name}, or remove it if it is lost`,
    remark: ". Nothing was changed",
    next: `carillon nodes remove ${name}`,
  }, { retryable: true, retryAfterMs: 1_000 });
}

/**
 * Fewer than three votes do not survive the loss of a disk. So a node that is away gets the third, and the two others begin
 * without it.
 */
function firstRoles(
  document: ClusterDocument,
  policy: Omit<RegionPolicy, "group">,
  down: readonly NodeId[],
  incarnations: Incarnations,
): Roles {
  const plan = (absent: readonly NodeId[]): Roles =>
    planRoles(policy, situationOf(document, noRoles, absent));
  const roles = plan(down);
  if (roles.acceptors.length === 0 || roles.acceptors.length >= nodesPerShard) return roles;
  const rank = (id: NodeId): number => lastKnown(incarnations, id) === undefined ? 1 : 0;
  return down.toSorted((a, b) => rank(a) - rank(b)).map((away) => plan(down.filter((id) => id !== away)))
    .find(({ acceptors }) => acceptors.length === nodesPerShard) ?? roles;
}

/** The named group, one that has the region's name, or the cluster's only group if it votes only in the region. */
function groupToAdopt(
  document: ClusterDocument,
  region: string,
  named: string | undefined,
): GroupSpec | undefined {
  const { nodes, groups, regions = [] } = document;
  const isHome = (id: NodeId): boolean => nodes.some((node) => node.id === id && node.region === region);
  const isOnly = groups.length === 1 && regions.length === 0 && groups[0]!.acceptors.every(isHome);
  const name = named ?? (isOnly ? groups[0] : groups.find((group) => group.name === region))?.name;
  if (name === undefined) return undefined;
  const group = groupNamed(document, name);
  checkLearnersMutable(document, group);
  const owner = policyOf(document, group.id)?.name;
  if (owner === globalPolicy.name) {
    refuse(`group ${quote(group.name)} has the global data`, "global remove --keep-group");
  }
  // A region that has lost or renamed all its nodes has no use for its group.
  if (owner !== undefined && nodes.some((node) => node.region === owner && !node.isLeaving)) {
    refuse(
      `group ${quote(group.name)} belongs to region ${quote(owner)}`,
      `regions remove ${quoted(owner)} --keep-group`,
    );
  }
  return group;
}

/** Moves the keys with a prefix to the policy's group or one of its shards, and the logs if their `homes` are given. */
export function withPrefix(
  document: ClusterDocument,
  policy: RegionPolicy,
  prefix: string,
  homes: readonly GroupId[] | undefined,
  start: StartMoves,
): ClusterDocument {
  const { name } = groupOf(document, policy);
  const [range, shards] = [prefixRange(prefix), shardsOf(policy)];
  const hasLogs = homes?.every((home) => shards.includes(home)) ?? true;
  if (covers(merged(groupsOf(document, policy).flatMap(({ keys }) => keys)), range) && hasLogs) {
    return document;
  }
  // Global data stays global when a region gets the keys around it, but not if it gets just those.
  const global = document.groups.find((group) => group.id === document.regions?.find(isGlobal)?.group);
  const keepsGlobal = global !== undefined && overlapsAny(global.keys, range) && !covers(global.keys, range);
  const logs = homes && { prefix, homes };
  const request = { ...range, target: name, logs, ...keepsGlobal && { keepsGlobal } };
  return start(intoRegion(document, policy, request))(document);
}

function checkHome({ nodes }: ClusterDocument, name: string): void {
  const home = nodes.filter(({ region }) => region === name);
  if (home.some(canVote)) return;
  const invited = home.filter(isInvited).map((node) => node.name);
  if (invited.length > 0) refuse(`${invited.join(", ")} must join region ${quote(name)} first`, "nodes ls");
  refuse(
    `region ${quote(name)} has no nodes; they are in ${regionsIn(nodes).join(", ")}`,
    `nodes invite ${[1, 2, 3].map((number) => quoted(`${name}-${number}`)).join(" ")} --region ${
      quoted(name)
    }`,
  );
}

function checkPolicy(
  { nodes, order }: ClusterDocument,
  { name, survive, replicas = "home", shards = "off" }: RegionUpdate & { readonly name: string },
  verb: "add" | "set",
): void {
  if (shards !== "off" && order.merge !== "ts") {
    refuse('shards need cluster.merge = "ts", because keys cannot move otherwise', "regions ls");
  }
  const places = regionsIn(nodes);
  if (survive === "region" && places.length < regionsToSurvive) {
    refuse(
      `a group survives the loss of a region only with nodes in ${regionsToSurvive} regions, and they are in ${
        places.join(", ")
      }`,
      `regions ${verb} ${quoted(name)} --survive node`,
    );
  }
  const unknown = typeof replicas === "string"
    ? undefined
    : replicas.find((region) => !places.includes(region));
  if (unknown !== undefined) {
    refuse(
      `region ${quote(unknown)} has no nodes for replicas; they are in ${places.join(", ")}`,
      "regions ls",
    );
  }
}

/** Throws unless adding the region again asks for what it has. */
function checkSame(document: ClusterDocument, known: RegionPolicy, given: NewRegion): void {
  const { name } = policyNamed(document, known.name);
  const { group } = given;
  if (group !== undefined && groupNamed(document, group).id !== known.group) {
    refuse(
      `region ${quote(name)} already has the group ${quote(groupOf(document, known).name)}`,
      "regions ls",
    );
  }
  const wanted = flagsOf(updated(known, given, "set"), known);
  if (wanted === flagsOf(known, known)) return;
  refuse(
    `region ${quote(name)} already exists with another policy`,
    `regions set ${quoted(name)} ${wanted}`,
    { kind: "already-exists", subject: name },
  );
}

/** Returns the policy with the fields that are given. A lease needs a replica, so `all` applies to both. */
function updated<Policy extends Omit<RegionPolicy, "group">>(
  known: Policy,
  update: RegionUpdate,
  verb: "add" | "set",
): Policy {
  const { localReads: before = "none", ...rest } = known;
  const { survive = known.survive, localReads = before } = update;
  const { replicas = localReads === "all" ? "all" : known.replicas } = update;
  if (localReads === "all" && replicas !== "all") {
    refuse(
      "reads are local in all regions only with replicas in all",
      `regions ${verb} ${quoted(known.name)} ${
        flagsOf({ name: known.name, survive, replicas, localReads: "home" })
      }`,
    );
  }
  const policy = withSharding(
    { ...rest, survive, replicas: normalized(known.name, replicas) } as Policy,
    update,
  );
  const command = `regions ${verb} ${quoted(known.name)}`;
  if (update.spares && policy.shards !== "auto") {
    refuse("only --shards auto holds nodes back", `${command} --shards auto --spares ${update.spares}`);
  }
  if (policy.shards === undefined && policy.moreGroups !== undefined) {
    refuse(
      `region ${quote(known.name)} can turn shards off only once it has one left`,
      `${command} --shards 1`,
      { kind: "several-shards", subject: known.name },
    );
  }
  return localReads === "none" ? policy : { ...policy, localReads };
}

/** The flags that turn the policy `before` into this one. */
function flagsOf(policy: Omit<RegionPolicy, "group">, before: Omit<RegionPolicy, "group"> = policy): string {
  const { name, survive, replicas, localReads } = policy;
  const flags = `--survive ${survive} --replicas ${[normalized(name, replicas)].flat().map(quoted).join()}`;
  const reads = (localReads ?? before.localReads) === undefined
    ? []
    : [`--local-reads ${localReads ?? "none"}`];
  return [flags, ...reads, ...shardingFlags(policy, before)].join(" ");
}

/** Throws for a region that has no policy, or is being removed. */
function policyNamed({ regions, nodes }: ClusterDocument, name: string): RegionPolicy {
  const policy = regions?.find((one) => one.name === name);
  if (policy === undefined || isGlobal(policy)) {
    const places = [...new Set(nodes.map(({ region }) => region))];
    if (!places.includes(name)) {
      refuse(
        `region ${quote(name)} has not been added, and has no nodes${didYouMean(name, places)}`,
        "regions ls",
        { kind: "unknown-region", subject: name },
      );
    }
    refuse(`region ${quote(name)} has not been added`, `regions add ${quoted(name)}`, {
      kind: "unknown-region",
      subject: name,
    });
  }
  if (policy.successor !== undefined) {
    const about = { kind: "being-removed", subject: name, facts: { region: name } } as const;
    refuse(`region ${quote(name)} is being removed`, "regions ls", about);
  }
  return policy;
}

function normalized(home: string, replicas: Replicas): Replicas {
  if (typeof replicas === "string") return replicas;
  const others = [...new Set(replicas)].filter((region) => region !== home).sort();
  return others.length === 0 ? "home" : others;
}

function regionsIn(nodes: ClusterDocument["nodes"]): readonly string[] {
  return [...new Set(nodes.filter(canVote).map(({ region }) => region))];
}

export function groupOf({ groups }: ClusterDocument, { group }: RegionPolicy): GroupSpec {
  return groups.find(({ id }) => id === group)!;
}

function isFirst({ groups }: ClusterDocument, group: GroupSpec): boolean {
  return group === groups.find(({ spans }) => spans.length === 0);
}

/** Its shards, except those that are being removed. */
function groupsOf({ groups }: ClusterDocument, policy: RegionPolicy): readonly GroupSpec[] {
  return groups.filter(({ id, closed }) => shardsOf(policy).includes(id) && closed === undefined);
}

function withoutPolicy(document: ClusterDocument, policy: RegionPolicy): ClusterDocument {
  const groups = document.groups.map((group) => {
    const { leaseHolders: _, ...rest } = group;
    return shardsOf(policy).includes(group.id) ? rest : group;
  });
  return { ...document, groups, regions: document.regions!.filter((one) => one !== policy) };
}
