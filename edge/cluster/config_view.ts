/** The cluster's configuration as `GET /v1/config` reports it: nodes and groups by name, and changes in progress. */
import type { KeyRange, Shape } from "../../core/topology.ts";
import type { Replicas, Survive } from "./regions/policy.ts";

export interface ClusterConfig {
  /** Incremented by every change. 0 while the configuration files apply. */
  readonly version: number;
  readonly cluster: string;
  readonly merge: "ts" | "rr";
  /** M, λ and Δ of Multi-Ring Paxos; only for `rr`. */
  readonly turn?: number;
  readonly skipRate?: number;
  readonly skipIntervalMs?: number;
  readonly nodes: readonly NodeConfig[];
  readonly groups: readonly GroupConfig[];
  /** The group that orders configuration changes. Absent in responses of earlier releases, as is `moves`. */
  readonly configurationGroup?: GroupConfig;
  /** Key moves that have steps left, oldest first. */
  readonly moves?: readonly MoveStatus[];
  /** Log moves that have steps left, oldest first. */
  readonly logMoves?: readonly LogMoveStatus[];
  /** Every region that has a node or a policy. Absent in responses of earlier releases. */
  readonly regions?: readonly RegionConfig[];
  /** One sentence for each change that is committed but not complete. */
  readonly pending: readonly string[];
}

export interface NodeConfig {
  readonly name: string;
  readonly id: number;
  readonly region: string;
  readonly link: string;
  readonly http: string;
  /** The node's public keys, or the listing of its join token. */
  readonly keys: readonly string[];
  readonly state: "member" | "invited" | "drained" | "leaving";
}

export interface GroupConfig {
  readonly name: string;
  readonly id: number;
  readonly acceptors: readonly string[];
  readonly learners: readonly string[];
  readonly proposers: readonly string[];
  /** All nodes with a role, in ring order. */
  readonly ring: readonly string[];
  readonly q1: number;
  readonly q2: number;
  readonly shape: Shape;
  readonly leadMs: number;
  readonly spans: readonly string[];
  /** `from` is inclusive, `to` exclusive; null means no upper bound. */
  readonly keys: readonly KeyRange[];
}

/** For several groups, `write` and `survives` describe the worst. They are null for a region without a group. */
export interface RegionConfig {
  readonly name: string;
  readonly nodes: readonly string[];
  /** Null unless the region has been added. */
  readonly policy: {
    readonly group: string;
    readonly survive: Survive;
    readonly replicas: Replicas;
    readonly state: "active" | "leaving";
  } | null;
  /** The group of its policy. Without one, the groups whose preferred coordinator is in the region. */
  readonly groups: readonly string[];
  /** The key ranges of these groups. */
  readonly keys: readonly KeyRange[];
  /**
   * The farthest region that a write waits for, and the round trip to it: 0 within the region, otherwise measured or
   * estimated, and null if unknown.
   */
  readonly write: { readonly region: string; readonly roundTripMs: number | null } | null;
  /** How many acceptors may fail, and whether any one region may. */
  readonly survives: { readonly nodes: number; readonly region: boolean } | null;
  /** The regions of the acceptors and learners. */
  readonly storedIn: readonly string[];
}

export interface MoveStatus extends KeyRange {
  readonly number: number;
  readonly source: string;
  readonly target: string;
  /** After `moved` and `cancelled`, only the cleanup is left. */
  readonly state: "moving" | "moved" | "cancelled";
  readonly cancellable: boolean;
  /** Groups that the next step needs and that have no quorum. */
  readonly blockedBy: readonly string[];
  /** One sentence. It is also in `pending`, unless it describes a blocked cleanup. */
  readonly description: string;
}

/** It has either `name` or `prefix`. Its `number` is counted apart from key moves. */
export interface LogMoveStatus extends Omit<MoveStatus, keyof KeyRange> {
  readonly name?: string;
  readonly prefix?: string;
}

/** A group that has no quorum. */
export interface QuorumLoss {
  /** Empty for the configuration group. */
  readonly group: string;
  /** The unreachable acceptors. */
  readonly missing: readonly string[];
  /** The surviving node with the longest log, and its URL. */
  readonly by: string;
  readonly http: string;
  /** The log is complete up to this position. Later writes may be lost. */
  readonly position: string;
}

/** What is lost although its machines are up, because they have restarted without their data. */
export interface Emptied {
  /** The nodes that cannot regain their state in a group that has no quorum. */
  readonly nodes: readonly string[];
  /** The groups of which no reachable node has a copy. */
  readonly groups: readonly string[];
  /** For groups whose learners are changing: the nodes that have held a copy, which the roles do not tell. */
  readonly changing?: readonly { readonly group: string; readonly holders: readonly string[] }[];
}
