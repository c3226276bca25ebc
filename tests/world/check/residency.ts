/**
 * Records where data may be, from all configurations that nodes adopt. A node hosts only groups in which it has had a role,
 * and a value reaches no disk of a node that never had a role in a group that it was written or moved to.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import type { KeyRange, Topology } from "../../../core/topology.ts";
import { type ClusterDocument, movesOf } from "../../../edge/cluster/document/document.ts";
import type { RunningNode } from "../../../edge/node/start_node.ts";
import { type LogSelection, selects } from "../../../services/log/selection.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Incarnation } from "../machine.ts";
import type { Plan } from "../plan.ts";

/** Where a value is written. */
export interface Destination {
  readonly keys?: readonly string[];
  readonly logs?: readonly string[];
  /** By name: the groups of a message, or those in which the logs are created. */
  readonly groups?: readonly string[];
}

/** A group over all configurations. */
interface Roles {
  readonly id: GroupId;
  readonly name: string;
  /** The nodes that had any role, those that voted, and the smallest quorum. */
  readonly nodes: Set<NodeId>;
  readonly acceptors: Set<NodeId>;
  q2: number;
  /** What it has owned, or was to receive. */
  readonly keys: Map<string, KeyRange>;
  readonly logs: Map<string, LogSelection>;
}

/** A mark with padding. Idempotency keys have marks too, and all groups of a command store them. */
const markedValue = /#\d{9}#(?=\.{5})/g;
const markLength = 11;

export class Residency {
  readonly counts = {
    keyMovesCompleted: 0,
    groupsRemoved: 0,
    logMovesCompleted: 0,
    /** Values that were found on a disk, once for each node. */
    residentValues: 0,
    /** Values that some node was not allowed to store. */
    restrictedValues: 0,
  };
  readonly #plan: Plan;
  readonly #isStruck: (group: GroupId) => boolean;
  readonly #history = new Map<GroupId, Roles>();
  readonly #destinations = new Map<string, Destination>();
  readonly #stored = new Map<NodeId, Set<string>>();
  readonly #completed = { keys: new Set<number>(), logs: new Set<number>(), groups: new Set<GroupId>() };

  constructor(plan: Plan, isStruck: (group: GroupId) => boolean = () => false) {
    this.#isStruck = isStruck;
    this.#plan = plan;
    for (const { id } of plan.topology.nodes) this.#stored.set(id, new Set());
    this.#configured(plan.topology);
  }

  /** Observes the configurations that a node adopts, which replace the content of `topology`. */
  started(node: RunningNode, topology: Topology): void {
    this.#configured(topology);
    const configure = node.configure.bind(node);
    node.configure = () => {
      this.#configured(topology);
      configure();
    };
  }

  /** Whether a move has had this log and target. */
  mayHaveMoved(log: string, group: string): boolean {
    return this.#groupsOf({ logs: [log] }).some(({ name }) => name === group);
  }

  wasRemoved(group: GroupId): boolean {
    return this.#completed.groups.has(group);
  }

  /** Call this before the value, which begins with a mark, is sent. */
  destine(value: string, destination: Destination): void {
    this.#destinations.set(value.slice(0, markLength), destination);
  }

  written(node: NodeId, bytes: Uint8Array): void {
    if ([...this.#history.values()].every(({ nodes }) => nodes.has(node))) return;
    const text = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString("latin1");
    for (const mark of text.match(markedValue) ?? []) this.#stored.get(node)!.add(mark);
  }

  /** The quorums of which one must have a value that would be in `group` if nothing moved. */
  quorumsOf(
    value: string,
    group: GroupId,
  ): { readonly acceptors: Iterable<NodeId>; readonly q2: number; readonly isStruck: boolean }[] {
    const { keys = [], logs = [] } = this.#destinations.get(value.slice(0, markLength))!;
    return [this.#history.get(group)!, ...this.#groupsOf({ keys, logs })].map(({ id, acceptors, q2 }) => ({
      acceptors,
      q2,
      isStruck: this.#isStruck(id),
    }));
  }

