/**
 * Chooses the acceptors and learners that a region's policy asks for. Nodes keep the roles that they have wherever the
 * policy allows it and no other node spreads them better, so planning a plan again changes nothing, and a node that
 * fails or returns moves no data. Each shard is planned by itself (docs/design/placement.md#shards).
 *
 * The groups of a configuration file ignore hosts, zones and shards. Otherwise adding one of those to the file would
 * change the acceptors, and the nodes would refuse their directories.
 */
import type { NodeId } from "../../../core/ids.ts";
import { clearlyBelow, distanceMs } from "./distances.ts";
import { chooseApart, type Domains } from "../document/domains.ts";
import { isGlobal, nodesPerShard, type RegionPolicy, regionsToSurvive } from "../document/policy.ts";

/** A node that stays in the cluster. */
export interface Candidate extends Domains {
  readonly id: NodeId;
  readonly region: string;
  /** It is down or has not joined yet, so it gets no new role. */
  readonly isAbsent?: boolean;
  /** It gets no new vote, and coordinates last. */
  readonly isDrained?: boolean;
  /** It has been absent for so long that any other node should take its roles. */
  readonly isFailed?: boolean;
  /** Its replica of the group. A node that is losing its role has a complete one until its successor does. */
  readonly replica?: "copying" | "complete";
  /** The number of the policy's other shards that it has at home, and of its votes and replicas in all other groups. */
  readonly shards?: number;
  readonly load?: number;
}

export interface Roles {
  /** In order of preference as coordinator. */
  readonly acceptors: readonly NodeId[];
  readonly learners: readonly NodeId[];
}

export interface Situation {
  /** Of equally suitable nodes, the first is chosen. */
  readonly nodes: readonly Candidate[];
  /** The regions that have a policy. */
  readonly declared: readonly string[];
  /** The regions that have shards. Absent for a configuration file, whose groups must not change when it opts in. */
  readonly sharded?: readonly string[];
  /** For a later shard: the regions in which the first one votes. All shards then store their data in the same ones. */
  readonly firstVotesIn?: readonly string[];
  readonly current: Roles;
  /** The current acceptors have not taken over yet, and may be waiting until all are up. */
  readonly isChanging?: boolean;
  /** The nodes that get no vote, because the group would survive less. */
  readonly barred?: readonly NodeId[];
}

type Policy = Omit<RegionPolicy, "group">;

/** The acceptors are empty only if there are none yet, and no node of the home region can vote. */
export function planRoles(policy: Policy, situation: Situation): Roles {
  if (isGlobal(policy)) policy = { ...policy, name: centre(situation) };
  const { nodes, current, isChanging } = situation;
  const kept = planAcceptors(policy, situation, true);
  // A change waits for all of its acceptors, so it avoids the absent ones where it can.
  const acceptors = isChanging || kept.join() !== current.acceptors.join()
    ? planAcceptors(policy, situation, false)
    : kept;
  const { name, replicas } = policy;
  const isWanted = (region: string): boolean =>
    region === name || replicas === "all" || replicas !== "home" && replicas.includes(region);
  const copies = policy.survive === "region" ? remoteCopies(situation, acceptors) : [];
  const learners = [...Map.groupBy(nodes, ({ region }) => region)].flatMap(([region, near]) => {
    if (isLimited(policy, situation, region)) {
      const count = isWanted(region) ? nodesPerShard : copies.filter((node) => near.includes(node)).length;
      return fewReplicas(near, Math.min(count, nodesPerShard), acceptors, current);
    }
    return near.filter((node) =>
      acceptors.includes(node.id) || copies.includes(node) ||
      isWanted(region) && (!node.isAbsent || current.learners.includes(node.id))
    );
  });
  return { acceptors, learners: learners.map(({ id }) => id).sort((a, b) => a - b) };
}

/** Whether the group has at most three replicas in the region, and not one on every node. */
function isLimited({ shards }: Policy, { sharded }: Situation, region: string): boolean {
  return sharded !== undefined && (shards !== undefined || sharded.includes(region));
}

