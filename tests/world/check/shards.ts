/**
 * Judges every configuration that a node of a cluster with shards adopts, and the step to it from the one before. What the
 * plan's operator has not ordered was automatic. It shares no code with the product's assertions (docs/design/scaling.md).
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import type { GroupSpec, KeyRange, Topology } from "../../../core/topology.ts";
import type { ClusterDocument } from "../../../edge/cluster/document.ts";
import { prefixRange } from "../../../edge/cluster/prefixes.ts";
import type { RegionPolicy } from "../../../edge/cluster/regions/policy.ts";
import type { RunningNode } from "../../../edge/node/start_node.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { has } from "../features/feature.ts";
import { shardedRegion, tenantsPrefix } from "../features/shards.ts";
import type { World } from "../world.ts";
import { ownerOf } from "./residency.ts";

export type Snapshot = Pick<
  ClusterDocument,
  "version" | "nodes" | "groups" | "meta" | "regions" | "moves" | "openMoves" | "lostGroups"
>;

/** A boundary that matches lies inside a tenant, the keys of etcd, or those of a lock. */
const inseparable = new RegExp(`^${tenantsPrefix}[^/]*/.|^etcd/.|\\.lock/.`, "s");
/** What can make a healthy member look silent. */
const outages = ["a restart", "a partition", "a stall", "a bad network"] as const;
/** For this long, a node that has failed may still be given a new shard. */
const undetectedMs = 1_000;

export class ShardChanges {
  readonly counts = { shardsCreated: 0, shardsRemoved: 0, shardVotesMoved: 0, shardKeysMoved: 0 };
  readonly #world: World;
  readonly #snapshots = new Map<number, Snapshot>();

  constructor(world: World) {
    this.#world = world;
  }

  /** Observes the configurations that a node adopts, which replace the content of `topology`. */
  started(id: NodeId, node: RunningNode, topology: Topology): void {
    const { steps, upgrade, loop } = this.#world;
    const configure = node.configure.bind(node);
    node.configure = () => {
      const snapshot: Snapshot = { ...topology as ClusterDocument };
      configure();
      if (!(snapshot.version > 0)) return;
      this.#snapshots.set(snapshot.version, snapshot);
      this.#keepNewQuorums(snapshot);
      // The node would catch a violation, and adopt the configuration again.
      try {
        upgrade.adopted(snapshot);
        steps.adopted(id, snapshot);
      } catch (error) {
        loop.fail(error);
      }
    };
  }

