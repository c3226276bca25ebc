/** The usage reports of a region's nodes at one time, and what they say about its shards. */
import type { GroupId, NodeId } from "../../../../core/ids.ts";
import { rangeAt } from "../../../../core/key_ranges.ts";
import type { GroupSpec } from "../../../../core/topology.ts";
import { type LogHomes, shardByName } from "./logs.ts";
import { type Point, type Rules, weightOf } from "./pieces.ts";
import type { Load, Shard, Space } from "./planner.ts";
import type { NodeUsage, ReplicaUsage } from "./usage.ts";

/** Of the nodes that have responded. */
export type Survey = ReadonlyMap<NodeId, NodeUsage>;

export interface Calls {
  readonly calls: readonly Point[];
  readonly appends: readonly Point[];
}

const logPointsMax = 2_048;

/** The CPU time between two surveys as a share of a core, for the nodes that have run throughout. */
export function cpuBetween(before: Survey, after: Survey): Map<NodeId, number> {
  const shares = new Map<NodeId, number>();
  for (const [node, { upMs, cpuSeconds }] of after) {
    const earlier = before.get(node);
    if (earlier === undefined || upMs <= earlier.upMs || cpuSeconds < earlier.cpuSeconds) continue;
    shares.set(node, Math.min(1, 1_000 * (cpuSeconds - earlier.cpuSeconds) / (upMs - earlier.upMs)));
  }
  return shares;
}

/** That of the shard's busiest node. */
export function cpuOf({ learners }: GroupSpec, shares: ReadonlyMap<NodeId, number>): number {
  return Math.max(0, ...learners.map((node) => shares.get(node) ?? 0));
}

/** Undefined if no current replica has responded. */
export function replicaOf(survey: Survey, group: GroupId): ReplicaUsage | undefined {
  return [...survey.values()].flatMap(({ replicas }) => replicas).find((one) => one.group === group);
}

export function spaceOf(survey: Survey, { id, learners }: GroupSpec, resource: "index" | "disk"): Space {
  const used = learners.flatMap((node) => survey.get(node)?.[resource] ?? []);
  return {
    share: Math.min(1, Math.max(0, ...used.map(({ bytes, bytesMax }) => bytes / bytesMax))),
    bytesMax: Math.min(...used.map(({ bytesMax }) => bytesMax)),
    keyBytes: replicaOf(survey, id)?.[resource === "index" ? "indexBytes" : "dataBytes"] ?? 0,
  };
}

/** The planner's input. The survey must have keys. A log counts as one key. */
export function shardsIn(
  survey: Survey,
  rules: Rules,
  groups: readonly GroupSpec[],
  homes: LogHomes,
): Shard[] {
  const step = Math.ceil(homes.size / logPointsMax);
  const logs = [...homes.keys()].filter((name, at) =>
    at % step === 0 && shardByName(rules, groups, homes, name) !== undefined
  );
  return groups.map((group) => {
    const { keys = 0, spread = [] } = replicaOf(survey, group.id) ?? {};
    const isOwned = ({ key }: Point): boolean => rangeAt(group.keys, key) !== undefined;
    return {
      id: group.id,
      keys: group.keys,
      contents: [
        ...spread.map((key) => ({ key, weight: keys / spread.length })).filter(isOwned),
        ...logs.map((key) => ({ key, weight: step })).filter(isOwned),
      ],
      index: spaceOf(survey, group, "index"),
      disk: spaceOf(survey, group, "disk"),
    };
  });
}

export function callsIn(survey: Survey): Calls {
  const all = [...survey.values()];
  return { calls: all.flatMap(({ calls }) => calls), appends: all.flatMap(({ appends }) => appends) };
}

/** The number of samples of equal weight that would be as precise as those of the survey. */
export function samplesIn(survey: Survey): number {
  const { calls, appends } = callsIn(survey);
  const squares = [...survey.values()].reduce((sum, one) => sum + one.squares, 0);
  return squares === 0 ? 0 : (weightOf(calls) + weightOf(appends)) ** 2 / squares;
}

/** In calls. Appends count for the key of the log's name if the log follows that, and otherwise for its shard. */
export function loadIn(
  { calls, appends }: Calls,
  rules: Rules,
  groups: readonly GroupSpec[],
  homes: LogHomes,
): Load {
  const follows = (name: string): boolean => shardByName(rules, groups, homes, name) !== undefined;
  const fixed = new Map<GroupId, number>();
  for (const { key, weight } of appends) {
    const home = follows(key) ? undefined : homes.get(key);
    if (home !== undefined) fixed.set(home, (fixed.get(home) ?? 0) + weight);
  }
  return { points: [...calls, ...appends.filter(({ key }) => follows(key))], fixed };
}