/** The acceptors among the nodes of one region, and as many others as it takes to have `count` replicas. */
function fewReplicas(
  nodes: readonly Candidate[],
  count: number,
  acceptors: readonly NodeId[],
  current: Roles,
): readonly Candidate[] {
  const voters = nodes.filter(({ id }) => acceptors.includes(id));
  // A newcomer that is down would block the change.
  const kept = nodes.filter(({ id, isAbsent, replica }) =>
    current.learners.includes(id) && !(isAbsent && replica === "copying")
  );
  const able = nodes.filter((node) => kept.includes(node) || !node.isAbsent && !node.isDrained);
  // While a voter is down, no replica moves for a better place, and none is given up: it may soon need to vote.
  const holds = count > 0 && voters.some(({ isAbsent }) => isAbsent);
  return chooseApart(able, holds ? Math.max(count, kept.length) : count, (node, onHost, inZone) => {
    const rank = !kept.includes(node) ? 2 : node.isAbsent ? 1 : 0;
    return [node.isFailed ? 3 : holds ? rank : 0, onHost, node.shards ?? 0, inZone, rank, ...effort(node)];
  }, voters);
}

/** Decides between nodes that are equally well placed. */
function effort({ replica, load = 0 }: Candidate): readonly number[] {
  return [replica === "complete" ? 0 : 1, load];
}

/**
 * The region that coordinates global data. A write travels from there to every holder of a lease, so it is the one
 * whose farthest region is nearest. A failure changes nothing, since nodes that are down keep their roles.
 */
function centre({ nodes, current }: Situation): string {
  const regions = new Set(
    nodes.filter(({ id, isAbsent }) => !isAbsent || current.learners.includes(id)).map(({ region }) =>
      region
    ),
  );
  const able = [
    ...current.acceptors.flatMap((id) => nodes.find((node) => node.id === id) ?? []),
    ...nodes.filter(({ isAbsent, isDrained }) => !isAbsent && !isDrained),
  ];
  const reachMs = (name: string): number =>
    Math.max(...[...regions].map((other) => distanceMs({ name }, other)));
  const ranked = [...new Set(able.map(({ region }) => region))].map((name) => ({ name, ms: reachMs(name) }));
  return ranked.sort((a, b) => a.ms - b.ms)[0]?.name ?? "";
}

/**
 * The replicas of a group that should survive a region, but votes in too few. It keeps all that it has, and gets one in
 * a second region, so that it can at least be recovered there.
 */
function remoteCopies(
  { nodes, declared, current }: Situation,
  acceptors: readonly NodeId[],
): readonly Candidate[] {
  const regionsOf = (some: readonly Candidate[]): Set<string> => new Set(some.map(({ region }) => region));
  const voters = nodes.filter(({ id }) => acceptors.includes(id));
  if (regionsOf(voters).size >= regionsToSurvive) return [];
  const kept = nodes.filter(({ id }) => current.learners.includes(id));
  const stored = regionsOf([...voters, ...kept]);
  if (stored.size !== 1) return kept;
  const able = nodes.filter(({ region, isAbsent }) => !stored.has(region) && !isAbsent);
  // A shard puts no new replica on a drained node, and would be left without this one.
  const staying = able.filter(({ isDrained }) => !isDrained);
  const added = staying.find(({ region }) => declared.includes(region)) ?? staying[0] ?? able[0];
  return added === undefined ? kept : [...kept, added];
}

function planAcceptors(policy: Policy, situation: Situation, keepsAbsent: boolean): readonly NodeId[] {
  const { nodes, current, barred = [] } = situation;
  const votes = ({ id }: Candidate): boolean => current.acceptors.includes(id);
  // New acceptors may have to wait until all are up, so no vote moves for a better place while one is down.
  const holds = nodes.some((node) => votes(node) && node.isAbsent);
  const byRegion = new Map<string, readonly Candidate[]>();
  for (const [region, near] of Map.groupBy(nodes, ({ region }) => region)) {
    const able = near.filter((node) =>
      votes(node) || !node.isAbsent && !node.isDrained && !barred.includes(node.id)
    );
    const chosen = chooseApart(able, nodesPerShard, (node, onHost, inZone) => {
      const rank = claimToVote(policy, situation, node, keepsAbsent);
      const last = isLimited(policy, situation, region) ? effort(node) : [];
      // A drained voter yields only to a replica that is placed as well.
      const first = !holds ? 0 : rank === claims.drained ? claims.replica : rank;
      return [first, onHost, node.shards ?? 0, inZone, rank, ...last];
    });
    byRegion.set(region, [...new Set([...chosen, ...able])]);
  }
  const home = byRegion.get(policy.name) ?? [];
  const others = policy.survive === "region" ? partners(policy, situation, byRegion) : [];
  const chosen = home.length === 0
    ? nodes.filter(votes)
    : others.length === regionsToSurvive - 1
    ? spread([home, ...others])
    : mostlyAtHome(home, others.flat());
  return inOrder(policy, chosen, current.acceptors);
}

