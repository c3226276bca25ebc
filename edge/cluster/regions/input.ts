/**
 * Turns the regions of a configuration into groups. Every node computes them from the same file, so the result depends
 * on nothing else, such as measurements. A region with shards begins as one without, so the field can be added to the file of
 * a cluster that has data.
 */
import { CarillonError } from "../../../core/errors.ts";
import { type KeyRange, parseTopology, type TopologyInput } from "../../../core/topology.ts";
import { RangeSet } from "../../../services/machines/sorted_ranges.ts";
import { textBinary } from "../../../services/memory/text.ts";
import { didYouMean } from "../../util/suggest.ts";
import { prefixRange } from "../document/prefixes.ts";
import { binaryRange, contains } from "../document/ranges.ts";
import { planRoles } from "./plan.ts";
import {
  defaultPolicy,
  defaultPrefix,
  globalGroup,
  globalPolicy,
  isGlobal,
  type LocalReads,
  type RegionalTopology,
  type RegionPolicy,
  regionsToSurvive,
  type Replicas,
  type Survive,
} from "../document/policy.ts";
import { expected, isValid, type ShardingInput, withSharding } from "./sharding.ts";

type GroupInput = NonNullable<TopologyInput["groups"]>[number];

/** A region that gets a group of its own. The cluster chooses the group's acceptors and learners. */
export interface RegionInput {
  /** The `region` of its nodes. */
  readonly name: string;
  /** Default `node`. */
  readonly survive?: Survive;
  /** Default `home`. */
  readonly replicas?: Replicas;
  /** Where linearizable reads are local. Default `none`. With `all`, `replicas` is `all`. */
  readonly localReads?: LocalReads;
  /**
   * The number of its groups, each on three nodes; `auto` is one for every three nodes. Default `off`: one group on all. Further
   * groups are added once all nodes have been up.
   */
  readonly shards?: "auto" | "off" | number;
  /** The nodes that `auto` holds back. Default 0. */
  readonly spares?: number;
  /** Prefixes whose keys and logs stay in one shard. `*` stands for one segment. */
  readonly together?: readonly string[];
  /** How long a node may be silent until others take its roles, or `never`. Default `10m` with `shards`, otherwise `never`. */
  readonly replaceAfter?: string;
  /** Whether keys move between its shards automatically. Default true. */
  readonly balance?: boolean;
  /** Default: its name and a slash. The longest prefix of a key decides. The first region owns the keys without one. */
  readonly prefixes?: readonly string[];
  /** Key ranges that it owns besides. */
  readonly keys?: NonNullable<GroupInput["keys"]>;
  /** The name of its group. Default: its own. */
  readonly group?: string;
  /** The id of its group. Ids default to 1, 2, … in order, after those of `groups`. */
  readonly id?: number;
}

/** Data that survives the loss of any region, and is read locally in all. */
export interface GlobalInput {
  /** Default `global/`. */
  readonly prefixes?: readonly string[];
  /** Key ranges that are global besides. */
  readonly keys?: NonNullable<GroupInput["keys"]>;
  /** The name of its group. Default `global`. */
  readonly group?: string;
  /** The id of its group. Default: the one after those of `regions`. */
  readonly id?: number;
}

/** With `regions` or `global`, there is no default group `main`. */
export interface ClusterInput extends TopologyInput {
  /** Each node announces its own `zone` and `host`, which count once the cluster stores its configuration. */
  readonly nodes:
    readonly (TopologyInput["nodes"][number] & { readonly zone?: string; readonly host?: string })[];
  readonly regions?: readonly RegionInput[];
  readonly global?: GlobalInput;
}

