/**
 * The stored cluster configuration: one JSON document under one key of the configuration group. It is a topology plus
 * per-node state. A configuration file gives only its first version.
 */
import {
  groupsOf,
  type GroupSpec,
  type KeyRange,
  metaId,
  type NodeSpec,
  type Topology,
} from "../../../core/topology.ts";
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { normalized } from "../../../core/key_ranges.ts";
import type { LogSelection } from "../../../services/log/selection.ts";
import type { FailedMove } from "./config_view.ts";
import type { RegionalTopology } from "./policy.ts";

/**
 * Each node's public keys as `ck1_…`, several during a rotation; or, instead of keys, the `cj1_…` listing of a join token.
 */
export type PublicKeys = Readonly<Record<string, string | readonly string[]>>;

/** The document's key in the configuration group. */
export const documentKey = "cluster";

const format = 1;

export interface ClusterNode extends NodeSpec {
  /** The node's public keys as `ck1_…`, or the listing of its join token, `cj1_…`. */
  readonly keys: readonly string[];
  /** Failure domains within its region. A node without a host is alone on one. */
  readonly zone?: string;
  readonly host?: string;
  /** The node hands over coordination and reports itself as not ready. */
  readonly isDrained?: true;
  /** The node is removed as soon as no group needs it. */
  readonly isLeaving?: true;
}

export interface MoveProgress {
  readonly number: number;
  readonly source: GroupId;
  readonly target: GroupId;
  /** The target owns the keys, and the source is deleting its copies. */
  readonly isOver?: true;
  /**
   * Absent for a move of 0.1.0 or 0.1.1. `committed`: the target may own the keys. `cancelled`: it never
   * will, and the source has yet to reclaim them. `reclaimed`: the target has yet to discard its copies.
   */
  readonly stage?: "copying" | "committed" | "cancelled" | "reclaimed";
  /** The id of the job that has started it. */
  readonly job?: number;
}

export interface KeyMove extends KeyRange, MoveProgress {
  /** Its source was given up. The empty group that stands in for it has nothing to clean up. */
  readonly isSourceLost?: true;
}

/** `number`, `stage` and `isOver` are those of the current batch. */
export interface LogMove extends MoveProgress {
  /** The number of its first batch. */
  readonly id: number;
  readonly selection: LogSelection;
  /** It begins when the keys with its prefix have moved, and is cancelled with them. */
  readonly withKeys?: true;
  /** It has been cancelled, so no other batch follows. */
  readonly isLast?: true;
}

/** Moves the keys of its range that are not in the target yet, in key order; see move_jobs.ts. */
export interface MoveJob extends KeyRange {
  readonly id: number;
  readonly target: GroupId;
  /** It takes only the keys of this group. */
  readonly source?: GroupId;
  /** It leaves global data where it is. */
  readonly keepsGlobal?: true;
  /** It leaves what is in the other shards of the target's region. */
  readonly keepsShards?: true;
  /** After the keys, it looks for logs with this prefix until all are in the target. */
  readonly logs?: string;
  /** The moves of the keys before this one have been started. Absent once all have. */
  readonly next?: string;
  /** The moves that it has started, the source of the last one, and the ranges that it had to move at first. */
  readonly started: number;
  readonly lastSource?: GroupId;
  readonly ranges: number;
}

/** Whether the move is neither complete nor cancelled. Otherwise only its cleanup is left. */
export function isActive({ isOver, stage }: Pick<MoveProgress, "isOver" | "stage">): boolean {
  return !isOver && stage !== "cancelled" && stage !== "reclaimed";
}

/** The groups that the next step of the move needs. */
export function groupsNeeded(move: MoveProgress): readonly GroupId[] {
  if (isActive(move)) return [move.source, move.target];
  return [move.stage === "reclaimed" ? move.target : move.source];
}

/** Those of them that are among `lost`, the groups without a quorum. */
export function blockersOf(move: MoveProgress, lost: readonly GroupId[]): readonly GroupId[] {
  return groupsNeeded(move).filter((id) => lost.includes(id));
}

/** How many of these moves count against one between `groups`. Blocked moves count only against each other. */
export function rivalsAmong(
  moves: readonly MoveProgress[],
  groups: readonly GroupId[],
  lost: readonly GroupId[],
): number {
  if (lost.length === 0 || groups.some((id) => lost.includes(id))) return moves.length;
  return moves.filter((move) => blockersOf(move, lost).length === 0).length;
}

/** A node that is leaving or has left. */
export interface Departure {
  readonly id: NodeId;
  readonly name: string;
  /** The name of the node that replaced it; null if it was only removed. */
  readonly successor: string | null;
}