/** From the strongest claim to a vote to the weakest. */
const claims = { voter: 0, replica: 1, drained: 2, awaited: 3, spare: 4, absent: 5, failed: 6 } as const;

function claimToVote(policy: Policy, situation: Situation, node: Candidate, keepsAbsent: boolean): number {
  const { acceptors, learners } = situation.current;
  const hasSpares = isLimited(policy, situation, node.region);
  if (!acceptors.includes(node.id)) {
    return hasSpares && !learners.includes(node.id) ? claims.spare : claims.replica;
  }
  if (node.isFailed) return claims.failed;
  if (node.isAbsent && hasSpares && node.replica === "copying") return claims.absent;
  // A shard's change waits for a member that is down, since a restart must not cost a copy. A repair ends that wait.
  if (node.isAbsent && !keepsAbsent) return policy.shards === undefined ? claims.absent : claims.awaited;
  // Another replica at home takes over the vote without copying anything.
  return node.isDrained && node.region === policy.name ? claims.drained : claims.voter;
}

/** The candidates of the two regions that vote with the home region. The one that has more votes comes first. */
function partners(
  policy: Policy,
  { declared, current, firstVotesIn = [] }: Situation,
  byRegion: ReadonlyMap<string, readonly Candidate[]>,
): (readonly Candidate[])[] {
  const regions = [...byRegion.keys()];
  const at = regions.indexOf(policy.name);
  // Regions at equal distances take turns, so that the first two do not vote in all groups.
  const ranked = [...regions.slice(at + 1), ...regions.slice(0, Math.max(0, at))].flatMap((region) => {
    const nodes = byRegion.get(region)!;
    const votes = nodes.filter(({ id }) => current.acceptors.includes(id)).length;
    const ms = distanceMs(policy, region);
    const isListed = typeof policy.replicas !== "string" && policy.replicas.includes(region);
    // Nodes that have merely joined get another region's data only if the policy cannot hold without them.
    const tier = firstVotesIn.includes(region)
      ? -1
      : isListed
      ? 0
      : votes > 0 || declared.includes(region)
      ? 1
      : 2;
    return nodes.length === 0 ? [] : [{ nodes, votes, tier, ms: votes > 0 ? clearlyBelow(ms) : ms }];
  });
  return ranked.sort((a, b) => a.tier - b.tier || a.ms - b.ms).slice(0, regionsToSurvive - 1)
    .sort((a, b) => Math.min(b.votes, 2) - Math.min(a.votes, 2)).map(({ nodes }) => nodes);
}

/** Five acceptors with at most two in a region, or else one in each. Either way, no region has a majority. */
function spread(regions: readonly (readonly Candidate[])[]): readonly Candidate[] {
  const five = regions.flatMap((nodes) => nodes.slice(0, 2)).slice(0, 5);
  return five.length === 5 ? five : regions.map(([first]) => first!);
}

/** Three acceptors survive a node. A second one alone would only make the group depend on its region too. */
function mostlyAtHome(home: readonly Candidate[], away: readonly Candidate[]): readonly Candidate[] {
  const three = [...home, ...away].slice(0, 3);
  return three.length === 3 ? three : home;
}

/** Nodes at home first, and drained ones last. A new order needs an epoch, so one that serves as well is kept. */
function inOrder(
  { name }: Policy,
  chosen: readonly Candidate[],
  current: readonly NodeId[],
): readonly NodeId[] {
  const position = ({ id }: Candidate): number => current.includes(id) ? current.indexOf(id) : current.length;
  const rank = ({ region, isDrained }: Candidate): number => (isDrained ? 2 : 0) + (region === name ? 0 : 1);
  const before = chosen.toSorted((a, b) => position(a) - position(b));
  const sorted = before.toSorted((a, b) => rank(a) - rank(b));
  const serving = (some: readonly Candidate[]): string =>
    some.filter(({ isDrained }, index) => index === 0 || !isDrained).map(({ id }) => id).join();
  return (serving(before) === serving(sorted) ? before : sorted).map(({ id }) => id);
}
