/**
 * The cluster of a dry run. Each step of a restore's plan depends on the results of the earlier ones, which a node cannot
 * try without committing them. So the node's own changes are applied to a copy of the configuration, and complete instantly.
 */
import { withoutRange, withRange } from "../../../core/key_ranges.ts";
import type { GroupSpec, KeyRange } from "../../../core/topology.ts";
import type { AdminChanges, ClusterConfig, GroupConfig } from "../../admin/api.ts";
import { addGroup } from "../../cluster/changes/keys.ts";
import { learnersOf } from "../../cluster/changes/learners.ts";
import { setGroup } from "../../cluster/changes/membership.ts";
import type { StartMoves } from "../../cluster/changes/move_jobs.ts";
import { addRegion, setRegion } from "../../cluster/changes/regions/changes.ts";
import { addGlobal } from "../../cluster/changes/regions/global.ts";
import { stepIfUp } from "../../cluster/changes/regions/shards.ts";
import { addGroups } from "../../cluster/changes/spanning.ts";
import type { Change } from "../../cluster/document/change.ts";
import type { ClusterDocument } from "../../cluster/document/document.ts";
import {
  globalPolicy,
  isGlobal,
  policyOf,
  type RegionPolicy,
  shardsOf,
} from "../../cluster/document/policy.ts";
import { allWithin } from "../../cluster/document/ranges.ts";
import { groupNamed } from "../../cluster/document/refusals.ts";
import { shardNames } from "../../cluster/regions/owner.ts";
import { configOf } from "../../cluster/status/config_of.ts";

type Method =
  | "addGroup"
  | "addGroups"
  | "setGroup"
  | "addRegion"
  | "setRegion"
  | "addGlobal"
  | "moveKeys"
  | "moveLogs";
export type LayoutChanges = {
  readonly [Name in Method]: (
    ...args: Parameters<AdminChanges[Name]>
  ) => Promise<Pick<ClusterConfig, "version">>;
};

export class Forecast {
  readonly changes: LayoutChanges;
  /** The groups of the logs that exist, after the changes. */
  readonly logs: Map<string, string> | null;
  #document: ClusterDocument;

  constructor(config: ClusterConfig, logs: ReadonlyMap<string, string> | null) {
    this.#document = documentOf(config);
    this.logs = logs && new Map(logs);
    const up = new Map(config.nodes.map(({ id }) => [id, 1]));
    const apply = (change: Change): Promise<{ readonly version: number }> =>
      Promise.resolve().then(() => this.#document = completed(change(this.#document)));
    this.changes = {
      addGroup: (name, roles) => apply(addGroup(name, roles, up)),
      addGroups: (groups) => apply(addGroups(groups, up)),
      setGroup: (name, update) => apply(setGroup(name, update)),
      addRegion: (name, region) => apply(addRegion(name, region, up, [], this.#move)),
      setRegion: (name, update) => apply(setRegion(name, update)),
      addGlobal: (prefix, global = {}) => apply(addGlobal(prefix, global, [], up, this.#move)),
      moveKeys: (target, { from = "", to = null }) => apply(this.#move({ from, to, target })),
      moveLogs: (target, { name }) => {
        this.logs?.set(name!, target);
        return Promise.resolve(this.#document);
      },
    };
  }

  config(): ClusterConfig {
    return { ...configOf(this.#document), moves: [], pending: [], pendingReasons: [] };
  }

  readonly #move: StartMoves = ({ target, logs, keepsGlobal, keepsShards, from, to }) => (document) => {
    const { id } = groupNamed(document, target);
    const staying = [
      id,
      ...keepsGlobal ? shardsOf(document.regions!.find(isGlobal)!) : [],
      ...keepsShards ? shardsOf(policyOf(document, id)!) : [],
    ];
    for (const [name, group] of logs && this.logs || []) {
      if (name.startsWith(logs!.prefix) && !staying.includes(groupNamed(document, group).id)) {
        this.logs!.set(name, target);
      }
    }
    const moved = document.groups.flatMap((one) =>
      staying.includes(one.id) ? [] : allWithin(one.keys, { from, to })
    );
    const keysOf = (group: GroupSpec): readonly KeyRange[] =>
      moved.reduce(group.id === id ? withRange : withoutRange, group.keys);
    return { ...document, groups: document.groups.map((group) => ({ ...group, keys: keysOf(group) })) };
  };
}

/** With the replicas and the shards that the cluster then adds. */
function completed(document: ClusterDocument): ClusterDocument {
  const groups = document.groups.map((group) => {
    const { next: _next, isNew: _isNew, ...rest } = group;
    return { ...rest, learners: learnersOf(group) };
  });
  const now = { ...document, groups };
  const grown = now.regions?.map((policy) => stepIfUp(now, policy, []))
    .find((next) => next.groups.length > groups.length);
  return grown === undefined ? now : completed(grown);
}

/** The inverse of `configOf`, as far as the changes above need it. */
function documentOf(config: ClusterConfig): ClusterDocument {
  const { version, cluster, nodes, groups, regions = [], global, lostGroups = [] } = config;
  const nodeIds = (names: readonly string[]): number[] =>
    names.flatMap((name) => nodes.find((node) => node.name === name)?.id ?? []);
  const groupId = (name: string): number => groups.find((group) => group.name === name)!.id;
  const specOf = ({ id, name, q1, q2, shape, keys, leadMs, ...roles }: GroupConfig): GroupSpec => ({
    ...{ id, name, q1, q2, shape, keys, leadMicros: leadMs * 1_000, spans: roles.spans.map(groupId) },
    acceptors: nodeIds(roles.acceptors),
    learners: nodeIds(roles.learners),
    proposers: nodeIds(roles.proposers),
    members: nodeIds(roles.ring),
  });
  const policies = regions.flatMap((region): RegionPolicy[] => {
    if (!region.policy) return [];
    const { state: _state, emptying: _emptying, balance: _balance, ...rest } = region.policy;
    const settings = { ...rest, ...region.policy.balance === false && { balance: false as const } };
    const [group, ...moreGroups] = shardNames(region).map(groupId);
    return [{ ...settings, name: region.name, group: group!, ...moreGroups.length > 0 && { moreGroups } }];
  });
  return {
    format: 1,
    version,
    cluster,
    // With the merge `rr`, a plan has no steps.
    order: { merge: "ts" },
    skipRate: 0,
    skipIntervalMs: 0,
    nodes: nodes.filter(({ state }) => state !== "invited").map(({ state, ...node }) => ({
      ...node,
      ...state === "drained" && { isDrained: true },
      ...state === "leaving" && { isLeaving: true },
    })),
    nextNode: 0,
    groups: groups.map(specOf),
    meta: specOf(config.configurationGroup ?? groups[0]!),
    regions: [...policies, ...global ? [{ ...globalPolicy, group: groupId(global.group) }] : []],
    lostGroups: lostGroups.map(({ id, name }) => ({ id, name })),
  };
}
