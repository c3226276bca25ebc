/** The nodes and groups of a cluster. */
import { assert } from "./assert.ts";
import type { Epoch, Quorums } from "./epoch.ts";
import { CarillonError } from "./errors.ts";
import type { GroupId, Micros, Millis, NodeId } from "./ids.ts";
import { type KeyRange, normalized } from "./key_ranges.ts";
import type { Order } from "./position.ts";

export interface NodeSpec {
  readonly id: NodeId;
  readonly name: string;
  readonly region: string;
  /** `host:port` where peers connect; empty for a single node. */
  readonly link: string;
  /** URL under which the other nodes (and `Carillon-Served-By`) reach its HTTP API; empty if it has none. */
  readonly http: string;
}

export type { KeyRange };

/** Keys that another group had before. */
export interface Arrival extends KeyRange {
  /** The number of the move that brought them. */
  readonly move: number;
}

export type Shape = "star" | "ring";

export interface Founders extends Quorums {
  /**
   * For a group created at run time: each acceptor's incarnation at that time, in the same order.
   * The field's name is stored. See `NamedEpoch`.
   */
  readonly lives?: readonly number[];
}

/** The nodes that will replace a group's current learners. */
export interface NextLearners {
  readonly learners: readonly NodeId[];
  /** Those that have a complete, durable replica. */
  readonly ready: readonly NodeId[];
}

export interface GroupSpec extends Quorums {
  readonly id: GroupId;
  readonly name: string;
  /** The nodes that have a replica and serve users. */
  readonly learners: readonly NodeId[];
  /**
   * They already receive the log, and replace `learners` when they are ready. Absent if no change
   * is pending.
   */
  readonly next?: NextLearners;
  /**
   * The nodes that should hold a read lease; the group's log names those that do. Each is among `learners` or
   * `next.learners`, and can hold one only once it is among `learners`. Absent if there are none.
   */
  readonly leaseHolders?: readonly NodeId[];
  /** The group has yet to begin, so it gets no data and may be replaced. */
  readonly isNew?: true;
  /** The group is being removed; these nodes no longer create logs in it. */
  readonly closed?: readonly NodeId[];
  readonly proposers: readonly NodeId[];
  /** The nodes that have or had a role, and the proposers, in ring order. */
  readonly members: readonly NodeId[];
  /**
   * The group's target epoch, with the acceptors above. Absent while it has its initial acceptors.
   */
  readonly epoch?: Epoch;
  /** The last epoch that a recovery has forced, possibly with a loss of history. 0.2.0 did not record it. */
  readonly forcedEpoch?: number;
  /** The operator has abandoned every recovery that has forced an epoch up to this one. */
  readonly abandonedEpoch?: number;
  /** The acceptors of the first epoch. Absent if they are those above. */
  readonly founders?: Founders;
  readonly shape: Shape;
  /** Added to every clock of the group. */
  readonly leadMicros: Micros;
  /** Groups that a message to this one reaches (the paper's global group); empty for an ordinary group. */
  readonly spans: readonly GroupId[];
  /** Keys of the KV store this group orders: sorted and merged. See key_ranges.ts. */
  readonly keys: readonly KeyRange[];
  /**
   * In ascending order of moves. A replica that has not reached the end of such a move lacks these
   * keys.
   */
  readonly arrivals?: readonly Arrival[];
  /** The group is closed to applications until this backup is restored. */
  readonly restoring?: string;
  /** The group's position when it was last opened. A replica that has not reached it lacks restored data. */
  readonly restoredAt?: string;
}

/** A group that was removed after all its copies were lost. */
export interface LostGroup {
  readonly id: GroupId;
  readonly name: string;
  /** The group that took its place. 0.2.0 did not record it. */
  readonly successor?: GroupId;
  /** The timestamp at which it was given up. Recorded with `successor`. */
  readonly until?: number;
  /** A restore has covered it, or an operator has accepted the loss. */
  readonly isRestored?: true;
  /** The nodes that have logged their commits with it, and decide no more. Absent once all have. */
  readonly fenced?: readonly NodeId[];
}

