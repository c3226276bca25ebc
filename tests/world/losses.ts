/**
 * The losses of acknowledged writes that the fault model allows, and what they can reach. A group is *struck* if its log may
 * have lost decided entries. It is *reached* if it is struck, or linked to such a group by moves or multi-group commands. A
 * group that is only reached keeps what was written to it alone and has not moved.
 */
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import { allGroups, type KeyRange, metaId, type Topology } from "../../core/topology.ts";
import {
  type ClusterDocument,
  type KeyMove,
  type LogMove,
  movesOf,
} from "../../edge/cluster/document/document.ts";
import type { RunningNode } from "../../edge/node/start_node.ts";
import { selects } from "../../services/log/selection.ts";
import { overlap } from "../../services/machines/keys.ts";

export type LossEvent =
  & { readonly at: Millis; readonly groups: readonly GroupId[] }
  & (
    | {
      readonly kind: "power failure";
      /** By group: the oldest write that the journal of one of its failed members had not synced. */
      readonly unsyncedSince: ReadonlyMap<GroupId, Millis>;
    }
    /** `topology`: the roles at that time. `gone`: the nodes whose copies the recovery does without. */
    | { readonly kind: "recovery"; readonly topology: Topology; readonly gone: readonly NodeId[] }
  );

export type ObservedMove = (KeyMove | LogMove) & {
  readonly beganAt: Millis;
  readonly firstVersion: number;
  /** When the first node adopted a configuration in which it had no steps left, and when each node did. */
  endedAt: Millis;
  readonly endedAtNode: Map<NodeId, Millis>;
};

export class Losses {
  readonly events: LossEvent[] = [];
  /** Called before the first loss is recorded. */
  beforeFirst: () => void = () => {};
  readonly #initial: Topology;
  readonly #now: () => Millis;
  readonly #struckAt = new Map<GroupId, Millis>();
  /** By group, over all configurations: its keys, those that it was to receive, and the nodes with a role. */
  readonly #groups = new Map<
    GroupId,
    { readonly keys: Map<string, KeyRange>; readonly nodes: Set<NodeId> }
  >();
  /** Pairs of groups of which the second is struck with the first: it succeeds it, or is spanned by it. */
  readonly #dependents = new Map<string, readonly [GroupId, GroupId]>();
  readonly #links = new Map<string, readonly GroupId[]>();
  readonly #moves = new Map<string, ObservedMove>();
  #version = 0;

  constructor(initial: Topology, now: () => Millis) {
    this.#initial = initial;
    this.#now = now;
    this.configured(initial);
  }

  get any(): boolean {
    return this.events.length > 0;
  }

  /** Unlike a recovery, such a loss is neither announced nor repaired. */
  get hasLostPower(): boolean {
    return this.events.some(({ kind }) => kind === "power failure");
  }

