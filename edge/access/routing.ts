/**
 * Decides which nodes serve a call, before it runs. A request for one group is relayed to a replica of that group. For all
 * others, this node's services gather from the groups. A cluster with older nodes needs a node that replicates every group
 * that the call touches.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId, NodeId } from "../../core/ids.ts";
import { groupsReaching, type Topology } from "../../core/topology.ts";
import type { CallOptions } from "../../services/api.ts";
import { noQuorum, outageMs } from "../../services/call/outages.ts";
import { Partitions } from "../../services/call/partitions.ts";
import type { KeyRange } from "../../services/machines/keys.ts";
import type { Orderer } from "../../services/replica/orderer.ts";
import { addressOf, nodeAt } from "./addresses.ts";
import type { Scope } from "./intents.ts";

/** Names the node that has forwarded a request. The receiver does not forward it again, unless `?node=` names it. */
export const hopHeader = "carillon-hop";
/** Marks a forwarded request whose caller may lack rights. It can only make the receiver refuse the request. */
export const restrictedHeader = "carillon-restricted";

/**
 * The addresses of the nodes that can serve a call, nearest first. Null if this node serves it. That includes calls that no
 * node can serve and unknown names, for which the services have the precise error.
 */
export type Target = readonly string[] | null;

/**
 * `avoidsFullDisk`: prefer other nodes if this one has the data, but has fallen behind because its disk is full.
 * `mayRelay`: the adapter can pass the request on as it is, which is cheaper than serving it through the services.
 */
export type Locate = (scope: Scope, avoidsFullDisk: boolean, mayRelay?: boolean) => Target | Promise<Target>;

export interface RoutingSources {
  /** The group that orders a log. Throws `not-found`. */
  readonly groupOfLog?: (name: string, options: CallOptions | undefined) => Promise<GroupId>;
  /** See `Services`. Default: never. */
  readonly gathers?: () => boolean;
  readonly knownGroupOfLog?: (name: string) => GroupId | undefined;
  /** Default: the own region first. */
  readonly nearestFirst?: (nodes: readonly NodeId[]) => readonly NodeId[];
  readonly isDiskFull?: () => boolean;
  /** False if a learner has stopped following the group because its disk is full. */
  readonly follows?: (node: NodeId, group: GroupId) => boolean;
}

const noGroups: readonly GroupId[] = [];

export function locator(topology: Topology, self: NodeId, sources: RoutingSources = {}): Locate {
  const { groupOfLog, gathers, isDiskFull, follows } = sources;
  let { nodes, groups } = topology;
  let table = new RoutingTable(topology, self);
  const current = (): RoutingTable => {
    // The lists are replaced when the cluster changes.
    if (nodes !== topology.nodes || groups !== topology.groups) {
      ({ nodes, groups } = topology);
      table = new RoutingTable(topology, self);
    }
    return table;
  };
  const target = (scope: Scope, avoidsFullDisk: boolean, homes: readonly GroupId[]): Target =>
    (avoidsFullDisk && isDiskFull?.()
      ? new RoutingTable(topology, self, follows).find(scope, homes)
      : null) ??
      current().find(scope, homes);
  return (scope, avoidsFullDisk, mayRelay = true) => {
    if (!current().hasAll && gathers?.() === true) {
      const avoids = avoidsFullDisk && isDiskFull?.() === true;
      return (avoids ? new RoutingTable(topology, self, follows).replicasFor(scope, sources) : null) ??
        (mayRelay ? current().replicasFor(scope, sources) : null);
    }
    if (scope.kind !== "transaction" || scope.logs.length === 0 || !current().looksUpLogs) {
      return target(scope, avoidsFullDisk, noGroups);
    }
    const homes = scope.logs.map((name) => groupOfLog?.(name, scope.options).catch(unlessNotFound));
    return Promise.all(homes).then((homes) =>
      target(scope, avoidsFullDisk, homes.filter((home) => home !== undefined))
    );
  };
}

/** A missing log needs no group. The transaction reports it. */
function unlessNotFound(error: unknown): undefined {
  if (!(error instanceof CarillonError) || error.code !== "not-found") throw error;
}