export interface Topology {
  readonly cluster: string;
  readonly order: Order;
  /** Merge `rr`: slots per second every group keeps up with, and how often skips are proposed. */
  readonly skipRate: number;
  readonly skipIntervalMs: Millis;
  readonly nodes: readonly NodeSpec[];
  readonly groups: readonly GroupSpec[];
  /** Number of groups that the cluster began with, if some of them have been removed. */
  readonly firstGroups?: number;
  /** The id of the next group, if some have been removed: ids are never reused. */
  readonly nextGroup?: GroupId;
  /** Entries stay, because a replica may replay commands of these groups at any time. */
  readonly lostGroups?: readonly LostGroup[];
  /** The backup for which the cluster was bootstrapped. */
  readonly restoredFrom?: string;
  /** Like that of a group, for all groups, including those that are added later. */
  readonly restoring?: string;
  /** Whether acceptors may change while the cluster runs (default: no). */
  readonly changes?: boolean;
  /**
   * The configuration group, which orders changes of the cluster. It is not among `groups`: it
   * holds no user data and is never merged. Absent if one of `groups` has its id.
   */
  readonly meta?: GroupSpec;
}

/** The topology as configured. Comments give the defaults of optional fields. */
export interface TopologyInput {
  /** Default `carillon`. */
  readonly cluster?: string;
  /** The name of a backup. The new cluster is closed to applications until that has been restored. */
  readonly restoredFrom?: string;
  /** Default `ts`. */
  readonly merge?: "ts" | "rr";
  /** The paper's M (default 1, at most 256), λ in slots per second (9 000) and Δ (5 ms); only for `rr`. */
  readonly turn?: number;
  readonly skipRate?: number;
  readonly skipIntervalMs?: number;
  /** Ids default to 1, 2, … in order; give them when nodes may ever be removed. */
  readonly nodes: readonly {
    readonly name: string;
    readonly id?: number;
    readonly region?: string;
    readonly link?: string;
    readonly http?: string;
  }[];
  /** Default: one group `main` of all nodes that owns every key. */
  readonly groups?: readonly {
    readonly name: string;
    readonly id?: number;
    /** Node names. Default: all. */
    readonly acceptors?: readonly string[];
    /** Default: all nodes, so that any node can serve any read. */
    readonly learners?: readonly string[];
    /** Default: all nodes. */
    readonly proposers?: readonly string[];
    /** Ring order by name. Default: acceptors, then the others. */
    readonly ring?: readonly string[];
    readonly q1?: number;
    readonly q2?: number;
    /** Default `star`. */
    readonly shape?: Shape;
    readonly leadMs?: number;
    readonly spans?: readonly string[];
    readonly keys?: readonly { readonly from?: string; readonly to?: string | null }[];
  }[];
}

const nameRule = /^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$/;

function refuse(what: string): never {
  throw new CarillonError("config", `Cannot use this topology: ${what}`);
}

/**
 * The only way to obtain a Topology. Throws CarillonError `config` with a message that names the
 * invalid setting.
 */
export function parseTopology(input: TopologyInput): Topology {
  const turn = input.turn ?? 1;
  const merge = input.merge ?? "ts";
  if (merge !== "ts" && merge !== "rr") refuse(`merge must be "ts" or "rr", not ${JSON.stringify(merge)}`);
  if (!Number.isInteger(turn) || turn < 1 || turn > 256) {
    refuse(`turn must be a whole number from 1 to 256, not ${turn}`);
  }
  const nodes = parseNodes(input);
  const groups = parseGroups(input, nodes);
  const cluster = input.cluster ?? "carillon";
  if (!nameRule.test(cluster)) {
    refuse(`cluster name ${JSON.stringify(cluster)} must be letters, digits, "_", "." or "-"`);
  }
  return {
    cluster,
    order: merge === "ts" ? { merge } : { merge, turn },
    skipRate: positive(input.skipRate ?? 9_000, "skipRate"),
    skipIntervalMs: positive(input.skipIntervalMs ?? 5, "skipIntervalMs"),
    ...input.restoredFrom && { restoredFrom: input.restoredFrom, restoring: input.restoredFrom },
    nodes,
    groups,
  };
}