  get moves(): ObservedMove[] {
    return [...this.#moves.values()];
  }

  /** From now on, these groups may lack writes from before `event.at`. */
  record(event: LossEvent): void {
    if (!this.any) this.beforeFirst();
    this.events.push(event);
    for (const group of event.groups) this.#strike(group);
    this.#spread();
  }

  /** Observes the node's multi-group commands, and its configurations, which replace the content of `topology`. */
  started(id: NodeId, node: RunningNode, topology: Topology): void {
    this.configured(topology, id);
    const configure = node.configure.bind(node);
    node.configure = () => {
      this.configured(topology, id);
      configure();
    };
    const { multiGroup, multiGroup: { propose } } = node.orderer;
    multiGroup.propose = (attempt, refused) => {
      this.link(attempt.groups);
      propose(attempt, refused);
    };
  }

  /** A node has proposed a command of these groups. */
  link(groups: readonly GroupId[]): void {
    this.#links.set(groups.join(), groups);
  }

  /** A node has adopted this configuration. */
  configured(topology: Topology | ClusterDocument, by?: NodeId): void {
    for (const { id, keys, acceptors, learners, next, spans } of allGroups(topology)) {
      const known = this.#groups.get(id) ?? { keys: new Map(), nodes: new Set() };
      this.#groups.set(id, known);
      for (const range of id === metaId ? [] : keys) known.keys.set(`${range.from} ${range.to}`, range);
      for (const node of [...acceptors, ...learners, ...next?.learners ?? []]) known.nodes.add(node);
      for (const spanned of spans) this.#dependents.set(`${id} ${spanned}`, [id, spanned]);
    }
    for (const { id, successor = id } of topology.lostGroups ?? []) {
      this.#dependents.set(`${id} ${successor}`, [id, successor]);
    }
    if ("version" in topology) this.#observeMoves(topology, by);
    this.#spread();
  }

  isStruck(group: GroupId): boolean {
    return this.#struckAt.has(group);
  }

  reaches(group: GroupId): boolean {
    if (!this.any) return false;
    const linked = new Set([group]);
    for (const one of linked) {
      if (this.isStruck(one)) return true;
      // The configuration may have lost a move, but it links no two moves.
      if (this.isStruck(metaId) && this.moves.some(({ source }) => source === one)) return true;
      for (const groups of this.#links.values()) {
        if (groups.includes(one)) groups.forEach((other) => linked.add(other));
      }
    }
    return false;
  }

  /** From when commands that name only these keys may be missing; Infinity if none may. */
  since(keys: string | KeyRange): Millis {
    if (!this.any) return Infinity;
    const groups = [...this.groupsOf(keys), ...this.movesOf(keys).length > 0 ? [metaId] : []];
    return Math.min(...groups.map((group) => this.#struckAt.get(group) ?? Infinity));
  }

  strikes(keys: string | KeyRange): boolean {
    return this.since(keys) < Infinity;
  }

  /** The same for a log that was created in `group`. The configuration group has the catalog. */
  strikesLog(log: string, group: GroupId): boolean {
    const moves = this.moves.filter((move) => "selection" in move && selects(move.selection, log));
    // The first group may still have the catalog, whose newest entries can be read before they are synced.
    const catalogs = this.hasLostPower ? [metaId, this.#initial.groups[0]!.id] : [metaId];
    return [...catalogs, group, ...moves.map(({ target }) => target)].some((one) => this.isStruck(one));
  }

  /** The groups that have ever had some of these keys, or were to receive them. */
  groupsOf(keys: string | KeyRange): GroupId[] {
    const range = rangeOf(keys);
    return [...this.#groups].filter(([, known]) =>
      [...known.keys.values()].some((one) => overlap(one, range))
    )
      .map(([id]) => id);
  }

  /** The groups in which the node has ever had a role. */
  groupsAt(node: NodeId): GroupId[] {
    return [...this.#groups].filter(([, { nodes }]) => nodes.has(node)).map(([id]) => id);
  }

  movesOf(keys: string | KeyRange): ObservedMove[] {
    const range = rangeOf(keys);
    return this.moves.filter((move) => "from" in move && overlap(move, range));
  }

  #observeMoves(document: ClusterDocument, by: NodeId | undefined): void {
    const now = this.#now();
    const open = openMovesOf(document).map((move) => {
      const { source, target } = move;
      const name = nameOf(move);
      const observed = this.#moves.get(name) ?? {
        ...move,
        beganAt: now,
        firstVersion: document.version,
        endedAt: Infinity,
        endedAtNode: new Map(),
      };
      this.#moves.set(name, observed);
      if ("from" in move) this.#groups.get(target)?.keys.set(`${move.from} ${move.to}`, move);
      this.link([source, target]);
      return name;
    });
    for (const [name, { firstVersion, endedAtNode }] of this.#moves) {
      const hasEnded = document.version > firstVersion && !open.includes(name);
      if (hasEnded && by !== undefined && !endedAtNode.has(by)) endedAtNode.set(by, now);
    }
    if (document.version <= this.#version) return;
    this.#version = document.version;
    for (const [name, move] of this.#moves) {
      if (!open.includes(name)) move.endedAt = Math.min(move.endedAt, now);
    }
  }

  #spread(): void {
    for (const [group, dependent] of this.#dependents.values()) {
      if (this.isStruck(group)) this.#strike(dependent);
    }
    if (!this.isStruck(metaId)) return;
    // The configuration may have lost their creation, and use their ids again.
    for (const id of this.#groups.keys()) {
      if (this.#initial.groups.every((one) => one.id !== id)) this.#strike(id);
    }
  }

  #strike(group: GroupId): void {
    if (!this.isStruck(group)) this.#struckAt.set(group, this.#now());
  }
}

/** The groups that cannot continue without these nodes. */
export function withoutQuorum(topology: Topology, gone: readonly NodeId[]): GroupId[] {
  return allGroups(topology).filter(({ acceptors, q1, q2 }) =>
    acceptors.filter((node) => !gone.includes(node)).length < Math.max(q1, q2)
  )
    .map(({ id }) => id);
}

/** Whether the power failure may have taken steps of the move. */
export function interrupts(event: LossEvent, { source, target, beganAt, endedAt }: ObservedMove): boolean {
  return event.kind === "power failure" && beganAt <= event.at &&
    [source, target].some((group) =>
      (event.unsyncedSince.get(group) ?? Infinity) <= Math.min(endedAt, event.at)
    );
}

function openMovesOf(document: ClusterDocument): (KeyMove | LogMove)[] {
  return [...movesOf(document), ...document.logMoves ?? []];
}

/** A configuration that was rolled back uses numbers again. */
function nameOf(move: KeyMove | LogMove): string {
  const what = "from" in move ? `${move.from} ${move.to}` : JSON.stringify(move.selection);
  return `${move.number} ${move.source} ${move.target} ${what}`;
}

function rangeOf(keys: string | KeyRange): KeyRange {
  return typeof keys === "string" ? { from: keys, to: `${keys}\0` } : keys;
}
