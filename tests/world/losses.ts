/**
 * The losses of acknowledged writes that the fault model allows, and what they can reach. A group is *struck* if its log may
 * have lost decided entries. It is *reached* if it is struck, or linked to such a group by moves or multi-group commands. A
 * group that is only reached keeps what was written to it alone and has not moved.
 */
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import { allGroups, type KeyRange, metaId, type Topology } from "../../core/topology.ts";
import { type ClusterDocument, type KeyMove, type LogMove, movesOf } from "../../edge/cluster/document.ts";
import type { RunningNode } from "../../edge/node/start_node.ts";
import { selects } from "../../services/log/selection.ts";
import { overlap } from "../../services/machines/keys.ts";

export type LossEvent =
  & { readonly at: Millis; readonly groups: readonly GroupId[] }
  & (
    /** `unsyncedSince`: the oldest write that one of the journals had not synced. */
    | { readonly kind: "power failure"; readonly unsyncedSince: Millis }
    /** `topology`: the roles at that time. `gone`: the nodes whose copies the recovery does without. */
    | { readonly kind: "recovery"; readonly topology: Topology; readonly gone: readonly NodeId[] }
  );

/** `endedAt`: when the first node adopted a configuration in which it had no steps left. */
export type ObservedMove = (KeyMove | LogMove) & { readonly beganAt: Millis; endedAt: Millis };

export class Losses {
  readonly events: LossEvent[] = [];
  /** Called before the first loss is recorded. */
  beforeFirst: () => void = () => {};
  /** When the newest configuration was first adopted. */
  configuredAt: Millis = -Infinity;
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

  get hasInterruptedMove(): boolean {
    return this.moves.some((move) => this.events.some((event) => interrupts(event, move)));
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
  started(node: RunningNode, topology: Topology): void {
    this.configured(topology);
    const configure = node.configure.bind(node);
    node.configure = () => {
      this.configured(topology);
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
  configured(topology: Topology | ClusterDocument): void {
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
    if ("version" in topology) this.#observeMoves(topology);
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
    return [metaId, group, ...moves.map(({ target }) => target)].some((one) => this.isStruck(one));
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

  #observeMoves(document: ClusterDocument): void {
    const now = this.#now();
    const open = [...movesOf(document), ...document.logMoves ?? []].map((move) => {
      const { number, source, target } = move;
      const what = "from" in move ? `${move.from} ${move.to}` : JSON.stringify(move.selection);
      // A configuration that was rolled back uses numbers again.
      const name = `${number} ${source} ${target} ${what}`;
      if (!this.#moves.has(name)) this.#moves.set(name, { ...move, beganAt: now, endedAt: Infinity });
      if ("from" in move) this.#groups.get(target)?.keys.set(what, move);
      this.link([source, target]);
      return name;
    });
    if (document.version <= this.#version) return;
    [this.#version, this.configuredAt] = [document.version, now];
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
export function interrupts(event: LossEvent, { beganAt, endedAt }: ObservedMove): boolean {
  return event.kind === "power failure" && beganAt <= event.at &&
    event.unsyncedSince <= Math.min(endedAt, event.at);
}

function rangeOf(keys: string | KeyRange): KeyRange {
  return typeof keys === "string" ? { from: keys, to: `${keys}\0` } : keys;
}
