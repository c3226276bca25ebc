/**
 * Compares a file with the cluster when the file's earlier version is unknown. An edit then looks like a runtime change that the
 * file lacks. So only what the file specifies is applied, and what follows from its omissions is reported and kept.
 */
import { covers, type KeyRange, normalized, withoutRange } from "../../../core/key_ranges.ts";
import type { Config } from "../../config.ts";
import { rangeText } from "../../cluster/changes/keys.ts";
import type { ClusterConfig } from "../../cluster/document/config_view.ts";
import { defaultPrefix, globalPolicy, isGlobal } from "../../cluster/document/policy.ts";
import { prefixRange } from "../../cluster/document/prefixes.ts";
import { allWithin } from "../../cluster/document/ranges.ts";
import type { RegionInput } from "../../cluster/regions/input.ts";
import { shardNames } from "../../cluster/regions/owner.ts";
import { type Difference, driftOf, type Edit, editsOf, listing, moveOf, named, shown } from "./edits.ts";
import { type FileLayout, firstPrefixOf, layoutOf, type Owner } from "./layout.ts";

/** An edit that is not applied. Its `commands` apply it all the same. */
export interface Kept extends Edit {
  readonly reason: string;
}

export interface Plan {
  /** In the order in which they must be applied. */
  readonly steps: readonly Edit[];
  readonly kept: readonly Kept[];
  /** What no command can apply. */
  readonly refused: readonly Edit[];
}

const omitted = "the file does not set it";
const missing = "nothing is removed for a missing table";

export function planOf({ topology }: Config, config: ClusterConfig): Plan {
  const written = layoutOf(topology);
  const owners = ownersIn(config, written);
  const targets = written.owners.map((owner) => ({ ...owner, claims: deliberateClaims(owner, owners) }));
  const file: FileLayout = {
    ...written,
    groups: written.groups.map((group) => comparable(group, config)),
    regions: written.regions.map((one) => ({ ...one, input: withSafePrefix(one.input, targets, config) })),
    owners: targets,
  };
  const before = baselineOf(file, config, owners);
  const [steps, kept, refused]: [Edit[], Kept[], Edit[]] = [[], [], []];
  const unlisted = config.nodes.filter(({ name, state }) =>
    state !== "leaving" && !file.nodes.includes(name)
  );
  for (const edit of editsOf(before, file, config)) {
    const { obstacle, differences } = edit;
    const demoted = unlisted.find(({ name }) =>
      differences.some(({ key, cluster }) =>
        /\.(acceptors|learners)$/.test(key) && cluster.includes(shown(name))
      )
    );
    if (obstacle === "deletion") kept.push({ ...edit, reason: missing });
    else if (obstacle === "unclaimed") {
      kept.push({ ...edit, reason: "the file does not list exactly these keys" });
    } else if (obstacle !== undefined) refused.push(edit);
    else if (demoted !== undefined) kept.push({ ...edit, reason: `the file lacks the node ${demoted.name}` });
    else steps.push(edit);
  }
  return {
    steps: [...steps, ...unownedIn(file, owners)],
    refused,
    kept: [
      ...kept,
      ...heldByOmitted(file, owners),
      ...[...driftOf(before, file, config), ...omittedRoles(file, config)].map((edit) => ({
        ...edit,
        reason: omitted,
      })),
      ...unlisted.map(({ name }) => ({
        differences: [listing(`nodes.${name}`, true)],
        commands: [["nodes", "remove", name]],
        reason: missing,
      })),
      ...announced(topology, config),
    ],
  };
}

/** The layout that the file would have had before the edit: the cluster's, but with the file's defaults. */
function baselineOf(file: FileLayout, config: ClusterConfig, owners: readonly Owner[]): FileLayout {
  const nodes = config.nodes.map(({ name }) => name);
  return {
    settings: {},
    nodes,
    founders: nodes,
    owners,
    groups: config.groups.map((group) => ({
      name: group.name,
      group,
      input: group.name === config.global?.group ? {} : { name: group.name },
    })),
    regions: (config.regions ?? []).flatMap(({ name, policy: has }) => {
      if (has === null) return [];
      const { input = { name }, policy = has } = named(file.regions, name) ?? {};
      const specified = Object.keys(input).map((field) => field === "replaceAfter" ? "replaceAfterMs" : field)
        .map((field) => [field, has[field as keyof typeof has]]);
      return [{
        name,
        input: { name, ...input.group !== undefined && { group: has.group } },
        policy: { ...policy, ...Object.fromEntries(specified), name },
        isAdded: false,
      }];
    }),
  };
}