/** `Array.isArray` would turn the element type into `any`. */
const isArray = (value: unknown): boolean => Array.isArray(value);

function positive(value: number, name: string): number {
  if (!Number.isFinite(value) || value <= 0) refuse(`${name} must be a positive number, not ${value}`);
  return value;
}

function parseNodes(input: TopologyInput): NodeSpec[] {
  if (!isArray(input.nodes) || input.nodes.length === 0) refuse("it has no nodes");
  const nodes = input.nodes.map((node, index): NodeSpec => {
    const id = node.id ?? index + 1;
    if (!nameRule.test(node.name ?? "")) {
      refuse(`node name ${JSON.stringify(node.name)} must be letters, digits, "_", "." or "-"`);
    }
    if (!Number.isInteger(id) || id < 1 || id > 65_535) {
      refuse(`node "${node.name}" has id ${id}, outside 1 … 65535`);
    }
    return {
      id,
      name: node.name,
      region: node.region ?? "local",
      link: node.link ?? "",
      http: node.http ?? "",
    };
  });
  unique(nodes, "node");
  return nodes;
}

function parseGroups(input: TopologyInput, nodes: readonly NodeSpec[]): GroupSpec[] {
  const named = input.groups ?? [{ name: "main", keys: [{ from: "" }] }];
  if (!isArray(named) || named.length === 0) refuse("it has no groups");
  const all = nodes.map((node) => node.name);
  const nodeId = new Map(nodes.map((node) => [node.name, node.id]));
  const groupId = new Map(named.map((group, index) => [group.name, group.id ?? index + 1]));
  const groups = named.map((group): GroupSpec => {
    const id = groupId.get(group.name)!;
    if (!nameRule.test(group.name ?? "")) {
      refuse(`group name ${JSON.stringify(group.name)} must be letters, digits, "_", "." or "-"`);
    }
    if (!Number.isInteger(id) || id < 1 || id > 65_535) {
      refuse(`group "${group.name}" has id ${id}, outside 1 … 65535`);
    }
    const lookUp = (names: readonly string[], role: string): NodeId[] => {
      const ids = names.map((name: string) =>
        nodeId.get(name) ?? refuse(`group "${group.name}" names ${role} "${name}", which is not a node`)
      );
      if (new Set(ids).size !== ids.length) refuse(`group "${group.name}" names a ${role} twice`);
      return ids;
    };
    const acceptors = lookUp(group.acceptors ?? all, "acceptor");
    if (acceptors.length === 0) refuse(`group "${group.name}" has no acceptors`);
    const learners = lookUp(group.learners ?? all, "learner");
    const proposers = lookUp(group.proposers ?? all, "proposer");
    const members = [
      ...new Set([...lookUp(group.ring ?? [], "ring member"), ...acceptors, ...learners, ...proposers]),
    ];
    const majority = Math.floor(acceptors.length / 2) + 1;
    // A smaller q2 needs a larger q1 and vice versa: use the smallest quorum that still intersects
    // the other.
    const q2 = group.q2 ?? (group.q1 === undefined ? majority : acceptors.length - group.q1 + 1);
    const q1 = group.q1 ?? (group.q2 === undefined ? majority : acceptors.length - q2 + 1);
    for (const [name, q] of [["q1", q1], ["q2", q2]] as const) {
      if (!Number.isInteger(q) || q < 1 || q > acceptors.length) {
        refuse(`group "${group.name}" has ${name} = ${q} with ${acceptors.length} acceptors`);
      }
    }
    if (q1 + q2 <= acceptors.length) {
      refuse(
        `group "${group.name}" has q1 = ${q1} and q2 = ${q2}: two quorums of ${acceptors.length} acceptors may not intersect`,
      );
    }
    const shape = group.shape ?? "star";
    if (shape !== "star" && shape !== "ring") {
      refuse(`group "${group.name}" has shape ${JSON.stringify(shape)}; it is "star" or "ring"`);
    }
    const leadMs = group.leadMs ?? 0;
    if (!Number.isFinite(leadMs) || leadMs < 0 || leadMs > 1_000) {
      refuse(`group "${group.name}" has leadMs ${leadMs}, outside 0 … 1000`);
    }
    const spans = (group.spans ?? []).map((name) =>
      groupId.get(name) ?? refuse(`group "${group.name}" spans "${name}", which is not a group`)
    );
    const keys = normalized((group.keys ?? []).map(({ from, to }) => ({ from: from ?? "", to: to ?? null })));
    if (spans.length > 0 && keys.length > 0) {
      refuse(`group "${group.name}" spans others and cannot own keys itself`);
    }
    return {
      id,
      name: group.name,
      acceptors,
      learners,
      proposers,
      members,
      q1,
      q2,
      shape,
      leadMicros: Math.round(leadMs * 1_000),
      spans,
      keys,
    };
  });
  unique(groups, "group");
  return groups;
}

