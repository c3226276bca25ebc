/**
 * Checks the plans in which no node may have all groups: none ever has, and a value reaches no disk of a node that never
 * had a role in a group that it was written or moved to. It also counts what really happened in such a run.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { groupName, type KeyRange, type Topology } from "../../../core/topology.ts";
import { type ClusterDocument, movesOf } from "../../../edge/cluster/document.ts";
import type { RunningNode } from "../../../edge/node/start_node.ts";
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

/** A mark with padding. Idempotency keys have marks too, and all groups of a command store them. */
const markedValue = /#\d{9}#(?=\.{5})/g;
const markLength = 11;

export class Residency {
  readonly counts = {
    keyMovesCompleted: 0,
    /** 1 if any key or log move has completed. */
    seedsWithMoves: 0,
    logMovesCompleted: 0,
    /** Values that were found on a disk, once for each node. */
    residentValues: 0,
    /** Values that some node was not allowed to store. */
    restrictedValues: 0,
  };
  readonly #plan: Plan;
  /** The newest configuration that any node has had. */
  #newest: Topology;
  #version = 0;
  /** By group, over all configurations: the nodes that had a role, those that voted, and the smallest quorum. */
  readonly #history = new Map<GroupId, { nodes: Set<NodeId>; acceptors: Set<NodeId>; q2: number }>();
  readonly #destinations = new Map<string, Destination>();
  readonly #stored = new Map<NodeId, Set<string>>();
  readonly #completed = { keys: new Set<number>(), logs: new Set<number>() };

  constructor(plan: Plan) {
    this.#plan = plan;
    this.#newest = plan.topology;
    for (const { id } of plan.topology.nodes) this.#stored.set(id, new Set());
    this.#configured(plan.topology);
  }

  /** Observes the configurations that a node adopts, which replace the content of `topology`. */
  started(node: RunningNode, topology: Topology): void {
    const configure = node.configure.bind(node);
    node.configure = () => {
      this.#configured(topology);
      configure();
    };
  }

  /** The nodes that replicate the group at present. */
  learnersOf(group: string): readonly NodeId[] {
    return this.#newest.groups.find(({ name }) => name === group)!.learners;
  }

  /** Call this before the value, which begins with a mark, is sent. */
  destine(value: string, destination: Destination): void {
    this.#destinations.set(value.slice(0, markLength), destination);
  }

  written(node: NodeId, bytes: Uint8Array): void {
    const text = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString("latin1");
    for (const mark of text.match(markedValue) ?? []) this.#stored.get(node)!.add(mark);
  }

  /** The quorums of which one must have a value that would be in `group` if nothing moved. */
  quorumsOf(value: string, group: GroupId): { readonly acceptors: Iterable<NodeId>; readonly q2: number }[] {
    const destination = this.#destinations.get(value.slice(0, markLength))!;
    return [group, ...this.#targetsOf(destination)].map((id) => this.#history.get(id)!);
  }

  /** Checks what a running node really has, whatever its configuration says. */
  sample({ machine: { id }, node, services }: Incarnation): void {
    const { groups } = node!.view();
    // Until its first tick, a node has an empty log of every group.
    const hosted = [
      ...groups.filter(({ last }) => last > 0).map(({ group }) => group),
      ...services!.replicas.map(({ home }) => home),
    ];
    demand(
      this.#plan.topology.groups.some((group) => !hosted.includes(group.id)),
      "sparse",
      () => `n${id} hosts all groups`,
    );
  }

  check(): void {
    const { topology } = this.#plan;
    for (const [mark, destination] of this.#destinations) {
      const groups = [
        ...destination.keys?.map((key) => ownerOf(topology, key)) ?? [],
        ...destination.groups?.map((name) => this.#idOf(name)) ?? [],
        ...this.#targetsOf(destination),
      ];
      const mayStore = (node: NodeId): boolean => groups.some((id) => this.#history.get(id)!.nodes.has(node));
      if (!topology.nodes.every(({ id }) => mayStore(id))) this.counts.restrictedValues++;
      for (const [node, marks] of this.#stored) {
        if (!marks.has(mark)) continue;
        this.counts.residentValues++;
        demand(
          mayStore(node),
          "residency",
          () =>
            `n${node} has stored ${mark} of ${JSON.stringify(destination)}, but never had a role in ${
              groups.map((id) => groupName(topology, id)).join(" or ")
            }`,
        );
      }
    }
  }

  #configured(topology: Topology | ClusterDocument): void {
    for (const { id, acceptors, learners, next, q2 } of topology.groups) {
      const before = this.#history.get(id);
      this.#history.set(id, {
        nodes: new Set([...before?.nodes ?? [], ...acceptors, ...learners, ...next?.learners ?? []]),
        acceptors: new Set([...before?.acceptors ?? [], ...acceptors]),
        q2: Math.min(before?.q2 ?? q2, q2),
      });
    }
    for (const { id } of topology.nodes) {
      const hasAll = [...this.#history.values()].every(({ nodes }) => nodes.has(id));
      demand(!hasAll, "sparse", () => `n${id} has had a role in every group`);
    }
    if (!("version" in topology) || topology.version <= this.#version) return;
    this.#newest = { ...topology };
    this.#version = topology.version;
    const { keys, logs } = this.#completed;
    for (const { number, isOver } of movesOf(topology)) if (isOver) keys.add(number);
    for (const { number, isOver } of topology.logMoves ?? []) if (isOver) logs.add(number);
    this.counts.keyMovesCompleted = keys.size;
    this.counts.logMovesCompleted = logs.size;
    this.counts.seedsWithMoves = Math.sign(keys.size + logs.size);
  }

  /** The groups to which the plan moves these keys or logs. */
  #targetsOf({ keys = [], logs = [] }: Destination): GroupId[] {
    const { moves = [], logMoves = [] } = this.#plan;
    return [
      ...moves.filter((range) => keys.some((key) => covers(range, key))),
      ...logMoves.filter(({ selection }) =>
        logs.some((log) => "name" in selection ? log === selection.name : log.startsWith(selection.prefix))
      ),
    ].map(({ group }) => this.#idOf(group));
  }

  #idOf(group: string): GroupId {
    return this.#plan.topology.groups.find(({ name }) => name === group)!.id;
  }
}

export function ownerOf({ groups }: Topology, key: string): GroupId {
  return groups.find(({ keys }) => keys.some((range) => covers(range, key)))!.id;
}

function covers({ from, to }: KeyRange, key: string): boolean {
  return key >= from && (to === null || key < to);
}
