/**
 * Judges every configuration that a node of a cluster with shards adopts, and the step to it from the one before. What the
 * plan's operator has not ordered was automatic. It shares no code with the product's assertions (docs/design/scaling.md).
 */
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import type { GroupSpec, KeyRange, Topology } from "../../../core/topology.ts";
import type { ClusterDocument } from "../../../edge/cluster/document/document.ts";
import { silentIn } from "../../../edge/cluster/document/placement.ts";
import { prefixRange } from "../../../edge/cluster/document/prefixes.ts";
import type { RegionPolicy } from "../../../edge/cluster/document/policy.ts";
import type { RunningNode } from "../../../edge/node/start_node.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { has } from "../features/feature.ts";
import { shardedRegion, tenantsPrefix } from "../features/shards.ts";
import type { World } from "../world.ts";
import { checkHosts, spareVotes } from "./hosts.ts";
import { ownerOf } from "./residency.ts";

export type Snapshot = Pick<
  ClusterDocument,
  "version" | "nodes" | "groups" | "meta" | "regions" | "moves" | "openMoves" | "lostGroups"
>;

/** A boundary that matches lies inside a tenant, the keys of etcd, or those of a lock. */
const inseparable = new RegExp(`^${tenantsPrefix}[^/]*/.|^etcd/.|\\.lock/.`, "s");
const pollMs: Millis = 100;

const noCounts = { shardsCreated: 0, shardsRemoved: 0, shardVotesMoved: 0, shardKeysMoved: 0 };

export class ShardChanges {
  readonly counts = { ...noCounts };
  readonly #world: World;
  readonly #snapshots = new Map<number, Snapshot>();
  /** For each node that has been silent or full, the newest version when that was first seen. */
  readonly #failedAt = new Map<NodeId, number>();

  constructor(world: World) {
    this.#world = world;
  }

  /** Observes the configurations that a node adopts, which replace the content of `topology`. */
  started(id: NodeId, node: RunningNode, topology: Topology): void {
    const { steps, loop } = this.#world;
    const configure = node.configure.bind(node);
    node.configure = () => {
      const snapshot: Snapshot = { ...topology as ClusterDocument };
      configure();
      if (!(snapshot.version > 0)) return;
      if (this.#snapshots.size === 0) loop.queue.after(0, () => this.#watchFailures());
      this.#snapshots.set(snapshot.version, snapshot);
      // The node would catch a violation, and adopt the configuration again.
      try {
        steps.adopted(id, snapshot);
      } catch (error) {
        loop.fail(error);
      }
    };
  }

  #watchFailures(): void {
    const { machines, loop } = this.#world;
    for (const { id, disk, incarnation } of machines.values()) {
      const failed = incarnation?.up && !disk.full ? silentIn(incarnation.node!.view()) : [id];
      for (const node of failed) {
        if (!this.#failedAt.has(node)) this.#failedAt.set(node, Math.max(...this.#snapshots.keys()));
      }
    }
    loop.queue.after(pollMs, () => this.#watchFailures());
  }

  /** Whether both groups have been shards of the region at the same time. */
  wereShards(...names: readonly string[]): boolean {
    return [...this.#snapshots.values()].some((snapshot) =>
      names.every((name) => shardsIn(snapshot).some((group) => group.name === name))
    );
  }

  check(): void {
    const all = [...this.#snapshots.values()].sort((a, b) => a.version - b.version);
    Object.assign(this.counts, noCounts);
    for (const [at, after] of all.entries()) {
      const before = all[at - 1] ?? after;
      const require = (holds: boolean, what: string): void =>
        demand(holds, "shards", () => `version ${after.version} of the configuration ${what}`);
      this.#checkKeys(before, after, require);
      this.#checkResidency(after, require);
      this.#checkSurvival(before, after, require);
      this.#count(before, after);
    }
    for (const [at, after] of all.slice(1).entries()) {
      const failed = [...this.#failedAt].flatMap(([node, version]) => version <= after.version ? [node] : []);
      checkHosts(this.#world.plan.sharding!.domains, all[at]!, after, new Set(failed));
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
    const { members, plan } = this.#world;
    const gone = before.nodes.find(({ id }) => after.nodes.every((node) => node.id !== id || node.isLeaving));
    require(gone === undefined || members.departs(gone.id), `removes ${gone?.name}`);
    for (const group of [...shardsIn(after), after.meta]) {
      const old = [...before.groups, before.meta].find(({ id }) => id === group.id);
      require(group.forcedEpoch === undefined, `forces a recovery of ${group.name}`);
      if (old === undefined) require(spareVotes(group) >= 1, `adds ${group.name}, which survives no failure`);
      const isOrdered = has(plan, "policies") || policyIn(before)!.survive !== policyIn(after)!.survive;
      if (old === undefined || old.acceptors.some((node) => members.departs(node)) || isOrdered) continue;
      // Five votes become three when a region gets shards, or when the configuration has fewer nodes.
      require(spareVotes(group) >= Math.min(1, spareVotes(old)), `leaves ${group.name} without a spare vote`);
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