/** Removes the differences that the cluster itself makes: it assigns ids, and adds nodes to roles. */
function comparable(
  { name, group, input }: FileLayout["groups"][number],
  config: ClusterConfig,
): FileLayout["groups"][number] {
  const now = named(config.groups, name);
  const follows = (role: "ring" | "proposers"): boolean => {
    const listed = input[role] as readonly string[] | undefined;
    const has = now?.[role].filter((node) => listed?.includes(node));
    return role === "ring" ? shown(has) === shown(listed) : has?.length === listed?.length;
  };
  const isSame = shown(group.learners.toSorted()) === shown(now?.learners.toSorted());
  const { id: _, ...rest } = input;
  return {
    name,
    input: rest,
    group: {
      ...group,
      ...now && follows("ring") && { ring: now.ring },
      ...now && follows("proposers") && { proposers: now.proposers },
      ...!isSame && { learners: [...new Set([...group.learners, ...group.acceptors])] },
    },
  };
}

/** A group that a region of the file will take over already has that region's name. */
function ownersIn(config: ClusterConfig, file: FileLayout): Owner[] {
  const nameOf = (group: string): string =>
    group === config.global?.group
      ? globalPolicy.name
      : config.regions?.find((region) => region.policy && shardNames(region).includes(group))?.name ??
        file.owners.find((owner) => owner.group === group)?.name ?? group;
  return [...Map.groupBy(config.groups, ({ name }) => nameOf(name))].map(([name, groups]) => {
    const keys = normalized(groups.flatMap(({ keys }) => keys));
    return { name, group: groups[0]!.name, keys, claims: keys };
  });
}

/** A whole range of another owner inside a wider claim is what a move or a placement leaves, so the claim does not take it. */
function deliberateClaims({ name, keys, claims }: Owner, owners: readonly Owner[]): readonly KeyRange[] {
  const isListed = ({ from, to }: KeyRange): boolean =>
    [...claims, ...keys].some((range) => range.from === from && range.to === to);
  return owners.filter((other) => other.name !== name).flatMap((other) => other.keys)
    .filter((range) => covers(keys, range) && !isListed(range)).reduce(withoutRange, normalized(claims));
}

/** `regions add` takes all of a prefix except global data. If some of it must stay, the moves that follow take the rest. */
function withSafePrefix(region: RegionInput, targets: readonly Owner[], config: ClusterConfig): RegionInput {
  const { claims, keys } = named(targets, region.name)!;
  const own = claims.flatMap((claim) => allWithin(keys, claim));
  const prefix = prefixRange(firstPrefixOf(region) ?? defaultPrefix(region.name));
  return covers(normalized([...own, ...config.global?.keys ?? []]), prefix)
    ? region
    : { ...region, prefixes: [], keys: own };
}

/** Gives the ranges that no group owns to their owners in the file. */
function unownedIn(file: FileLayout, owners: readonly Owner[]): Edit[] {
  const owned = normalized(owners.flatMap(({ keys }) => keys));
  return file.owners.flatMap(({ name, group, keys }) =>
    keys.flatMap((range) => allWithin(owned, range).reduce(withoutRange, [range])).map((range): Edit => ({
      differences: [differenceOf(`the home of ${rangeText(range)}`, name, "none")],
      commands: [[
        ...["keys", "move", group],
        ...range.from === "" ? [] : [`--from=${range.from}`],
        ...range.to === null ? [] : [`--before=${range.to}`],
      ]],
    }))
  );
}

/** The keys that the file gives to others stay with an owner that it does not name. */
function heldByOmitted(file: FileLayout, owners: readonly Owner[]): Kept[] {
  return owners.filter((owner) => !isGlobal(owner) && !named(file.owners, owner.name)).flatMap((source) =>
    file.owners.flatMap((target) =>
      target.keys.flatMap((range) => allWithin(source.keys, range)).map((range) => ({
        differences: [differenceOf(`the home of ${rangeText(range)}`, target.name, source.name)],
        commands: [moveOf(range, source, target)],
        reason: `the file does not name ${source.name}`,
      }))
    )
  );
}

function omittedRoles(file: FileLayout, config: ClusterConfig): Edit[] {
  return file.groups.flatMap(({ name, group, input }) =>
    (["acceptors", "learners", "shape"] as const).flatMap((field) => {
      const now = named(config.groups, name)?.[field];
      const [wanted, has] = [group[field], now ?? group[field]];
      // The default of a role is all nodes, also those that have joined since.
      const isDefault = typeof has === "string"
        ? has === wanted
        : [wanted].flat().every((node) => has.includes(node));
      return field in input || isDefault ? [] : [{
        differences: [differenceOf(`groups.${name}.${field}`, shown(wanted), shown(has))],
        commands: [["groups", "set", name, `--${field}`, String(wanted)]],
      }];
    })
  );
}

function announced({ nodes }: Config["topology"], config: ClusterConfig): Kept[] {
  return nodes.flatMap((node) => {
    const now = named(config.nodes, node.name);
    const differences = (["region", "zone", "host", "link", "http"] as const)
      .filter((field) => now !== undefined && node[field] !== undefined && node[field] !== now[field])
      .map((field) => differenceOf(`nodes.${node.name}.${field}`, shown(node[field]), shown(now![field])));
    const reason = `${node.name} announces it when it restarts with this file`;
    return differences.length === 0 ? [] : [{ differences, commands: [], reason }];
  });
}

function differenceOf(key: string, file: string, cluster: string): Difference {
  return { key, before: cluster, file, cluster };
}
