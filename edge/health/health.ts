/**
 * Health data that a node's components report, in addition to the core's view. Every source is optional: an
 * absent one has no status, metrics or events. Each is polled several times per second and must be cheap.
 */
import type { Blocked } from "../../services/api.ts";
import type { HistoryStatus, MemoryStatus } from "../../services/api/status.ts";
import type { Times } from "../../core/timekeeper.ts";
import { unixMillis } from "../runtime.ts";
import type { Micros } from "../../core/ids.ts";

export interface CheckpointHealth {
  /** Name of the group. */
  readonly group: string;
  /** Time since the newest checkpoint was created or installed; null if there is none. */
  readonly ageMs: number | null;
  readonly bytes: number;
  /** Since the process started. */
  readonly made: number;
  readonly installed: number;
}

export interface DataHealth {
  /** Data files, and their size. */
  readonly files: number;
  readonly bytes: number;
  /** Memory used to cache values and records. */
  readonly cachedBytes: number;
  /** Cache hits and misses for values that are stored in data files. */
  readonly hits: number;
  readonly misses: number;
}

/** The results of comparing one replica with those of other nodes. */
export interface StateHealth {
  readonly group: string;
  /** Since the process started. */
  readonly checks: number;
  readonly mismatches: number;
  readonly repairs: number;
  /** It differs from that of some node, and this has not been repaired yet. */
  readonly differs: boolean;
}

export interface BackupStatus {
  readonly everyMs: number;
  /** The time of the newest backup that is complete in all regions; 0 if there is none. */
  readonly lastAtMs: number;
  /** Whether this node's latest attempt has failed. */
  readonly isFailing: boolean;
  readonly isEncrypted?: boolean;
}

/** An erasure of moved values that is not complete. */
export interface ErasureHealth {
  readonly forMs: number;
  readonly waitsFor:
    | "watches"
    | "history"
    | "retention"
    | "data files"
    | "checkpoints"
    | "moves"
    | "backups or transfers"
    | "checkpoints of other nodes";
}

export interface NodeHealth {
  /** The unmet goals that this node knows of without asking its peers. */
  readonly unmet?: () => readonly { readonly kind: string; readonly ageMs: number }[];
  readonly erasure?: () => ErasureHealth | null;
  /** The names of the copies of the data directory that were set aside. */
  readonly asideCopies?: () => readonly string[];
  /** Takes time in proportion to the number of parked commands. */
  readonly blocked?: () => readonly Blocked[];
  readonly states?: () => readonly StateHealth[];
  readonly memory?: () => MemoryStatus;
  readonly history?: () => readonly HistoryStatus[];
  readonly data?: () => DataHealth;
  readonly checkpoints?: () => readonly CheckpointHealth[];
  /** For each group, the entry up to which its log has been trimmed; 0 if it has not been. */
  readonly trims?: () => readonly { readonly group: string; readonly upTo: number }[];
  /** Damaged records of the journal and other damaged files, found and repaired since the process started. */
  readonly repairs?: () => { readonly found: number; readonly repaired: number };
  /** How many of `repairs` are files. */
  readonly fileRepairs?: () => { readonly found: number; readonly repaired: number };
  readonly times?: () => Times;
  /** Whether writes are refused because the disk is full. */
  readonly disk?: () => { readonly full: boolean };
}

/** Converts a reading of the wall clock to the cluster's time and the steady time. See core/timekeeper.ts. */
export function timeAt(
  wall: Micros,
  health: NodeHealth | undefined,
): { readonly time: Micros; readonly steady: Micros } {
  const { error = 0, shift = 0 } = health?.times?.() ?? {};
  return { time: wall - error, steady: wall - error + shift };
}

/** The cluster's time in whole Unix milliseconds. */
export function clusterMs(wall: Micros, health: NodeHealth | undefined): number {
  return Math.floor(unixMillis(timeAt(wall, health).time));
}

/** How far timestamps are ahead of the cluster's time, because that once was wrong. */
export function shiftMs(health: NodeHealth | undefined): number {
  return Math.round(Math.max(0, health?.times?.().shift ?? 0) / 1_000);
}
