/** The parts of a configuration file that bootstrap a cluster, and afterwards change only by commands. */
import { type KeyRange, normalized, withoutRange } from "../../../core/key_ranges.ts";
import type { GroupConfig } from "../../cluster/document/config_view.ts";
import { defaultPrefix, policyOf, type RegionPolicy } from "../../cluster/document/policy.ts";
import { prefixOf, prefixRange } from "../../cluster/document/prefixes.ts";
import { contains } from "../../cluster/document/ranges.ts";
import { type ClusterInput, parseCluster, type RegionInput } from "../../cluster/regions/input.ts";
import { withSharding } from "../../cluster/regions/sharding.ts";

/** A region, global data, or a group without a policy. */
export interface Owner {
  readonly name: string;
  readonly group: string;
  readonly keys: readonly KeyRange[];
  /** The ranges that its table names. The first region also owns all that no table names. */
  readonly claims: readonly KeyRange[];
}

export interface FileLayout {
  /** Those of `[cluster]`. */
  readonly settings: Readonly<Record<string, string | number | undefined>>;
  /** All nodes, and those that are not listed as added. */
  readonly nodes: readonly string[];
  readonly founders: readonly string[];
  readonly regions: readonly {
    readonly name: string;
    readonly input: RegionInput;
    readonly policy: Omit<RegionPolicy, "group">;
    /** All its nodes join by invitation. */
    readonly isAdded: boolean;
  }[];
  /** Those without a policy. `input` is empty for the default group. */
  readonly groups: readonly {
    readonly name: string;
    readonly input: Readonly<Record<string, unknown>>;
    readonly group: GroupConfig;
  }[];
  readonly owners: readonly Owner[];
}

/** `added`: the nodes and regions that a deployment lists apart, because they join by invitation. */
export function layoutOf(
  input: ClusterInput,
  added: Partial<Pick<ClusterInput, "nodes" | "regions">> = {},
): FileLayout {
  const topology = parseCluster(input);
  const first = input.regions ?? [];
  const later = (added.regions ?? []).filter(({ name }) => first.every((one) => one.name !== name));
  const names = (
    ids: readonly number[],
    among: readonly { id: number; name: string }[] = topology.nodes,
  ): string[] => ids.map((id) => among.find((one) => one.id === id)!.name);
  const founders = input.nodes.map(({ name }) => name);
  const { cluster: name, merge, turn, skipRate, skipIntervalMs } = input;
  return {
    settings: { name, merge, turn, skipRate, skipIntervalMs },
    founders,
    nodes: [...founders, ...(added.nodes ?? []).map(({ name }) => name)],
    regions: [...first, ...later].map((region) => ({
      name: region.name,
      input: region,
      policy: policyFrom(region),
      isAdded: topology.nodes.every((node) => node.region !== region.name),
    })),
    groups: topology.groups.filter(({ id }) => policyOf(topology, id) === undefined).map((spec) => {
      const { name, id, q1, q2, shape, leadMicros, keys } = spec;
      const roles = {
        acceptors: names(spec.acceptors),
        learners: names(spec.learners),
        proposers: names(spec.proposers),
        ring: names(spec.members),
      };
      return {
        name,
        input: { ...input.groups?.find((one) => one.name === name) },
        group: {
          name,
          id,
          ...roles,
          q1,
          q2,
          shape,
          leadMs: leadMicros / 1_000,
          keys,
          spans: names(spec.spans, topology.groups),
        },
      };
    }),
    owners: later.reduce(
      withAddedOwner,
      topology.groups.map(({ id, name: group, keys }) => {
        const name = policyOf(topology, id)?.name ?? group;
        const region = first.find((one) => one.name === policyOf(topology, id)?.name);
        const listed = input.groups?.find((one) => one.name === group)?.keys;
        return { name, group, keys, claims: region ? claimsOf(region) : listed ? rangesOf(listed) : keys };
      }),
    ),
  };
}

function policyFrom(region: RegionInput): Omit<RegionPolicy, "group"> {
  const { name, survive = "node", localReads = "none", replicas = localReads === "all" ? "all" : "home" } =
    region;
  const policy: Omit<RegionPolicy, "group"> = {
    name,
    survive,
    replicas,
    ...localReads !== "none" && { localReads },
  };
  return withSharding(policy, region);
}

/** As in one file, a longer prefix of another owner takes precedence. */
function withAddedOwner(owners: readonly Owner[], region: RegionInput): readonly Owner[] {
  const { name, group = name } = region;
  const claims = claimsOf(region);
  const nested = owners.flatMap(({ keys }) => keys)
    .filter((range) => prefixOf(range) !== null && claims.some((claim) => contains(claim, range)));
  const keys = nested.reduce(withoutRange, normalized(claims));
  const others = owners.map((one) => ({ ...one, keys: keys.reduce(withoutRange, one.keys) }));
  return [...others, { name, group, keys, claims }];
}

/**
 * `regions add` gives a region one prefix. For a region that has only ranges, that is one within them, so that it takes no
 * other region's keys. Undefined stands for the default.
 */
export function firstPrefixOf(region: RegionInput): string | undefined {
  if (region.prefixes?.length !== 0) return region.prefixes?.[0];
  const within = ({ from, to }: KeyRange): string[] =>
    [from, `${from}!`].filter((prefix) => prefix !== "" && contains({ from, to }, prefixRange(prefix)));
  return claimsOf(region).flatMap(within)[0];
}

function claimsOf({ name, prefixes = [defaultPrefix(name)], keys = [] }: RegionInput): KeyRange[] {
  return [...prefixes.map(prefixRange), ...rangesOf(keys)];
}

function rangesOf(keys: NonNullable<RegionInput["keys"]>): KeyRange[] {
  return keys.map(({ from = "", to = null }) => ({ from, to }));
}
