/**
 * Compares the layout in a backup with a cluster's. It returns the changes that would recreate it, and the differences that
 * would remain. Nodes are matched by region, never only by name. Nothing here does I/O.
 */
import { covers, normalized } from "../../../core/key_ranges.ts";
import { majority as majorityOf } from "../../../core/quorum.ts";
import type { KeyRange } from "../../../core/topology.ts";
import type { ChangeOptions } from "../../admin/api.ts";
import type { ClusterConfig, GroupConfig, RegionConfig } from "../../cluster/document/config_view.ts";
import { rangeText } from "../../cluster/changes/keys.ts";
import { prefixOf, prefixRange } from "../../cluster/document/prefixes.ts";
import { allWithin } from "../../cluster/document/ranges.ts";
import { policyFlags } from "../../cluster/regions/flags.ts";
import { areSiblings, isPlaced, regionOfGroup, shardNames } from "../../cluster/regions/owner.ts";
import { defaultPrefix, globalGroup, regionsToSurvive } from "../../cluster/document/policy.ts";
import type { SavedLog } from "../file/content.ts";
import { type Layout, savedLayout } from "../file/layout.ts";
import type { LayoutChanges } from "./forecast.ts";
import { shardFor, shardingUpdate, unpinned } from "./shards.ts";

/** What is restored. */
export interface Scope {
  /** Undefined for the whole backup. A smaller scope changes no group or policy that exists. */
  readonly ranges: readonly KeyRange[] | undefined;
  /** Undefined if they are not known in advance. */
  readonly logs: readonly Pick<SavedLog, "name" | "group">[] | undefined;
  /** Take keys even from groups that the backup does not know. */
  readonly isForced: boolean;
  /** The groups of those of `logs` that the cluster has already. Null if it has logs, and `logs` are not known. */
  readonly existingLogs: ReadonlyMap<string, string> | null;
}

export interface Step {
  /** An imperative, which also identifies the step. */
  readonly text: string;
  /** Moves do not depend on each other. Any other step changes the rest of the plan. */
  readonly isMove?: true;
  run(admin: LayoutChanges, options: ChangeOptions): Promise<Pick<ClusterConfig, "version">>;
}

export interface Plan {
  readonly steps: readonly Step[];
  /** For each group of the backup, the one in which its logs are created. */
  readonly homes: ReadonlyMap<string, string>;
  /** Data that will be stored in a region in which it was not, one sentence each. */
  readonly relocations: readonly string[];
  /** All other differences. */
  readonly differences: readonly string[];
}

/** A group as it will be after the steps. */
interface Place {
  readonly name: string;
  readonly regions: readonly string[];
}

type Policy = NonNullable<RegionConfig["policy"]>;
type Roles = Pick<GroupConfig, "acceptors" | "learners">;

const namedMax = 10;

/** `isAllowed`: false for a step that must not be taken, or has failed. */
export function planLayout(
  saved: Layout,
  config: ClusterConfig,
  scope: Scope,
  isAllowed: (step: Step) => boolean,
): Plan {
  return new Planner(saved, config, scope, isAllowed).plan();
}

/** A relocation, if the group is outside the region of its policy. Without a policy, its saved regions count. */
export function displacement(saved: Layout | undefined, now: Layout, group: string): readonly string[] {
  const regionsIn = (layout: Layout | undefined): readonly string[] | undefined =>
    layout?.groups.filter(({ name }) => name === group).map((one) => placeOf(layout, one).regions)[0];
  const regions = regionsIn(now)!;
  const { name: home, policy } = regionOfGroup(now, group) ?? {};
  const isEverywhere = now.global?.group === group || policy?.replicas === "all" ||
    policy?.survive === "region";
  const allowed = policy
    ? [home!, ...Array.isArray(policy.replicas) ? policy.replicas : []]
    : regionsIn(saved) ?? regions;
  // A group that has all its former regions has been extended on purpose.
  const isExtended = !policy && allowed.every((region) => regions.includes(region));
  if (isEverywhere || isExtended || regions.every((region) => allowed.includes(region))) return [];
  return [
    `group ${group}: it is stored in ${regions.join(", ")}, and its data belongs in ${allowed.join(", ")}`,
  ];
}