function unique(things: readonly { readonly id: number; readonly name: string }[], what: string): void {
  const ids = new Set<number>();
  const names = new Set<string>();
  for (const { id, name } of things) {
    if (names.has(name)) refuse(`two ${what}s are called "${name}"`);
    if (ids.has(id)) refuse(`two ${what}s have id ${id}`);
    ids.add(id);
    names.add(name);
  }
}

/** Caches per-group lookups, since there may be thousands of groups. */
interface Index {
  readonly byId: ReadonlyMap<GroupId, GroupSpec>;
  /** For each group itself and every group that spans it, in the order of the topology. */
  readonly reaching: ReadonlyMap<GroupId, ReadonlySet<GroupId>>;
  /** Number of groups that each node learns. */
  readonly learned: ReadonlyMap<NodeId, number>;
  readonly isPartial: boolean;
}

const indexes = new WeakMap<Topology, Index>();

function indexOf(topology: Topology): Index {
  const known = indexes.get(topology);
  if (known) return known;
  const all = allGroups(topology);
  const reaching = new Map(all.map(({ id }) => [id, new Set<GroupId>()]));
  const learned = new Map<NodeId, number>();
  for (const group of all) {
    const { id, spans } = group;
    for (const reached of [id, ...spans]) reaching.get(reached)?.add(id);
    if (id !== metaId) {
      for (const node of replicaNodesOf(group)) learned.set(node, (learned.get(node) ?? 0) + 1);
    }
  }
  const isPartial = topology.groups.some((group) => topology.nodes.some(({ id }) => !hasRole(group, id)));
  const index = { byId: new Map(all.map((group) => [group.id, group])), reaching, learned, isPartial };
  indexes.set(topology, index);
  return index;
}

/** The id of the configuration group. Id 0 is taken: it marks consistency probes in heartbeats. */
export const metaId: GroupId = 65_535;

export function allGroups({ groups, meta }: Topology): readonly GroupSpec[] {
  return meta === undefined ? groups : [...groups, meta];
}

/** The groups that a node is a member of, including the configuration group. */
export function groupsOf(topology: Topology, node: NodeId): GroupSpec[] {
  return allGroups(topology).filter(({ members }) => members.includes(node));
}

/**
 * Overwrites `topology` with `next`. All parts of a node share the object, so they see a change
 * atomically.
 */
export function replaceTopology(topology: Topology, next: Topology): void {
  // These may come from the configuration file, which `next` overrides.
  for (const field of ["restoredFrom", "restoring"]) {
    if (!(field in next)) Reflect.deleteProperty(topology, field);
  }
  Object.assign(topology, next);
  indexes.delete(topology);
}

export function nextGroupOf({ groups, nextGroup = 1 }: Topology): GroupId {
  return Math.max(nextGroup, ...groups.map(({ id }) => id + 1));
}