/** Who replicates what, for one version of the topology. */
class RoutingTable {
  readonly #topology: Topology;
  readonly #partitions: Partitions;
  readonly #own: ReadonlySet<GroupId>;
  /** The common case, in which no call has to be examined. */
  readonly hasAll: boolean;
  readonly #others: readonly {
    readonly id: NodeId;
    readonly address: string;
    readonly learns: ReadonlySet<GroupId>;
  }[];
  /** The groups that span no others. The first one is needed to look up logs. */
  readonly #ordinary: readonly GroupId[];
  readonly #forLogs: readonly GroupId[];

  constructor(topology: Topology, self: NodeId, follows: RoutingSources["follows"] = () => true) {
    const { nodes, groups } = topology;
    const learned = (node: NodeId): Set<GroupId> =>
      new Set(groups.flatMap(({ id, learners }) => learners.includes(node) && follows(node, id) ? [id] : []));
    const ownRegion = nodes.find(({ id }) => id === self)?.region;
    const distance = (region: string): number => region === ownRegion ? 0 : 1;
    this.#topology = topology;
    this.#partitions = new Partitions(topology);
    this.#own = learned(self);
    this.hasAll = groups.every(({ id }) => this.#own.has(id));
    this.#others = nodes
      .filter(({ id }) => id !== self)
      .toSorted((a, b) => distance(a.region) - distance(b.region) || a.id - b.id)
      .map((node) => ({ id: node.id, address: addressOf(nodes, node), learns: learned(node.id) }));
    this.#ordinary = groups.filter(({ spans }) => spans.length === 0).map(({ id }) => id);
    this.#forLogs = [...new Set(this.#ordinary.flatMap((id) => groupsReaching(topology, id)))];
  }

  /** Whether the target of a transaction depends on the groups of its logs, and this node can find them. */
  get looksUpLogs(): boolean {
    return !this.hasAll && this.#own.has(this.#ordinary[0]!);
  }

  /** `homes`: the groups of a transaction's logs, if `looksUpLogs`. */
  find(scope: Scope, homes: readonly GroupId[]): Target {
    if (this.hasAll) return null;
    switch (scope.kind) {
      case "node":
        return null;
      case "keys": {
        const { range, wider } = scope;
        return (wider && this.#learnersOf(this.#groupsOf(wider))) ?? this.#learnersOf(this.#groupsOf(range));
      }
      case "logs":
        return this.#learnersOf(this.#forLogs);
      case "groups": {
        const named = this.#topology.groups.filter(({ name }) => scope.names.includes(name));
        return this.#learnersOf(named.flatMap(({ id }) => groupsReaching(this.#topology, id)));
      }
      case "transaction": {
        const ofKeys = scope.ranges.flatMap((range) => this.#groupsOf(range));
        if (scope.logs.length === 0) return this.#learnersOf(ofKeys);
        const ofLogs = this.#own.has(this.#ordinary[0]!) ? [this.#ordinary[0]!, ...homes] : this.#ordinary;
        return this.#learnersOf([...ofKeys, ...ofLogs]);
      }
    }
  }

  /** Null unless the call touches exactly one group, which this node lacks. */
  replicasFor(scope: Scope, { knownGroupOfLog, nearestFirst }: RoutingSources): Target {
    const ofLogs = (names: readonly string[]): (GroupId | undefined)[] =>
      names.map((name) => knownGroupOfLog?.(name));
    const [keyed, others] = scope.kind === "keys"
      ? [this.#groupsOf(scope.range), []]
      : scope.kind === "transaction"
      ? [scope.ranges.flatMap((range) => this.#groupsOf(range)), ofLogs(scope.logs)]
      : scope.kind === "groups"
      ? [[], scope.names.map((name) => this.#topology.groups.find((group) => group.name === name)?.id)]
      : [[], scope.kind === "logs" ? ofLogs(scope.names ?? []) : []];
    const [group, ...more] = new Set([...keyed, ...others]);
    if (group === undefined || more.length > 0) return null;
    // Logs and messages are also ordered by the groups that span this one.
    return this.#learnersOf(
      others.length === 0 ? [group] : groupsReaching(this.#topology, group),
      nearestFirst,
    );
  }

  #groupsOf({ from, to }: KeyRange): GroupId[] {
    return this.#partitions.within(from, to, false).map(({ group }) => group);
  }

  #learnersOf(groups: readonly GroupId[], nearestFirst?: RoutingSources["nearestFirst"]): Target {
    if (groups.every((group) => this.#own.has(group))) return null;
    const able = this.#others.filter(({ learns }) => groups.every((group) => learns.has(group)));
    if (able.length === 0) return null;
    const addresses = new Map(able.map(({ id, address }) => [id, address]));
    return (nearestFirst?.([...addresses.keys()]) ?? [...addresses.keys()]).map((id) => addresses.get(id)!);
  }
}

/** A silent node counts as lost if a group for which requests would be forwarded to it has no quorum. */
export function lostWith(
  orderer: Pick<Orderer, "topology" | "self" | "outage">,
  isSilent: (node: NodeId) => boolean,
): (url: string) => CarillonError | null {
  return (url) => {
    const { topology, self } = orderer;
    const node = nodeAt(topology.nodes, url)?.id ?? 0;
    for (const { id, learners } of topology.groups) {
      if (!learners.includes(node) || learners.includes(self)) continue;
      const outage = orderer.outage(id);
      if (outage !== null && outage.forMs >= outageMs && isSilent(node)) {
        return noQuorum(topology, id, outage, "forward this request");
      }
    }
    return null;
  };
}
