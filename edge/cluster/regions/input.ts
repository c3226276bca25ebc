/**
 * Turns the regions of a configuration into groups. Every node computes them from the same file, so the result depends
 * on nothing else, such as measurements.
 */
import { CarillonError } from "../../../core/errors.ts";
import { type KeyRange, parseTopology, type TopologyInput } from "../../../core/topology.ts";
import { textBinary } from "../../../services/memory/text.ts";
import { didYouMean } from "../../suggest.ts";
import { contains } from "../ranges.ts";
import { prefixRange } from "../prefixes.ts";
import { planRoles } from "./plan.ts";
import {
  defaultPolicy,
  defaultPrefix,
  type RegionalTopology,
  type RegionPolicy,
  regionsToSurvive,
  type Replicas,
  type Survive,
} from "./policy.ts";

type GroupInput = NonNullable<TopologyInput["groups"]>[number];

/** A region that gets a group of its own. The cluster chooses the group's acceptors and learners. */
export interface RegionInput {
  /** The `region` of its nodes. */
  readonly name: string;
  /** Default `node`. */
  readonly survive?: Survive;
  /** Default `home`. */
  readonly replicas?: Replicas;
  /** Default: its name and a slash. The longest prefix of a key decides. The first region owns the keys without one. */
  readonly prefixes?: readonly string[];
  /** Key ranges that it owns besides. */
  readonly keys?: NonNullable<GroupInput["keys"]>;
  /** The name of its group. Default: its own. */
  readonly group?: string;
  /** The id of its group. Ids default to 1, 2, … in order, after those of `groups`. */
  readonly id?: number;
}

/** With `regions`, there is no default group `main`. */
export interface ClusterInput extends TopologyInput {
  readonly regions?: readonly RegionInput[];
}

/** Like `parseTopology`, with a group and a policy for each region. */
export function parseCluster({ regions = [], ...input }: ClusterInput): RegionalTopology {
  if (!Array.isArray(regions)) refuse("regions must be a list");
  if (regions.length === 0) return parseTopology(input);
  const { nodes } = parseTopology({ nodes: input.nodes });
  const given = input.groups ?? [];
  const places = [...new Set(nodes.map(({ region }) => region))];
  const policies = regions.map((region: RegionInput, index) =>
    checked(region, given.length + index + 1, places)
  );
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
        `group "${spanning.name}" spans the group of region "${policy.name}", whose replicas could then not move`,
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
  return { ...parseTopology({ ...input, groups: groups.sort((a, b) => a.id! - b.id!) }), regions: policies };
}

function checked(region: RegionInput, id: number, places: readonly string[]): RegionPolicy {
  const { name, survive = defaultPolicy.survive, replicas = defaultPolicy.replicas, prefixes = [] } = region;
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
  if (!Array.isArray(prefixes) || prefixes.some((prefix) => typeof prefix !== "string")) {
    refuse(`the prefixes of ${what} must be a list of strings`);
  }
  return { name, group: region.id ?? id, survive, replicas };
}

/** The key ranges of each region. Explicit ranges come before prefixes. */
function keysOf(regions: readonly RegionInput[], groups: readonly GroupInput[]): KeyRange[][] {
  const rangesOf = ({ keys = [] }: Pick<GroupInput, "keys">): KeyRange[] =>
    keys.map(({ from = "", to = null }) => ({ from, to }));
  const explicit = [...groups, ...regions].flatMap(rangesOf);
  const claims = regions.flatMap(({ name, prefixes = [defaultPrefix(name)] }, index) =>
    [...new Set(prefixes)].map((prefix) => ({ ...prefixRange(prefix), name, index }))
  ).sort((a, b) => b.from.length - a.from.length);
  for (const { from, to, name } of claims) {
    const other = claims.find((claim) => claim.from === from && claim.name !== name);
    if (other !== undefined) refuse(`regions "${name}" and "${other.name}" have the same prefix "${from}"`);
    const owner = [...groups, ...regions].find((one) =>
      rangesOf(one).some((range) => contains(range, { from, to }))
    );
    if (owner !== undefined) {
      refuse(
        `the prefix "${from}" of region "${name}" is among the keys of "${owner.name}"; leave it out of one of them`,
      );
    }
  }
  const bounds = [...new Set(["", ...[...explicit, ...claims].flatMap(({ from, to }) => [from, to ?? ""])])]
    .sort((a, b) => textBinary(a) < textBinary(b) ? -1 : 1);
  const owned = regions.map((): KeyRange[] => []);
  bounds.forEach((from, at) => {
    const part = { from, to: bounds[at + 1] ?? null };
    if (explicit.some((range) => contains(range, part))) return;
    const ranges = owned[claims.find((claim) => contains(claim, part))?.index ?? 0]!;
    ranges.push(ranges.at(-1)?.to === from ? { from: ranges.pop()!.from, to: part.to } : part);
  });
  return regions.map((region, index) =>
    [...rangesOf(region), ...owned[index]!].sort((a, b) => textBinary(a.from) < textBinary(b.from) ? -1 : 1)
  );
}

function refuse(what: string): never {
  throw new CarillonError("config", `Cannot use this topology: ${what}`);
}