export function groupById(topology: Topology, id: GroupId): GroupSpec {
  const group = indexOf(topology).byId.get(id);
  assert(group !== undefined, `Cannot find group ${id} in the topology`);
  return group;
}

/** Falls back to the id if the group is not known yet or has been removed. */
export function groupName(topology: Topology, id: GroupId): string {
  return indexOf(topology).byId.get(id)?.name ?? String(id);
}

export function hasGroup(topology: Topology, id: GroupId): boolean {
  return indexOf(topology).byId.has(id);
}

export function isNewGroup(topology: Topology, id: GroupId): boolean {
  return indexOf(topology).byId.get(id)?.isNew === true;
}

/** False for a group that is being removed or has been removed. */
export function isOpen(topology: Topology, id: GroupId): boolean {
  const group = indexOf(topology).byId.get(id);
  return group === undefined ? id >= nextGroupOf(topology) : group.closed === undefined;
}

/**
 * The group itself and every group that spans it: what a replica of its partition must subscribe
 * to.
 */
export function groupsReaching(topology: Topology, id: GroupId): GroupId[] {
  return [...indexOf(topology).reaching.get(id) ?? []];
}

/** The nodes with a replica of the group, and those that are getting one. */
function replicaNodesOf({ learners, next }: GroupSpec): readonly NodeId[] {
  return next === undefined ? learners : [...new Set([...learners, ...next.learners])];
}

/** Whether the node has a replica of the group, or is getting one. */
export function replicates({ learners, next }: GroupSpec, node: NodeId): boolean {
  return learners.includes(node) || next?.learners.includes(node) === true;
}

/** Returns the new learners that have not caught up yet. */
export function newcomersOf({ learners, next }: GroupSpec): readonly NodeId[] {
  return next?.learners.filter((id) => !learners.includes(id) && !next.ready.includes(id)) ?? [];
}

/** Whether the node needs the group's log: it votes, has a replica, or is about to. */
export function hasRole(group: GroupSpec, node: NodeId): boolean {
  return group.acceptors.includes(node) || replicates(group, node);
}

/** Whether some node needs nothing of some group. */
export function isPartial(topology: Topology): boolean {
  return indexOf(topology).isPartial;
}

/** Whether the node learns other groups than this one, and may merge them. */
export function learnsOthers(topology: Topology, node: NodeId, group: GroupSpec): boolean {
  const others = (indexOf(topology).learned.get(node) ?? 0) - (replicates(group, node) ? 1 : 0);
  return group.id !== metaId && others > 0;
}

/**
 * The group through which a message reaches all of `ids`: a single group itself, otherwise the one that spans
 * them and the fewest others; null if none does.
 */
export function spanningGroup(topology: Topology, ids: readonly GroupId[]): GroupSpec | null {
  const wanted = [...new Set(ids)];
  if (wanted.length === 1) return groupById(topology, wanted[0]!);
  let best: GroupSpec | null = null;
  for (const candidate of wanted.length === 0 ? [] : groupsReaching(topology, wanted[0]!)) {
    const group = groupById(topology, candidate);
    if (!wanted.every((id) => id === group.id || group.spans.includes(id))) continue;
    if (best === null || group.spans.length < best.spans.length) best = group;
  }
  return best;
}

/**
 * The sets of nodes that have the same replica of what this group orders: the group's learners, and, where a
 * spanning group is merged in, the nodes of each partition that it reaches. A replica can be restored only
 * from members of its own set.
 */
export function subscribers(topology: Topology, id: GroupId): NodeId[][] {
  const learns = (node: NodeId, group: GroupId) => groupById(topology, group).learners.includes(node);
  const { learners, spans } = groupById(topology, id);
  const sets = [[...learners]];
  for (const home of spans.length > 0 ? spans : [id]) {
    const reaching = groupsReaching(topology, home);
    if (groupById(topology, home).spans.length > 0 || reaching.length === 1) continue;
    sets.push(
      topology.nodes.map((node) => node.id).filter((node) => reaching.every((group) => learns(node, group))),
    );
  }
  return sets.filter((nodes) => nodes.length > 0);
}