/** Like `parseTopology`, with a group and a policy for each region and for global data. */
export function parseCluster({ regions: homes = [], global, ...input }: ClusterInput): RegionalTopology {
  if (!Array.isArray(homes)) refuse("regions must be a list");
  const regions: readonly RegionInput[] = global === undefined ? homes : [...homes, asRegion(global)];
  if (regions.length === 0) return parseTopology(input);
  const { nodes } = parseTopology({ nodes: input.nodes });
  const given = input.groups ?? [];
  const places = [...new Set(nodes.map(({ region }) => region))];
  const policies = regions.map((region, index): RegionPolicy => {
    const { id = given.length + index + 1, prefixes = [] } = region;
    if (!Array.isArray(prefixes) || prefixes.some((prefix) => typeof prefix !== "string")) {
      const what = index < homes.length ? `region ${JSON.stringify(region.name)}` : "global data";
      refuse(`the prefixes of ${what} must be a list of strings`);
    }
    return index < homes.length ? checked(region, id, places) : { ...globalPolicy, group: id };
  });
  if (input.merge === "rr" && policies.some(({ localReads }) => localReads !== undefined)) {
    refuse('local reads and global data need merge = "ts"');
  }
  const sharded = policies.map((policy, index) =>
    index < homes.length ? checkedSharding(policy, homes[index]!) : policy
  );
  if (input.merge === "rr" && sharded.some(({ shards }) => shards !== undefined)) {
    refuse('shards need merge = "ts", because keys cannot move otherwise');
  }
  if (homes.length + given.length === 0 && !global!.prefixes?.includes("")) {
    refuse('the keys that are not global need regions or groups; the prefix "" makes all keys global');
  }
  const declared = policies.map(({ name }) => name);
  const twice = declared.find((name, index) => declared.indexOf(name) < index);
  if (twice !== undefined) refuse(`region "${twice}" is listed twice`);
  const keys = keysOf(regions, given);
  const names = (ids: readonly number[]): string[] =>
    ids.map((id) => nodes.find((node) => node.id === id)!.name);
  const placed = policies.map((policy, index): GroupInput => {
    const name = regions[index]!.group ?? policy.name;
    const spanning = given.find(({ spans }) => spans?.includes(name));
    if (spanning !== undefined) {
      refuse(
        `group "${spanning.name}" spans the group of ${
          isGlobal(policy) ? "global data" : `region "${policy.name}"`
        }, whose replicas could then not move`,
      );
    }
    const { acceptors, learners } = planRoles(policy, {
      nodes,
      declared,
      current: { acceptors: [], learners: [] },
    });
    return {
      name,
      id: policy.group,
      acceptors: names(acceptors),
      learners: names(learners),
      keys: keys[index]!,
    };
  });
  const groups = [...given.map((group, index) => ({ ...group, id: group.id ?? index + 1 })), ...placed];
  return { ...parseTopology({ ...input, groups: groups.sort((a, b) => a.id! - b.id!) }), regions: sharded };
}

function asRegion(global: GlobalInput): RegionInput {
  const { group = globalGroup, prefixes = [defaultPrefix(globalGroup)] } = global;
  return { ...global, name: globalPolicy.name, group, prefixes };
}

function checked(region: RegionInput, group: number, places: readonly string[]): RegionPolicy {
  const { name, survive = defaultPolicy.survive, localReads = "none" } = region;
  const { replicas = localReads === "all" ? "all" : defaultPolicy.replicas } = region;
  const what = `region ${JSON.stringify(name)}`;
  const hint = (unknown: string): string =>
    didYouMean(String(unknown), places) || `; the nodes are in ${places.join(", ")}`;
  if (!places.includes(name)) refuse(`${what} has no nodes${hint(name)}`);
  if (survive !== "node" && survive !== "region") {
    refuse(`${what} has survive = ${JSON.stringify(survive)}; it is "node" or "region"`);
  }
  if (survive === "region" && places.length < regionsToSurvive) {
    refuse(
      `${what} can survive its loss only with nodes in ${regionsToSurvive} regions, and they are in ${
        places.join(", ")
      }`,
    );
  }
  if (replicas !== "home" && replicas !== "all") {
    if (!Array.isArray(replicas)) {
      refuse(`${what} has replicas = ${JSON.stringify(replicas)}; it is "home", "all" or a list of regions`);
    }
    const unknown = replicas.find((other) => !places.includes(other));
    if (unknown !== undefined) {
      refuse(`${what} has replicas in "${unknown}", which has no nodes${hint(unknown)}`);
    }
  }
  if (!["none", "home", "all"].includes(localReads)) {
    refuse(`${what} has localReads = ${JSON.stringify(localReads)}; it is "none", "home" or "all"`);
  }
  if (localReads === "all" && replicas !== "all") {
    refuse(`${what} has localReads = "all", which needs replicas = "all"`);
  }
  return { name, group, survive, replicas, ...localReads !== "none" && { localReads } };
}

