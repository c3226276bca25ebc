/**
 * Turns an edit of a layout into commands. It compares three layouts: the one before the edit, that of the file, and the
 * cluster's. Only what differs between the first two is an edit, so a change at runtime is never undone
 * (docs/design/releases.md). A runtime change between the comparison and the command is not noticed.
 */
import { covers, type KeyRange, normalized, withoutRange } from "../../../core/key_ranges.ts";
import { formatDuration } from "../../../services/call/arguments/duration.ts";
import { majority } from "../../../core/quorum.ts";
import type { ClusterConfig, GroupConfig } from "../../cluster/document/config_view.ts";
import { defaultPrefix, globalPolicy, isGlobal, type RegionPolicy } from "../../cluster/document/policy.ts";
import { prefixOf, prefixRange } from "../../cluster/document/prefixes.ts";
import { allWithin } from "../../cluster/document/ranges.ts";
import { policyFlags } from "../../cluster/regions/flags.ts";
import { shardNames } from "../../cluster/regions/owner.ts";
import { type FileLayout, firstPrefixOf, type Owner } from "./layout.ts";

type Words = readonly string[];
type Value = string | number | boolean | Words | undefined;
type Fields = Readonly<Record<string, Value>>;

/** The values are formatted for messages. */
export interface Difference {
  readonly key: string;
  readonly before: string;
  readonly file: string;
  readonly cluster: string;
}

/** `unclaimed`: the table of the new owner does not name the keys. `deletion`: a table is missing. */
export type Obstacle = "fixed" | "new-node" | "unclaimed" | "deletion";

/** What the files ask of one table, and the cluster does not have yet. */
export interface Edit {
  readonly differences: readonly Difference[];
  /** The `carillon` commands that apply it. */
  readonly commands: readonly Words[];
  /** Why it is not applied. */
  readonly obstacle?: Obstacle;
}

const none = "none";

/** In the order in which they must be applied. */
export function editsOf(before: FileLayout, file: FileLayout, config: ClusterConfig): Edit[] {
  const { cluster: name, merge, turn, skipRate, skipIntervalMs } = config;
  const settings = differencesOf("cluster", before.settings, file.settings, {
    name,
    merge,
    turn,
    skipRate,
    skipIntervalMs,
  });
  const strangers = file.founders.filter((name) =>
    !before.nodes.includes(name) && named(config.nodes, name) === undefined
  );
  const edits: Edit[] = [
    { differences: settings, commands: [], obstacle: "fixed" },
    {
      differences: strangers.map((name) => listing(`nodes.${name}`, false)),
      commands: [],
      obstacle: "new-node",
    },
    ...regionEdits(before, file, config),
    ...groupEdits(before, file, config),
    ...keyEdits(before, file, config),
  ];
  return edits.filter(({ differences }) => differences.length > 0);
}

/** The policies of regions that differ from the files, although those were not edited. */
export function driftOf(before: FileLayout, file: FileLayout, config: ClusterConfig): Edit[] {
  return file.regions.flatMap(({ name, policy }) => {
    const [old, now] = [named(before.regions, name)?.policy, named(config.regions, name)?.policy];
    if (!old || !now) return [];
    const [was, wanted, has] = [old, policy, now].map((one) => policyFields(name, one)) as [
      Fields,
      Fields,
      Fields,
    ];
    const kept = pick(wanted, (field) => shown(was[field]) === shown(wanted[field]));
    const edit = regionEdit(name, has, kept, has);
    return edit.differences.length === 0 ? [] : [edit];
  });
}

function regionEdits(before: FileLayout, file: FileLayout, config: ClusterConfig): Edit[] {
  const edited = file.regions.flatMap(({ name, policy, input, isAdded }): Edit[] => {
    const [old, region] = [named(before.regions, name), named(config.regions, name)];
    const [was, wanted] = [
      old === undefined ? {} : policyFields(name, old.policy),
      policyFields(name, policy),
    ];
    if (region?.policy) {
      const { group } = region.policy;
      const identity = differencesOf(
        `regions.${name}`,
        { group: old?.input.group ?? name, id: old?.input.id },
        { group: input.group ?? name, ...input.id !== undefined && { id: input.id } },
        { group, id: named(config.groups, group)?.id },
      );
      return [
        { differences: identity, commands: [], obstacle: "fixed" },
        regionEdit(name, was, wanted, policyFields(name, region.policy)),
      ];
    }
    // It gets its policy when its nodes have joined.
    if (isAdded) return [];
    const prefix = firstPrefixOf(input);
    const flags = [
      ...policyFlags(input),
      ...input.group === undefined || input.group === name ? [] : ["--group", input.group],
      ...prefix === undefined ? [] : ["--prefix", prefix],
    ];
    return [{
      differences: old === undefined
        ? [listing(`regions.${name}`, false)]
        : differencesOf(`regions.${name}`, was, wanted, {}),
      commands: [["regions", "add", name, ...flags]],
    }];
  });
  const deleted = before.regions.filter(({ name }) =>
    !named(file.regions, name) && named(config.regions, name)?.policy
  );
  return [...edited, ...deleted.map(({ name }) => deletionOf("regions", name))];
}