  /** Checks what a running node really has, whatever its configuration says. */
  sample({ machine: { id }, node, services }: Incarnation): void {
    const { groups } = node!.view();
    // Until its first tick, a node has an empty log of every group.
    const hosted = [
      ...groups.filter(({ last }) => last > 0).map(({ group }) => group),
      ...services!.replicas.map(({ home }) => home),
    ];
    const foreign = hosted.find((group) =>
      this.#history.get(group)?.nodes.has(id) === false && !(this.#isStruck(group) && excused("forced-roles"))
    );
    demand(
      foreign === undefined,
      "residency",
      () => `n${id} hosts group ${foreign}, in which it never had a role`,
    );
  }

  check(): void {
    const { topology, unvotedUntil } = this.#plan;
    if (unvotedUntil > 0 && excused("whole-unvoted-commands")) return;
    this.counts.restrictedValues = this.counts.residentValues = 0;
    for (const [mark, destination] of this.#destinations) {
      const groups = this.#groupsOf(destination);
      const mayStore = (node: NodeId): boolean => groups.some(({ nodes }) => nodes.has(node));
      if (!topology.nodes.every(({ id }) => mayStore(id))) this.counts.restrictedValues++;
      for (const [node, marks] of this.#stored) {
        if (!marks.has(mark)) continue;
        this.counts.residentValues++;
        demand(
          mayStore(node),
          "residency",
          () =>
            `n${node} has stored ${mark} of ${JSON.stringify(destination)}, but never had a role in ${
              groups.map(({ name }) => name).join(" or ")
            }`,
        );
      }
    }
  }

  #configured(topology: Topology | ClusterDocument): void {
    for (const { id, name, acceptors, learners, next, q2, keys } of topology.groups) {
      const roles: Roles = this.#history.get(id) ??
        { id, name, nodes: new Set(), acceptors: new Set(), q2, keys: new Map(), logs: new Map() };
      this.#history.set(id, roles);
      for (const node of [...acceptors, ...learners, ...next?.learners ?? []]) roles.nodes.add(node);
      for (const node of acceptors) roles.acceptors.add(node);
      for (const range of keys) roles.keys.set(`${range.from} ${range.to}`, range);
      roles.q2 = Math.min(roles.q2, q2);
    }
    if (!("version" in topology)) return;
    const { keys, logs, groups } = this.#completed;
    for (const { number, isOver, target, from, to } of movesOf(topology)) {
      this.#history.get(target)?.keys.set(`${from} ${to}`, { from, to });
      if (isOver) keys.add(number);
    }
    for (const { number, isOver, target, selection } of topology.logMoves ?? []) {
      this.#history.get(target)?.logs.set(JSON.stringify(selection), selection);
      if (isOver) logs.add(number);
    }
    // The backup of a group that was given up is restored into its successor, with the logs that had moved there.
    for (const { id, successor } of topology.lostGroups ?? []) {
      for (const [name, logs] of this.#history.get(id)?.logs ?? []) {
        if (successor !== undefined) this.#history.get(successor)?.logs.set(name, logs);
      }
    }
    for (const { id, closed } of topology.groups) if (closed !== undefined) groups.add(id);
    this.counts.keyMovesCompleted = keys.size;
    this.counts.logMovesCompleted = logs.size;
    this.counts.groupsRemoved = groups.size;
  }

  #groupsOf({ keys = [], logs = [], groups = [] }: Destination): Roles[] {
    return [...this.#history.values()].filter((roles) =>
      groups.includes(roles.name) ||
      [...roles.keys.values()].some((range) => keys.some((key) => covers(range, key))) ||
      [...roles.logs.values()].some((selection) => logs.some((log) => selects(selection, log)))
    );
  }
}

export function ownerOf({ groups }: Pick<Topology, "groups">, key: string): GroupId {
  return groups.find(({ keys }) => keys.some((range) => covers(range, key)))!.id;
}

function covers({ from, to }: KeyRange, key: string): boolean {
  return key >= from && (to === null || key < to);
}