function checkedSharding(policy: RegionPolicy, region: RegionInput): RegionPolicy {
  const what = `region ${JSON.stringify(region.name)}`;
  for (const field of Object.keys(expected) as (keyof ShardingInput)[]) {
    if (region[field] === undefined || isValid[field](region[field])) continue;
    refuse(`${what} has ${field} = ${JSON.stringify(region[field])}; it is ${expected[field]}`);
  }
  if (region.spares && region.shards !== "auto") refuse(`${what} has spares, which need shards = "auto"`);
  return withSharding(policy, region);
}

/** The key ranges of each region. Explicit ranges come before prefixes. */
function keysOf(regions: readonly RegionInput[], groups: readonly GroupInput[]): KeyRange[][] {
  const rangesOf = ({ keys = [] }: Pick<GroupInput, "keys">): KeyRange[] =>
    keys.map(({ from = "", to = null }) => ({ from, to }));
  const explicit = [...groups, ...regions].flatMap(rangesOf);
  const claims = regions.flatMap(({ name, prefixes = [defaultPrefix(name)] }, index) =>
    [...new Set(prefixes)].map((prefix) => ({ ...prefixRange(prefix), name, index }))
  ).sort((a, b) => b.from.length - a.from.length);
  const byPrefix = Map.groupBy(claims, ({ from }) => from);
  const explicitKeys = new RangeSet(explicit.map(binaryRange));
  for (const { from, to, name } of claims) {
    const other = byPrefix.get(from)!.find((claim) => claim.name !== name);
    if (other !== undefined) refuse(`regions "${name}" and "${other.name}" have the same prefix "${from}"`);
    if (!explicitKeys.has(textBinary(from))) continue;
    const owner = [...groups, ...regions].find((one) =>
      rangesOf(one).some((range) => contains(range, { from, to }))
    );
    if (owner !== undefined) {
      refuse(
        `the prefix "${from}" of ${
          isGlobal({ name }) ? "global data" : `region "${name}"`
        } is among the keys of "${owner.name}"; leave it out of one of them`,
      );
    }
  }
  const bounds = [...new Set(["", ...[...explicit, ...claims].flatMap(({ from, to }) => [from, to ?? ""])])]
    .sort((a, b) => textBinary(a) < textBinary(b) ? -1 : 1);
  const owned = regions.map((): KeyRange[] => []);
  // Prefixes nest, so the last one that has begun and not ended is the longest.
  const begun: typeof claims = [];
  bounds.forEach((from, at) => {
    const part = { from, to: bounds[at + 1] ?? null };
    begun.push(...byPrefix.get(from) ?? []);
    while (begun.length > 0 && !contains(begun.at(-1)!, part)) begun.pop();
    if (explicitKeys.has(textBinary(from))) return;
    const claim = begun.at(-1);
    if (claim === undefined && isGlobal(regions[0]!)) return;
    const ranges = owned[claim?.index ?? 0]!;
    ranges.push(ranges.at(-1)?.to === from ? { from: ranges.pop()!.from, to: part.to } : part);
  });
  return regions.map((region, index) =>
    [...rangesOf(region), ...owned[index]!].sort((a, b) => textBinary(a.from) < textBinary(b.from) ? -1 : 1)
  );
}

function refuse(what: string): never {
  throw new CarillonError("config", `Cannot use this topology: ${what}`);
}