/** One command for all fields, because some are valid only together. */
function regionEdit(name: string, was: Fields, wanted: Fields, has: Fields): Edit {
  const due = dueIn(was, wanted, has);
  // Without --replicas, "--local-reads all" would replace a runtime value unnoticed.
  const implied = due.localReads === "all" && has.replicas !== "all" ? { replicas: "all" } : {};
  const spares = due.shards !== undefined && due.shards !== "auto" && has.spares ? { spares: 0 } : {};
  const fields = { ...due, ...implied, ...spares };
  return {
    differences: described(`regions.${name}`, was, fields, has),
    commands: [["regions", "set", name, ...flagsOf(fields)]],
  };
}

function groupEdits(before: FileLayout, file: FileLayout, config: ClusterConfig): Edit[] {
  const edited = file.groups.flatMap(({ name, group, input }): Edit[] => {
    const [old, now] = [named(before.groups, name), named(config.groups, name)];
    // Defaults follow from other fields and from the nodes, in the cluster as in the file.
    const wanted = pick(groupFields(group), (field) => shown(input[field]) !== shown(old?.input[field]));
    const isSettable = (field: string): boolean =>
      ["acceptors", "learners", "q1", "q2", "shape"].includes(field);
    const [settable, others] = [pick(wanted, isSettable), pick(wanted, (field) => !isSettable(field))];
    const [was, has] = [
      old === undefined ? {} : groupFields(old.group),
      now === undefined ? {} : groupFields(now),
    ];
    const refused: Edit = {
      differences: differencesOf(`groups.${name}`, was, others, has),
      commands: [],
      obstacle: "fixed",
    };
    if (old === undefined && now === undefined) {
      if (group.spans.length > 0) return [refused];
      const { acceptors: _, learners, ...rest } = settable;
      const commands = [
        ["groups", "add", name, ...flagsOf({ acceptors: group.acceptors, ...learners && { learners } })],
        ...Object.keys(rest).length === 0 ? [] : [["groups", "set", name, ...flagsOf(rest)]],
      ];
      return [refused, { differences: [listing(`groups.${name}`, false)], commands }];
    }
    const due = dueIn(was, settable, has);
    // A quorum that the command omits would get its default.
    const isChosen = (field: string): boolean =>
      field in input
        ? shown(input[field]) === shown(has[field])
        : now !== undefined && !("q1" in due || "q2" in due) && !hasDefaultQuorums(now);
    const quorums = ["acceptors", "q1", "q2"].some((field) => field in due)
      ? pick(has, (field) => /^q\d$/.test(field) && isChosen(field))
      : {};
    return [refused, {
      differences: described(`groups.${name}`, was, due, has),
      commands: [["groups", "set", name, ...flagsOf({ ...due, ...quorums })]],
    }];
  });
  const deleted = before.groups.filter(({ name, input }) =>
    input.name !== undefined && named(config.groups, name) && file.owners.every(({ group }) =>
      group !== name
    ) &&
    !config.regions?.some((region) => shardNames(region).includes(name))
  );
  return [...edited, ...deleted.map(({ name }) => deletionOf("groups", name))];
}

function hasDefaultQuorums({ acceptors, q1, q2 }: GroupConfig): boolean {
  return q1 === majority(acceptors.length) && q2 === q1;
}

/** A move for each range that has another owner in the files. */
function keyEdits(before: FileLayout, file: FileLayout, config: ClusterConfig): Edit[] {
  const groupsOf = (owner: Owner): readonly string[] => {
    const region = named(config.regions, owner.name);
    return isGlobal(owner)
      ? [config.global?.group ?? owner.group]
      : region?.policy
      ? shardNames(region)
      : [owner.group];
  };
  const keysOf = (...owners: Owner[]): readonly KeyRange[] =>
    normalized(owners.flatMap(groupsOf).flatMap((name) => named(config.groups, name)?.keys ?? []));
  const targets = file.owners.flatMap((owner) => {
    if (!named(file.regions, owner.name)?.isAdded) return [owner];
    if (!named(config.regions, owner.name)?.policy) return [];
    // An added region gets its first prefix with its policy.
    const prefix = firstPrefixOf(named(file.regions, owner.name)!.input) ?? defaultPrefix(owner.name);
    const given = named(before.regions, owner.name) ? [] : [prefixRange(prefix)];
    return [{ ...owner, keys: given.reduce(withoutRange, owner.keys) }];
  });
  const sources = before.owners.filter((one) => isGlobal(one) || named(file.owners, one.name));
  return targets.flatMap((target) => {
    const owned = keysOf(target);
    return sources.filter(({ name }) => name !== target.name).flatMap((source) =>
      target.keys.flatMap((range) => allWithin(source.keys, range)).filter((range) => !covers(owned, range))
        .map((range): Edit => {
          const foreign = allWithin(keysOf(source, target), range).reduce(withoutRange, [range]);
          const holders = config.groups.filter(({ keys }) =>
            foreign.some((part) => allWithin(keys, part).length > 0)
          );
          const prefix = prefixOf(range);
          const what = prefix === null
            ? `${shown(range.from)} up to ${range.to === null ? "the end" : shown(range.to)}`
            : shown(prefix);
          return {
            differences: [{
              key: `the home of ${what}`,
              before: titleOf(source),
              file: titleOf(target),
              cluster: holders.map(({ name }) => name).join(" and ") || titleOf(source),
            }],
            commands: [moveOf(range, source, target)],
            ...!covers(normalized(target.claims), range) && { obstacle: "unclaimed" },
          };
        })
    );
  });
}