  /** A repair needs its shard's quorum. So a permanent fault is undone if it has hit most nodes of a shard that was about to be created. */
  #keepNewQuorums({ version, groups }: Snapshot): void {
    const world = this.#world;
    const { faults: { broken }, machines, network, plan, loop } = world;
    const isLost = groups.some(({ id, acceptors }) =>
      this.#snapshots.get(version - 1)?.groups.every((old) => old.id !== id) &&
      2 * acceptors.filter((node) => broken.has(node)).length >= acceptors.length
    );
    if (!isLost || world.elapsedMs > plan.safetyMs + undetectedMs) return;
    if (plan.permanentFault === "cut") network.mendAll();
    else for (const node of broken) loop.queue.after(0, () => world.start(machines.get(node)!));
    broken.clear();
  }

  /** Whether both groups have been shards of the region at the same time. */
  wereShards(...names: readonly string[]): boolean {
    return [...this.#snapshots.values()].some((snapshot) =>
      names.every((name) => shardsIn(snapshot).some((group) => group.name === name))
    );
  }

  check(): void {
    const all = [...this.#snapshots.values()].sort((a, b) => a.version - b.version);
    for (const [at, after] of all.entries()) {
      const before = all[at - 1] ?? after;
      const require = (holds: boolean, what: string): void =>
        demand(holds, "shards", () => `version ${after.version} of the configuration ${what}`);
      this.#checkKeys(before, after, require);
      this.#checkResidency(after, require);
      this.#checkSurvival(before, after, require);
      this.#count(before, after);
    }
  }

  /** Invariants 1 and 3. */
  #checkKeys(before: Snapshot, after: Snapshot, require: (holds: boolean, what: string) => void): void {
    const bounds = [before, after].flatMap(({ groups }) =>
      groups.flatMap(({ keys }) => keys.map(({ from }) => from))
    );
    for (const key of new Set(bounds)) {
      require(
        !inseparable.test(key) || this.#ordered.some(({ from, to }) => key === from || key === to),
        `cuts at "${key}"`,
      );
      if (this.#ordered.some(({ from, to }) => from <= key && (to === null || key < to))) continue;
      const [was, is] = [before, after].map((one) => policyWith(one, ownerOf(one, key))?.name);
      require(was === is, `takes "${key}" from the policy ${was} to ${is}`);
    }
  }

  /** Invariant 1. check/residency.ts ties the data on the disks to these roles. */
  #checkResidency(snapshot: Snapshot, require: (holds: boolean, what: string) => void): void {
    const { plan } = this.#world;
    const isAtHome = [policyIn(plan.topology)!, policyIn(snapshot)!]
      .every(({ survive, replicas }) => survive === "node" && replicas === "home");
    if (!isAtHome || has(plan, "policies")) return;
    for (const { name, acceptors, learners, next } of shardsIn(snapshot)) {
      // A group that an operator has made may be adopted with its roles.
      if (!name.startsWith(shardedRegion)) continue;
      const abroad = [...acceptors, ...learners, ...next?.learners ?? []].find((node) =>
        plan.topology.nodes.find(({ id }) => id === node)!.region !== shardedRegion
      );
      require(abroad === undefined, `gives n${abroad} a role in ${name}, outside its region`);
    }
  }

  /** Invariant 2. */
  #checkSurvival(before: Snapshot, after: Snapshot, require: (holds: boolean, what: string) => void): void {
    const { members, plan, errors: { causes } } = this.#world;
    const gone = before.nodes.find(({ id }) => after.nodes.every((node) => node.id !== id || node.isLeaving));
    require(gone === undefined || members.departs(gone.id), `removes ${gone?.name}`);
    for (const group of [...shardsIn(after), after.meta]) {
      const old = [...before.groups, before.meta].find(({ id }) => id === group.id);
      require(group.forcedEpoch === undefined, `forces a recovery of ${group.name}`);
      if (old === undefined) require(spareVotes(group) >= 1, `adds ${group.name}, which survives no failure`);
      const isOrdered = has(plan, "policies") || policyIn(before)!.survive !== policyIn(after)!.survive;
      if (old === undefined || old.acceptors.some((node) => members.departs(node)) || isOrdered) continue;
      // Five votes become three when a region gets shards, or when the configuration has fewer nodes.
      const dropped = old.acceptors.filter((node) => !group.acceptors.includes(node));
      require(spareVotes(group) >= Math.min(1, spareVotes(old)), `leaves ${group.name} without a spare vote`);
      const mayRepair = dropped.length > 0 && outages.some((cause) => causes.lastAt(cause) > -Infinity);
      require(
        survivesHost(after, group) || !survivesHost(after, old) || mayRepair || has(plan, "drains"),
        `lets one host stop ${group.name}`,
      );
    }
  }

  #count(before: Snapshot, after: Snapshot): void {
    const [old, now] = [shardsIn(before), shardsIn(after)];
    this.counts.shardsCreated += Math.max(0, now.length - old.length);
    this.counts.shardsRemoved += Math.max(0, old.length - now.length);
    for (const { id, acceptors, keys } of old) {
      const group = now.find((one) => one.id === id);
      if (group?.acceptors.some((node) => !acceptors.includes(node))) this.counts.shardVotesMoved++;
      if (group && JSON.stringify(group.keys) !== JSON.stringify(keys) && id === old[0]!.id) {
        this.counts.shardKeysMoved++;
      }
    }
  }

  /** The ranges that the operator or a tenant may move. */
  get #ordered(): KeyRange[] {
    const { plan } = this.#world;
    const folder = (prefix: string): KeyRange => ({ from: prefix, to: `${prefix}\xff` });
    return [
      ...has(plan, "placements") ? ["b-home", "y-home"].map(folder) : [],
      ...plan.wipe
        ? ["etcd/", ...plan.wipe.prelude.move ? [plan.wipe.prelude.move.prefix] : []].map(prefixRange)
        : [],
      ...plan.orders.flatMap((order) =>
        "from" in order ? order : "prefix" in order ? folder(order.prefix) : []
      ),
    ];
  }
}

/** The groups of the sharded region, the first shard first. */
export function shardsIn(snapshot: Pick<Snapshot, "regions" | "groups">): GroupSpec[] {
  const { group, moreGroups = [] } = policyIn(snapshot)!;
  return [group, ...moreGroups].flatMap((id) => snapshot.groups.filter((one) => one.id === id));
}

export function policyIn({ regions = [] }: Pick<Snapshot, "regions" | "groups">): RegionPolicy | undefined {
  return regions.find(({ name }) => name === shardedRegion);
}

function policyWith({ regions = [] }: Snapshot, id: GroupId): RegionPolicy | undefined {
  return regions.find(({ group, moreGroups = [] }) => group === id || moreGroups.includes(id));
}

function spareVotes({ acceptors, q1, q2 }: GroupSpec): number {
  return acceptors.length - Math.max(q1, q2);
}

export function survivesHost({ nodes }: Pick<Snapshot, "nodes">, group: GroupSpec): boolean {
  const hostOf = (node: NodeId): string => nodes.find(({ id }) => id === node)?.host ?? `n${node}`;
  const hosts = group.acceptors.map(hostOf);
  return hosts.every((lost) => hosts.filter((host) => host === lost).length <= spareVotes(group));
}