export interface ClusterDocument extends RegionalTopology {
  readonly format: typeof format;
  /** Incremented by every change; 0 until it is stored. */
  readonly version: number;
  readonly nodes: readonly ClusterNode[];
  readonly meta: GroupSpec;
  /** A move of 0.1.0 or 0.1.1, which allowed only one at a time. */
  readonly move?: KeyMove;
  /** The other moves that have steps left, oldest first. The field stays once there has been one. */
  readonly openMoves?: readonly KeyMove[];
  /** Number of moves so far. */
  readonly moves?: number;
  /** The log moves that have steps left, oldest first, and the number of their batches so far. */
  readonly logMoves?: readonly LogMove[];
  readonly logBatches?: number;
  /** The unfinished jobs, oldest first, and the number of jobs so far. */
  readonly moveJobs?: readonly MoveJob[];
  readonly moveJobsStarted?: number;
  /** The latest moves that failed their verification, oldest first. */
  readonly failedMoves?: readonly FailedMove[];
  /** By group: its last loss of history after which a check has passed; see unchecked.ts. */
  readonly checkedLosses?: Readonly<Record<GroupId, number>>;
  /** What `place` has been given; see regions/placed.ts. */
  readonly placedPrefixes?: readonly string[];
  /** By slot; see changes/last_placements.ts. */
  readonly lastPlacements?: Readonly<Record<number, number>>;
  /** By node, the groups that it has left; see former_roles.ts. Absent if that is unknown. */
  readonly formerRoles?: Readonly<Record<NodeId, readonly GroupId[]>>;
  /** The latest departures, oldest first. They distinguish a repeated `nodes replace` from a conflicting one. */
  readonly departures?: readonly Departure[];
  /** The id of the next node. Ids are never reused, because peers remember a node's promises by its id. */
  readonly nextNode: NodeId;
}

/** All moves that have steps left, oldest first. */
export function movesOf({ move, openMoves = [] }: ClusterDocument): readonly KeyMove[] {
  return move === undefined ? openMoves : [move, ...openMoves];
}

/** Whether a move or a job has steps left that involve the group. */
export function isMoving(document: ClusterDocument, id: GroupId): boolean {
  return [...movesOf(document), ...document.logMoves ?? [], ...document.moveJobs ?? []].some((
    { source, target },
  ) => source === id || target === id);
}

/** Replaces the group with the same id. Returns the same document if it has this group already. */
export function withGroupReplaced(document: ClusterDocument, group: GroupSpec): ClusterDocument {
  if (document.groups.includes(group)) return document;
  return { ...document, groups: document.groups.map((one) => one.id === group.id ? group : one) };
}

/** Builds the document from the configuration file. */
export function initialDocument(topology: Topology, keys: PublicKeys): ClusterDocument {
  return {
    ...topology,
    format,
    version: 0,
    nodes: topology.nodes.map((node) => ({ ...node, keys: keysOf(keys, node.name) })),
    meta: topology.meta!,
    nextNode: Math.max(...topology.nodes.map(({ id }) => id)) + 1,
  };
}

function keysOf(keys: PublicKeys, name: string): readonly string[] {
  const listed = keys[name] ?? [];
  return typeof listed === "string" ? [listed] : listed;
}

/** Returns null for a format that this release cannot read. */
export function readDocument(value: unknown): ClusterDocument | null {
  const document = value as ClusterDocument | null;
  if (document?.format !== format) return null;
  // Earlier releases kept the ranges of a configuration file as they were listed.
  return {
    ...document,
    groups: document.groups.map((group) => ({ ...group, keys: normalized(group.keys) })),
  };
}

/** Omits a standalone node that has no keys yet, so that the keys in its key file apply. */
export function publicKeysOf({ nodes }: ClusterDocument): PublicKeys {
  const known = nodes.length === 1 ? nodes.filter(({ keys }) => keys.length > 0) : nodes;
  return Object.fromEntries(known.map(({ name, keys }) => [name, keys]));
}

/**
 * Whether the node is known to have been removed. Any stored version can tell, since ids are never reused. Version 0
 * cannot: no node leaves before the first change, and an invitation omits members.
 */
export function hasLeft(topology: Topology | ClusterDocument, node: NodeId): boolean {
  return "nextNode" in topology && topology.version > 0 && node < topology.nextNode &&
    topology.nodes.every(({ id }) => id !== node);
}

/** The maximum number of acceptors of the configuration group. */
export const metaAcceptorsMax = 5;

/**
 * Adds the configuration group to a topology, with the acceptors of its first epoch: those of the data groups, round-robin by
 * region. An empty node derives them from its file, so a change of this rule could give two releases disjoint quorums.
 * `firstVoters` in placement.ts corrects the choice.
 */
export function withMeta(topology: Topology): Topology {
  if (topology.groups.some(({ id }) => id === metaId)) return topology;
  const voters = new Set(topology.groups.flatMap(({ acceptors }) => acceptors));
  const byRegion = new Map<string, NodeId[]>();
  for (const { id, region } of topology.nodes) {
    if (voters.has(id)) byRegion.set(region, [...byRegion.get(region) ?? [], id]);
  }
  const regions = [...byRegion.values()];
  const turns = Array.from({ length: Math.max(...regions.map(({ length }) => length)) }, (_, turn) => turn);
  const chosen = turns.flatMap((turn) => regions.flatMap((nodes) => nodes[turn] ?? [])).slice(
    0,
    metaAcceptorsMax,
  );
  const everybody = topology.nodes.map(({ id }) => id);
  const majority = Math.floor(chosen.length / 2) + 1;
  return {
    ...topology,
    changes: true,
    meta: {
      id: metaId,
      // Not a valid name for a data group.
      name: "+cluster",
      acceptors: chosen,
      q1: majority,
      q2: majority,
      learners: everybody,
      proposers: everybody,
      members: [...new Set([...chosen, ...everybody])],
      shape: "star",
      leadMicros: 0,
      spans: [],
      keys: [{ from: "", to: null }],
    },
  };
}

/** Returns all nodes that share a group with `self`. */
export function peersOf(topology: Topology, self: NodeId): ReadonlySet<NodeId> {
  const peers = new Set(groupsOf(topology, self).flatMap(({ members }) => members));
  peers.delete(self);
  return peers;
}