export function moveOf(range: KeyRange, source: Owner, target: Owner): Words {
  const prefix = prefixOf(range);
  // A word that begins with a dash would be read as a flag.
  const flag = (name: string, key: string): Words => key.startsWith("-") ? [`${name}=${key}`] : [name, key];
  if (!prefix || prefix.startsWith("-")) {
    const bounds = prefix ? flag("--prefix", prefix) : [
      ...range.from === "" ? [] : flag("--from", range.from),
      ...range.to === null ? [] : flag("--before", range.to),
    ];
    return ["keys", "move", isGlobal(target) ? target.group : target.name, ...bounds];
  }
  if (isGlobal(target)) return ["global", "add", prefix];
  return isGlobal(source)
    ? ["global", "remove", prefix, "--to", target.name]
    : ["place", prefix, target.name];
}

function titleOf({ name }: Owner): string {
  return name === globalPolicy.name ? "global" : name;
}

function deletionOf(table: "regions" | "groups", name: string): Edit {
  return {
    differences: [listing(`${table}.${name}`, true)],
    commands: [[table, "remove", name]],
    obstacle: "deletion",
  };
}

export function listing(key: string, wasListed: boolean): Difference {
  const [before, file] = wasListed ? ["listed", none] : [none, "listed"];
  return { key, before, file, cluster: before };
}

/** Equal policies give equal fields, however they are spelled. */
function policyFields(
  home: string,
  policy: Omit<RegionPolicy, "name" | "group" | "balance" | "emptying"> & { readonly balance?: boolean },
): Fields {
  const {
    survive,
    replicas,
    localReads = "none",
    shards = "off",
    spares = 0,
    together = [],
    balance = true,
  } = policy;
  const { replaceAfterMs: wait = "default" } = policy;
  const others = typeof replicas === "string"
    ? replicas
    : [...new Set(replicas)].filter((name) => name !== home).sort();
  const replaceAfter = typeof wait === "number" ? formatDuration(wait) : wait;
  return {
    survive,
    replicas: others.length === 0 ? "home" : others,
    localReads,
    shards,
    spares,
    together,
    replaceAfter,
    balance,
  };
}

function groupFields(
  { id, acceptors, learners, proposers, ring, q1, q2, shape, leadMs, spans }: GroupConfig,
): Fields {
  const sets = { learners: learners.toSorted(), proposers: proposers.toSorted(), spans: spans.toSorted() };
  return { id, acceptors, ...sets, ring, q1, q2, shape, leadMs };
}

function flagsOf(fields: Fields): string[] {
  return Object.entries(fields).flatMap(([field, value]) => {
    const flag = `--${field.replace(/[A-Z]/g, "-$&").toLowerCase()}`;
    if (field === "together") {
      return ((value as Words).length === 0 ? ["none"] : value as Words).flatMap((one) => [flag, one]);
    }
    return [flag, typeof value === "boolean" ? value ? "on" : "off" : String(value)];
  });
}

function differencesOf(table: string, was: Fields, wanted: Fields, has: Fields): Difference[] {
  return described(table, was, dueIn(was, wanted, has), has);
}

function dueIn(was: Fields, wanted: Fields, has: Fields): Fields {
  return pick(wanted, (field) => ![shown(was[field]), shown(has[field])].includes(shown(wanted[field])));
}

function described(table: string, was: Fields, due: Fields, has: Fields): Difference[] {
  return Object.keys(due).map((field) => ({
    key: `${table}.${field}`,
    before: shown(was[field]),
    file: shown(due[field]),
    cluster: shown(has[field]),
  }));
}

function pick(fields: Fields, isKept: (field: string) => boolean): Fields {
  return Object.fromEntries(Object.entries(fields).filter(([field]) => isKept(field)));
}

export function shown(value: unknown): string {
  return JSON.stringify(value) ?? none;
}

export function named<T extends { readonly name: string }>(
  list: readonly T[] | undefined,
  name: string,
): T | undefined {
  return list?.find((one) => one.name === name);
}
