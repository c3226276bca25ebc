/** The stream `/v1/order`: its path, its lines, and the positions at which to begin. */
import type { ClusterStatus } from "../../../services/api.ts";
import type { OperationSummary, RangeSummary, Summary } from "../../../services/summary.ts";
import { fetchCluster } from "./cluster.ts";
import { nodeNowMs } from "./request.ts";

/** A line of /v1/order about a command. */
export interface Command {
  readonly kind: Summary["kind"];
  readonly position: string;
  readonly group?: string;
  readonly key?: string;
  readonly key64?: string;
  readonly ranges?: readonly RangeSummary[];
  readonly count?: number;
  readonly ops?: readonly OperationSummary[];
  readonly consumer?: string;
  readonly logs?: readonly string[];
  readonly groups?: readonly string[];
  readonly records?: number;
  readonly bytes?: number;
  /** How many commands before this one have been left out. */
  readonly skipped?: number;
}

/** The sampling period: one command per period is shown. */
export const periodMs = 2;
/** A major part at or above this is microseconds since 2024. A smaller one counts `rr` turns. */
export const timeFrom = 2 ** 44;
const epochMs = Date.UTC(2024, 0, 1);
/** The default `skipRate`: turns per second that an idle group fills. */
const turnsPerSecond = 9_000;

/**
 * The path of the order stream, sampled to one command per period. With the merge `rr`, positions are not
 * timestamps, so the stream cannot be sampled.
 */
export function orderPath(groups: readonly string[], merge: string): string {
  return `/v1/order?groups=${groups.map(encodeURIComponent).join()}${
    merge === "ts" ? `&every=${periodMs}ms` : ""
  }`;
}

/**
 * Where the order has got to. `cached` may be hours old if the page was hidden. A node knows nothing of the groups that it
 * does not replicate, so then its clock stands in.
 */
export async function presentOf(cached: ClusterStatus, signal: AbortSignal): Promise<string> {
  const { merge, position, groups } = await fetchCluster(signal).catch(() => cached);
  const isKnown = merge !== "ts" || groups.every(({ roles }) => roles.includes("learner"));
  return isKnown ? position : formatMajor((nodeNowMs() - epochMs) * 1_000);
}

/** When a command was ordered; null if positions are only counters. */
export function timeOf(position: string): Date | null {
  const major = majorOf(position);
  return major < timeFrom ? null : new Date(epochMs + major / 1_000);
}

export function nameOf({ key, key64, log }: { key?: string; key64?: string; log?: string }): string {
  return key ?? key64 ?? log ?? "";
}

export function targetOf(op: OperationSummary): string {
  return "group" in op ? op.group : nameOf(op);
}

export function majorOf(position: string): number {
  return parseInt(position.slice(0, 14), 16);
}

export function secondsBefore(position: string, seconds: number): string {
  const major = majorOf(position);
  return formatMajor(major - seconds * (major < timeFrom ? turnsPerSecond : 1e6));
}

export function formatMajor(major: number): string {
  return Math.max(0, major).toString(16).padStart(14, "0") + "000000";
}