class Planner {
  readonly #saved: Layout;
  readonly #now: Layout;
  /** The nodes that can get a role. */
  readonly #members: Layout["nodes"];
  readonly #scope: Scope;
  readonly #isAllowed: (step: Step) => boolean;
  readonly #steps: Step[] = [];
  readonly #relocations: string[] = [];
  readonly #differences: string[] = [];
  /** For each saved group, the one that stands for it. */
  readonly #places = new Map<string, Place>();

  constructor(saved: Layout, config: ClusterConfig, scope: Scope, isAllowed: (step: Step) => boolean) {
    this.#saved = saved;
    this.#now = savedLayout(config);
    this.#members = config.nodes.filter(({ state }) => state === "member");
    this.#scope = scope;
    this.#isAllowed = isAllowed;
  }

  plan(): Plan {
    const groups = ordinary(this.#saved).filter((group) => this.#isInScope(group));
    for (const group of ordinary(this.#saved)) {
      const known = this.#counterpart(group);
      if (known !== undefined) this.#places.set(group.name, placeOf(this.#now, known));
    }
    // An operator has laid this cluster out in another way, which only the placement of data overrides.
    const names = Array.from(this.#places.values(), ({ name }) => name);
    let foreign = ordinary(this.#now).filter(({ name, keys }) =>
      keys.length > 0 && !names.some((one) => areSiblings(this.#now, name, one)) && !this.#scope.isForced
    );
    const added = this.#scope.ranges === undefined ? this.#planSpanning(foreign) : [];
    // Otherwise the only group of a new cluster would keep the keys of the spanned groups.
    const spanned = [...added, ...this.#now.groups].flatMap(({ spans }) => spans);
    if (foreign.length === 1 && groups.some(({ name }) => spanned.includes(name))) foreign = [];
    const planned = new Set<RegionConfig>();
    for (const group of groups.filter((one) => !added.includes(one))) {
      const region = regionOfGroup(this.#saved, group.name);
      if (region === undefined) this.#planGroup(group, foreign);
      else if (!planned.has(region)) this.#planRegion(region);
      if (region !== undefined) planned.add(region);
    }
    const { existingLogs } = this.#scope;
    const homes = new Map<string, string>();
    for (const group of groups) {
      const owners = this.#planKeys(group, foreign);
      if (existingLogs === null && !this.#places.has(group.name)) {
        // The first of its logs may exist already, in any group. The others follow it.
        const regions = regionsOf(this.#now.nodes);
        this.#compare(`any logs of group ${group.name}`, group, { name: "unknown", regions });
        continue;
      }
      const home = this.#places.get(group.name) ??
        this.#substitute(group, [...this.#joined(group), ...owners]);
      homes.set(group.name, home.name);
      this.#planLogs(group, home);
    }
    if (existingLogs === null && regionsOf(this.#now.nodes).length > 1) {
      this.#differences.push(
        "logs that exist already stay in their regions, since a pipe lists its logs too late",
      );
    }
    return { steps: this.#steps, homes, relocations: this.#relocations, differences: this.#differences };
  }

  #isInScope(group: GroupConfig): boolean {
    const { ranges, logs } = this.#scope;
    return ranges === undefined || this.#pieces(group).length > 0 ||
      (logs?.some((log) => log.group === group.name) ?? true);
  }

  /** The existing group with the same policy, or else the same name. */
  #counterpart(group: GroupConfig): GroupConfig | undefined {
    const now = this.#now;
    const region = regionOfGroup(this.#saved, group.name);
    const present = now.regions?.find(({ name }) => name === region?.name);
    const managed = this.#saved.global?.group === group.name
      ? now.global?.group
      : present && shardFor(region!, group.name, present);
    const named = ordinary(now).find(({ name }) => name === (managed ?? group.name));
    if (named === undefined || managed !== undefined) return named;
    // The first region's group is usually `main`, and that may be another region's here.
    const owner = regionOfGroup(now, named.name)?.name;
    const isTaken = owner !== undefined && (region !== undefined || hasPolicy(this.#saved, owner));
    return isTaken ? undefined : named;
  }

  #planGroup(group: GroupConfig, foreign: readonly GroupConfig[]): void {
    if (this.#saved.global?.group === group.name) this.#planGlobal(group);
    else this.#planHandMade(group, foreign, this.#counterpart(group));
  }

  /** Only a new group can be spanned, so all are added in one step. Returns those. */
  #planSpanning(foreign: readonly GroupConfig[]): readonly GroupConfig[] {
    const { groups } = this.#saved;
    const existing = (name: string): GroupConfig | undefined =>
      this.#now.groups.find((one) => one.name === name);
    const isPossible = (name: string): boolean =>
      !existing(name) && this.#rolesFor(groups.find((one) => one.name === name)!) !== null;
    const spanning = groups.filter(({ spans }) => spans.length > 0);
    const names = spanning.map(({ name, spans }) => [name, ...spans]).filter((all) => all.every(isPossible))
      .flat();
    const added = groups.filter(({ name }) => names.includes(name));
    const specs = added.map((group) => {
      const { name, spans, leadMs } = group;
      const { acceptors, learners } = this.#rolesFor(group)!;
      // A node has the logs of a spanned group only if it replicates this one too.
      const merging = added.filter((one) =>
        spans.includes(one.name) && one.learners.every((node) => group.learners.includes(node))
      )
        .flatMap((one) => this.#rolesFor(one)!.learners);
      return {
        name,
        acceptors,
        learners: [...new Set([...learners, ...merging])],
        leadMs,
        ...spans.length > 0 && { spans },
      };
    });
    const isTaken = added.length > 0 && (foreign.length === 0 || this.#now.groups.length === 1) &&
      this.#take({
        text: `add groups ${
          some(specs.map(({ name, spans }) => spans ? `${name} (spanning ${spans.join(" ")})` : name))
        }`,
        run: (admin, options) => admin.addGroups(specs, options),
      });
    for (const spec of isTaken ? specs : []) this.#places.set(spec.name, placeOf(this.#now, spec));
    for (const group of spanning.filter((one) => !isTaken || !added.includes(one))) {
      const { name, spans } = group;
      const known = existing(name);
      if (known?.spans.toSorted().join() === spans.toSorted().join()) {
        this.#planHandMade(group, foreign, known);
      } else {
        const remedy = spans.some(existing)
          ? "; an existing group cannot be spanned, so start a new cluster with all of these or none"
          : "";
        this.#differences.push(`group ${name}, which spanned ${spans.join(", ")}, is absent${remedy}`);
      }
    }
    return isTaken ? added : [];
  }

  #planRegion(saved: RegionConfig): void {
    const { name } = saved;
    const policy = saved.policy!;
    const shards = shardNames(saved).map((shard) => this.#saved.groups.find((one) => one.name === shard)!);
    const group = { ...shards[0]!, keys: shards.flatMap(({ keys }) => keys) };
    const regions = regionsOf(this.#members);
    const had = policyText(policy);
    let has = this.#now.regions?.find((region) => region.name === name)?.policy ?? undefined;
    const listed = [policy.replicas].flat().filter((one) => regions.includes(one));
    const possible: Policy = {
      ...policy,
      survive: regions.length < regionsToSurvive ? "node" : policy.survive,
      replicas: typeof policy.replicas === "string" ? policy.replicas : listed.length > 0 ? listed : "home",
    };
    const { survive, replicas, localReads } = possible;
    const update = {
      survive,
      replicas,
      ...(localReads ?? has?.localReads) && { localReads: localReads ?? "none" as const },
    };
    const sharding = has ?? {};
    let step: Step | undefined;
    let target = has?.group;
    if (has === undefined && regions.includes(name)) {
      const adopted = this.#adoptable(group, name);
      const prefix = this.#prefixOf(group, defaultPrefix(name));
      const given = {
        ...update,
        ...prefix !== undefined && { prefix },
        ...adopted !== undefined && { group: adopted },
      };
      target = adopted ?? name;
      if (this.#mayPlace(adopted ?? name) && (this.#scope.ranges === undefined || prefix !== undefined)) {
        step = {
          text: `add region ${name} with ${policyText(possible)}`,
          run: (admin, options) => admin.addRegion(name, given, options),
        };
      }
    } else if (
      has !== undefined && policyText(has) !== policyText(possible) && this.#scope.ranges === undefined
    ) {
      step = {
        text: `set region ${name} to ${policyText(possible)}`,
        run: (admin, options) => admin.setRegion(name, update, options),
      };
    }
    if (step !== undefined && this.#take(step)) {
      const isNew = has === undefined;
      has = possible;
      const kept = placeOf(this.#saved, group).regions.filter((one) => regions.includes(one));
      const stored = replicas === "all" ? regions : survive === "node" ? [name, ...listed] : kept;
      for (const shard of shardNames(saved)) {
        this.#places.set(shard, { name: isNew ? target! : this.#places.get(shard)!.name, regions: stored });
      }
    }
    if (has !== undefined) this.#planSharding(name, policy, sharding);
    if (has !== undefined && policyText(has) === had) return;
    const is = has !== undefined
      ? `has ${policyText(has)}`
      : regions.includes(name)
      ? "has no policy"
      : "has no nodes";
    this.#differences.push(`region ${name} ${is}; it had ${had}`);
  }

  /** A step of its own, because a cluster that refuses it still needs the region. */
  #planSharding(name: string, saved: Policy, has: Partial<Policy>): void {
    const update = shardingUpdate(saved, has, this.#members.filter(({ region }) => region === name).length);
    const flags = policyFlags(update).join(" ");
    const isTaken = flags !== "" && this.#scope.ranges === undefined && this.#take({
      text: `set region ${name} to ${flags}`,
      run: (admin, options) => admin.setRegion(name, update, options),
    });
    const wanted = shardingUpdate(saved, has);
    const isCapped = wanted.shards !== update.shards;
    const lacking = policyFlags(!isTaken ? wanted : isCapped ? { shards: saved.shards } : {}).join(" ");
    if (lacking !== "") this.#differences.push(`region ${name} no longer has ${lacking}`);
  }

  /** A new policy takes over an existing group of that name, and so places the data of others too. */
  #mayPlace(group: string): boolean {
    return this.#scope.ranges === undefined || this.#now.groups.every(({ name }) => name !== group);
  }

  /** The group that a new region takes over: the one with the saved name, or the only one if it votes there. */
  #adoptable(group: GroupConfig, region: string): string | undefined {
    const [only, ...others] = this.#now.groups;
    const isAtHome = others.length === 0 && !isPlaced(this.#now, only!.name) &&
      regionsOf(nodesNamed(this.#now, only!.acceptors)).join() === region;
    return this.#places.get(group.name)?.name ?? (isAtHome ? only!.name : undefined);
  }

  #planGlobal(group: GroupConfig): void {
    if (this.#now.global !== undefined) return;
    const adopted = this.#places.get(group.name)?.name;
    const prefix = this.#prefixOf(group);
    const isTaken = prefix !== undefined && this.#mayPlace(adopted ?? globalGroup) &&
      this.#take({
        text: `make the prefix ${JSON.stringify(prefix)} global`,
        run: (admin, options) =>
          admin.addGlobal(prefix, adopted === undefined ? {} : { group: adopted }, options),
      });
    if (isTaken) {
      this.#places.set(group.name, { name: adopted ?? globalGroup, regions: regionsOf(this.#members) });
    } else this.#differences.push(`there is no global data; group ${group.name} had it`);
  }

  #planHandMade(group: GroupConfig, foreign: readonly GroupConfig[], known: GroupConfig | undefined): void {
    const { name, q1, q2, shape } = group;
    const roles = this.#rolesFor(group);
    const was = placeOf(this.#saved, group);
    const had = rolesText(this.#saved, group);
    let has = known && rolesText(this.#now, known);
    if (roles !== null) {
      const majority = majorityOf(roles.acceptors.length);
      const quorums = roles.acceptors.length === group.acceptors.length
        ? { q1, q2 }
        : { q1: majority, q2: majority };
      const wanted = { ...group, ...roles, ...quorums };
      const text = rolesText(this.#now, wanted);
      const isNeeded = (): boolean =>
        foreign.length === 0 ||
        this.#pieces(group).some(({ owner }) =>
          this.#overrides(group, was, placeOf(this.#now, owner), foreign)
        );
      // A backup of a laptop must not cost a cluster its fault tolerance.
      const mayChange = known !== undefined && this.#scope.ranges === undefined &&
        !isPlaced(this.#now, name) &&
        roles.acceptors.length >= known.acceptors.length;
      const step: Step | null = known === undefined && isNeeded()
        ? {
          text: `add group ${name} on ${roles.acceptors.join(", ")}`,
          run: (admin, options) => admin.addGroup(name, roles, options),
        }
        : mayChange && has !== had && has !== text
        ? {
          text: `give group ${name} ${text}`,
          run: (admin, options) =>
            admin.setGroup(name, {
              acceptors: roles.acceptors,
              // The learners of a spanned group cannot be set, even to what they are.
              ...known.learners.toSorted().join() !== roles.learners.toSorted().join() &&
                { learners: roles.learners },
              ...quorums,
              shape,
            }, options),
        }
        : null;
      if (step !== null && this.#take(step)) {
        has = text;
        this.#places.set(name, placeOf(this.#now, wanted));
      }
    }
    if (has === had) return;
    this.#differences.push(`group ${name} ${has === undefined ? "is absent" : `has ${has}`}; it had ${had}`);
  }

  /** As many nodes in each region as before, as far as there are. Null if a region has none. */
  #rolesFor(group: GroupConfig): Roles | null {
    const savedNodes = this.#saved.nodes;
    const choose = (
      before: readonly string[],
      first: readonly string[],
      isAll: (region: string) => boolean,
    ) => {
      const nodes = nodesNamed(this.#saved, before);
      const rank = (name: string): number => first.includes(name) ? 0 : before.includes(name) ? 1 : 2;
      return regionsOf(nodes).map((region) =>
        this.#members.filter((node) => node.region === region).map(({ name }) => name)
          .sort((a, b) => rank(a) - rank(b) || before.indexOf(a) - before.indexOf(b))
          .slice(0, isAll(region) ? undefined : nodes.filter((node) => node.region === region).length)
      );
    };
    const acceptors = choose(group.acceptors, [], () => false);
    const learners = choose(
      [...new Set([...group.acceptors, ...group.learners])],
      acceptors.flat(),
      (region) => savedNodes.every((node) => node.region !== region || group.learners.includes(node.name)),
    );
    return acceptors.some(({ length }) => length === 0)
      ? null
      : { acceptors: acceptors.flat(), learners: learners.flat() };
  }

  /** Returns the groups that will have its keys. */
  #planKeys(group: GroupConfig, foreign: readonly GroupConfig[]): readonly Place[] {
    const owners = new Map<string, KeyRange[]>();
    for (const { range, owner } of this.#pieces(group)) {
      const target = this.#places.get(group.name) ?? this.#substitute(group, [this.#placeNamed(owner.name)]);
      const isWanted = areSiblings(this.#now, target.name, owner.name)
        ? this.#scope.ranges === undefined
        : foreign.length === 0 || this.#overrides(group, target, this.#placeNamed(owner.name), foreign);
      const moves = target.name !== owner.name && isWanted &&
        this.#take({
          text: `move ${rangesText([range])} to group ${target.name}`,
          isMove: true,
          run: (admin, options) =>
            admin.moveKeys(target.name, range, { ...options, ...unpinned(this.#now, target.name) }),
        });
      const name = moves ? target.name : owner.name;
      if (!owners.has(name)) owners.set(name, []);
      owners.get(name)!.push(range);
    }
    for (const [name, ranges] of owners) this.#compare(rangesText(ranges), group, this.#placeNamed(name));
    return Array.from(owners.keys(), (name) => this.#placeNamed(name));
  }

  /** In a cluster with groups of its own: whether keys of `group` leave `owner` nevertheless. */
  #overrides(group: GroupConfig, target: Place, owner: Place, foreign: readonly GroupConfig[]): boolean {
    const strays = beyond(owner, target).length > 0;
    if (!hasRest(group)) return strays || beyond(target, owner).length > 0;
    // The operator has taken this range out of "everything else" on purpose.
    return strays && !foreign.some((one) => one.name === owner.name && !hasRest(one));
  }

  /** The group for the data of one that is absent: the first of `owners`, unless only another is within its regions. */
  #substitute(group: GroupConfig, owners: readonly Place[]): Place {
    const was = placeOf(this.#saved, group);
    const all = [...owners, ...ordinary(this.#now).map(({ name }) => this.#placeNamed(name))];
    return all.find((place) => beyond(place, was).length === 0) ?? all[0]!;
  }

  /** Where some of its logs exist already. The others join them, as a queue and its dead-letter log must. */
  #joined(group: GroupConfig): readonly Place[] {
    const { logs = [], existingLogs } = this.#scope;
    const names = logs.flatMap((log) => log.group === group.name ? existingLogs?.get(log.name) ?? [] : []);
    return Array.from(new Set(names), (name) => this.#placeNamed(name));
  }

  #planLogs(group: GroupConfig, home: Place): void {
    const { logs, existingLogs } = this.#scope;
    if (logs === undefined) return this.#compare(`any logs of group ${group.name}`, group, home);
    const hasPlace = this.#places.has(group.name);
    const homes = new Map<string, string[]>();
    for (const { name } of logs.filter((log) => log.group === group.name)) {
      const existing = existingLogs?.get(name) ?? home.name;
      const moves = !areSiblings(this.#now, existing, home.name) && hasPlace && this.#take({
        text: `move log ${name} to group ${home.name}`,
        isMove: true,
        run: (admin, options) =>
          admin.moveLogs(home.name, { name }, { ...options, ...unpinned(this.#now, home.name) }),
      });
      const where = moves ? home.name : existing;
      if (!homes.has(where)) homes.set(where, []);
      homes.get(where)!.push(name);
    }
    for (const [where, names] of homes) {
      this.#compare(`${names.length === 1 ? "log" : "logs"} ${some(names)}`, group, this.#placeNamed(where));
    }
  }

  /** Records where data of `group` ends up, unless that is where it was. */
  #compare(data: string, group: GroupConfig, place: Place): void {
    const was = placeOf(this.#saved, group);
    if (beyond(place, was).length > 0) {
      this.#relocations.push(
        `${data}: in ${place.regions.join(", ")} (group ${place.name}), formerly only in ${
          was.regions.join(", ")
        }`,
      );
    } else if (!areSiblings(this.#now, place.name, this.#places.get(group.name)?.name ?? "")) {
      this.#differences.push(`${data}: in group ${place.name}, formerly in group ${group.name}`);
    }
  }

  /** The group's saved ranges within the scope, split by their present owners. */
  #pieces({ keys }: GroupConfig): readonly { readonly range: KeyRange; readonly owner: GroupConfig }[] {
    const wanted = common(keys, this.#scope.ranges ?? keys);
    return this.#now.groups.flatMap((owner) => common(wanted, owner.keys).map((range) => ({ range, owner })));
  }

  /** A prefix whose keys the group had, for a call that needs one. */
  #prefixOf({ keys }: GroupConfig, preferred?: string): string | undefined {
    const ranges = common(keys, this.#scope.ranges ?? keys);
    return [preferred ?? "", ...ranges.map(({ from }) => from)]
      .find((prefix) => prefix !== "" && covers(ranges, prefixRange(prefix)));
  }

  #placeNamed(name: string): Place {
    return [...this.#places.values()].find((place) => place.name === name) ??
      placeOf(this.#now, this.#now.groups.find((group) => group.name === name)!);
  }

  #take(step: Step): boolean {
    // With the merge `rr`, keys cannot move.
    if (this.#now.merge !== "ts" || !this.#isAllowed(step)) return false;
    this.#steps.push(step);
    return true;
  }
}

function ordinary({ groups }: Layout): readonly GroupConfig[] {
  return groups.filter(({ spans }) => spans.length === 0);
}

/** Whether it has the keys that no range was made for. */
function hasRest({ keys }: GroupConfig): boolean {
  return keys.some(({ from }) => from === "");
}

function hasPolicy({ regions = [] }: Layout, region: string): boolean {
  return regions.some(({ name, policy }) => name === region && policy !== null);
}

function nodesNamed({ nodes }: Layout, names: readonly string[]): Layout["nodes"] {
  return names.flatMap((name) => nodes.find((node) => node.name === name) ?? []);
}

function regionsOf(nodes: Layout["nodes"]): readonly string[] {
  return [...new Set(nodes.map(({ region }) => region))];
}

function placeOf(layout: Layout, { name, acceptors, learners }: Roles & { readonly name: string }): Place {
  return { name, regions: regionsOf(nodesNamed(layout, [...acceptors, ...learners])) };
}

/** The regions of `place` that `other` lacks. */
function beyond(place: Place, other: Place): readonly string[] {
  return place.regions.filter((region) => !other.regions.includes(region));
}

function common(ranges: readonly KeyRange[], others: readonly KeyRange[]): readonly KeyRange[] {
  // 0.2.0 lists the ranges of a configuration file in its order.
  const sorted = normalized(others);
  return normalized(ranges).flatMap((range) => allWithin(sorted, range));
}

/** Equal for equal policies. */
function policyText({ survive, replicas, localReads }: Policy): string {
  const reads = localReads === undefined ? "" : ` --local-reads ${localReads}`;
  return `--survive ${survive} --replicas ${[replicas].flat().toSorted().join()}${reads}`;
}

/** Equal for groups that differ only in the names of their nodes. */
function rolesText(layout: Layout, group: GroupConfig): string {
  const { acceptors, q1, q2, shape } = group;
  const voters = nodesNamed(layout, acceptors);
  const counts = regionsOf(voters).toSorted().map((region) =>
    `${region} (${voters.filter((node) => node.region === region).length})`
  );
  const majority = majorityOf(acceptors.length);
  return [
    `acceptors in ${counts.join(", ")}`,
    `replicas in ${placeOf(layout, group).regions.toSorted().join(", ")}`,
    ...q1 === majority && q2 === majority ? [] : [`quorums ${q1} and ${q2}`],
    ...shape === "star" ? [] : [`shape ${shape}`],
  ].join(" and ");
}

function rangesText(ranges: readonly KeyRange[]): string {
  return some(ranges.map((range) => prefixOf(range) ? `keys ${range.from}*` : rangeText(range)));
}

export function some(names: readonly string[]): string {
  const more = names.length > namedMax ? ` and ${names.length - namedMax} more` : "";
  return `${names.slice(0, namedMax).join(", ")}${more}`;
}
